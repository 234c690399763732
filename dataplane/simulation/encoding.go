package simulation

import (
	"reflect"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/wire"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// codec encodes and decodes everything that processes exchange or write to disk, as in the
// product. This exposes any field that an encoding omits, and keeps processes from sharing memory.
type codec struct {
	*journal
	recording *Recording // nil unless Options.Record is set
}

// decodeMessage decodes a message between replicas at its receiver.
func (c *codec) decodeMessage(body []byte) replica.Message {
	m, rest, err := wire.DecodeMessage(body)
	if err != nil || len(rest) > 0 {
		c.fail(violation.Internal, "decode a message of %d bytes: %d bytes are left, error %v", len(body), len(rest), err)
	}
	return m
}

// decodeOperation decodes a forwarded operation at its receiver. The deadline is converted to the
// receiver's clock.
func (c *codec) decodeOperation(body []byte, now replica.Time) replica.Operation {
	op, err := wire.DecodeOperation(body, now)
	if err != nil {
		c.fail(violation.Internal, "decode an operation: %v", err)
	}
	return op
}

// recodeResponse encodes a response, and decodes it as the forwarding node does.
func (c *codec) recodeResponse(sent replica.Response) replica.Response {
	body := recordMessage(c, "response", sent.Outcome, wire.AppendResponse(nil, &sent))
	received, err := wire.DecodeResponse(body)
	if err != nil {
		c.fail(violation.Internal, "decode a response: %v", err)
	}
	received.Tag = sent.Tag // the tag is not encoded
	return received
}

// recodeRecord encodes a record of the WAL, and decodes it as a replay does.
func (c *codec) recodeRecord(r entry.Record) entry.Record {
	if r.Entry != nil {
		e, rest, err := entry.DecodeEntry(r.Entry.AppendTo(nil))
		if err != nil || len(rest) > 0 {
			c.fail(violation.Internal, "decode a log entry: %d bytes are left, error %v", len(rest), err)
		}
		r.Entry = &e
	}

	if r.Configuration != nil {
		decoded, rest, err := wire.DecodeConfiguration(wire.AppendConfiguration(nil, r.Configuration))
		if err != nil || len(rest) > 0 {
			c.fail(violation.Internal, "decode a configuration: %d bytes are left, error %v", len(rest), err)
		}
		r.Configuration = decoded
	}
	return r
}

// recode encodes a message between a node and a coordinator, and decodes it.
func recode[M protocol.Message](c *codec, m M) M {
	return recodeAt(c, partition.FirstClusterVersion, m)
}

// recodeAt is recode in the format of a cluster version.
func recodeAt[M protocol.Message](c *codec, clusterVersion partition.ClusterVersion, m M) M {
	body := recordMessage(c, "protocol", reflect.TypeFor[M](), protocol.EncodeAt(clusterVersion, m))
	decoded, err := protocol.Decode(body)
	if err != nil {
		c.fail(violation.Internal, "decode a %T: %v", m, err)
		return m
	}
	return decoded.(M)
}

// recodeRegistration encodes a registration, decodes it, and turns it into the coordinators' command.
func (c *codec) recodeRegistration(clusterVersion partition.ClusterVersion, r state.RegisterNode) state.RegisterNode {
	m := protocol.Register{
		Node:                r.Node,
		Replicas:            r.Replicas,
		AcceptedIncarnation: r.AcceptedIncarnation,
		AcceptedMapVersion:  r.AcceptedMapVersion,
		LaterIncarnations:   r.LaterIncarnations,
		Stateless:           r.Stateless,
		MapStamp:            r.MapStamp,
		Settings:            r.Settings,
		StartsEmpty:         r.StartsEmpty,
		ClusterVersion:      r.ClusterVersion,
	}
	m = recodeAt(c, clusterVersion, m) // a node encodes a registration in the newest format that both sides know

	return state.RegisterNode{
		Node:                m.Node,
		Replicas:            m.Replicas,
		AcceptedIncarnation: m.AcceptedIncarnation,
		AcceptedMapVersion:  m.AcceptedMapVersion,
		LaterIncarnations:   m.LaterIncarnations,
		Stateless:           m.Stateless,
		MapStamp:            m.MapStamp,
		Settings:            m.Settings,
		StartsEmpty:         m.StartsEmpty,
		ClusterVersion:      m.ClusterVersion,
		Trial:               true,
		LiveNodes:           r.LiveNodes,
		SilentIncarnation:   r.SilentIncarnation,
	}
}

// mapEncoding is the form in which a stream sends a map.
type mapEncoding uint8

const (
	asDelta    mapEncoding = iota // the difference from the node's current map, if there is one
	asSnapshot                    // the whole map
)

// recodeMap returns a streamed map as the node decodes it.
func (c *codec) recodeMap(current, m *partition.Map, encoding mapEncoding) *partition.Map {
	if current == nil || encoding == asSnapshot {
		return recodeAt(c, m.ClusterVersion, protocol.MapSnapshot{Map: m}).Map
	}

	delta := recodeAt(c, m.ClusterVersion, protocol.MapDelta{Delta: partition.NewDelta(current, m)}).Delta
	next, err := current.Apply(delta)
	if err != nil {
		c.fail(violation.Internal, "apply the delta from map version %d to %d: %v", current.Version, m.Version, err)
		return m
	}
	return next
}

// decodeCommand decodes the command of a log entry, as each coordinator does.
func (c *codec) decodeCommand(e *logEntry) state.Command {
	command, err := state.Decode(e.command)
	if err != nil {
		c.fail(violation.Internal, "decode a command: %v", err)
	}
	return state.WithTerm(command, e.term)
}
