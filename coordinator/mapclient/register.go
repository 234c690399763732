package mapclient

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	// registerRetry is the delay after a failed registration, rejectedRetry the delay after
	// a temporary rejection.
	registerRetry = 50 * time.Millisecond
	rejectedRetry = time.Second
	// registeredTimeout limits the wait for a map that shows the registration.
	registeredTimeout = 2 * time.Second
)

// registerLoop registers this incarnation whenever the map does not name the incarnation. The loop also
// registers once each time the coordinators went back to an old map, to report this node's
// replicas.
func (c *Client) registerLoop() {
	first := true
	reported := noFreeze
	logged := "" // the last reply that was logged as a warning

	for c.ctx.Err() == nil && c.permanentRejection() == nil {
		changed := c.Changed()
		m := c.Map()
		frozen := c.stream.freeze()
		first = first && !c.accepted.Load() // the reply to the first registration may be lost
		isDone := c.isRegistered(m)
		if frozen != noFreeze {
			isDone = c.namesSelf(m) && reported == frozen
		}

		// The first registration does not wait for a map.
		if isDone || (!first && m.Version == 0) {
			select {
			case <-changed:
			case <-c.ctx.Done():
			}
			continue
		}

		reply, err := c.register(first, frozen)
		var rejection *RejectedError
		switch {
		case errors.As(err, &rejection) && rejection.Temporary && c.namesSelf(m):
			c.log.Warn("coordinators went back to an old map; this node has reported its replicas and keeps its map",
				"node", c.config.NodeID, "err", rejection)
			reported = frozen
			c.pause(rejectedRetry, changed)

		case errors.As(err, &rejection):
			c.handleRejection(rejection)
			if !rejection.Temporary {
				return // this incarnation will never be accepted
			}
			reported = frozen
			// Fetch a new channel, because handleRejection has closed the previous one.
			changed = c.Changed()
			if c.Map() == m {
				c.pause(rejectedRetry, changed)
			}

		case err != nil:
			level := slog.LevelDebug
			if reply.Text != "" && reply.Text != logged {
				level = slog.LevelWarn
				logged = reply.Text
			}
			c.log.Log(c.ctx, level, "registration failed; retrying", "node", c.config.NodeID, "err", err)
			c.registerError.Store(&err)
			c.pause(registerRetry, nil)

		default:
			first = false
			reported = frozen
			c.rejected.Store(nil)
			c.registerError.Store(nil)
			c.waitRegistered(reply.Version)
		}
	}
}

// isRegistered reports whether the map names this incarnation with its machine. A registration below cluster
// version 3 lacks the machine, so the node repeats it when the cluster version has risen.
func (c *Client) isRegistered(m *partition.Map) bool {
	if !c.namesSelf(m) {
		return false
	}
	self, _ := m.Node(c.config.NodeID)
	return self.Machine != "" || c.config.Machine == "" || m.ClusterVersion < partition.ClusterVersion3
}

// register sends one registration. If the coordinators went back to an old map, the registration reports
// the node's current replicas.
func (c *Client) register(first bool, frozen freeze) (protocol.Reply, error) {
	if c.BestCoordinator() == nil {
		return protocol.Reply{}, errNotConnected
	}

	current := c.Map()
	replicas := c.config.StoredReplicas
	frozenUpTo := NotFrozen
	if c.stream.freeze() != frozen {
		return protocol.Reply{}, errors.New("the coordinators' map was recovered, or is another one")
	}

	if frozen != noFreeze {
		// The next map to adopt is the recovered one, which has a higher version than both.
		frozenUpTo = max(current.Version, frozen.version)
	}

	if !first && c.config.CurrentReplicas != nil {
		replicas = c.config.CurrentReplicas(frozenUpTo)
		if frozenUpTo != NotFrozen && c.Map().Version > frozenUpTo {
			return protocol.Reply{}, errors.New("the map changed while CurrentReplicas ran")
		}
	}

	request := c.registration(current, replicas)
	c.layer.AmendRegistration(&request, frozenUpTo)
	reply, err := c.Call(c.ctx, request)
	switch {
	case err != nil:
		return reply, err
	case reply.Code == protocol.OK:
		c.layer.Registered()
		return reply, nil
	case reply.Code == protocol.Retry, reply.Code == protocol.OutcomeUnknown:
		return reply, errors.New(reply.Text)
	}

	return reply, &RejectedError{
		Node:               c.config.NodeID,
		Reason:             reply.Text,
		HighestIncarnation: reply.HighestIncarnation,
		Removed:            reply.Code == protocol.NodeRemoved,
		Temporary:          reply.Code == protocol.Wait,
	}
}

// registration returns the request that registers this incarnation with its replicas.
func (c *Client) registration(current *partition.Map, replicas []partition.StoredReplica) protocol.Register {
	o := &c.config
	m := protocol.Register{
		Node: partition.Node{
			ID:                    o.NodeID,
			Store:                 o.Store,
			IncarnationNumber:     o.Incarnation.Number,
			IncarnationID:         o.Incarnation.ID,
			Zone:                  o.Zone,
			Machine:               o.Machine,
			HTTPAddr:              o.HTTPAddr,
			PeerAddr:              o.PeerAddr,
			Services:              o.Services,
			HighestClusterVersion: partition.HighestClusterVersion(),
		},
		ClusterID:            c.ClusterID(),
		Application:          o.Application,
		Replicas:             replicas,
		Settings:             o.Settings,
		AcceptedIncarnation:  o.AcceptedIncarnation,
		AcceptedMapVersion:   o.AcceptedMapVersion,
		LaterIncarnations:    o.LaterIncarnations,
		SupersededMapVersion: c.supersededAt.Load(),
		MapStamp:             current.Stamp(),
		ClusterVersion:       c.clusterVersion(),
		Stateless:            o.CurrentReplicas == nil,
		ServesAddressChecks:  o.ServesAddressChecks,
	}

	if current.Placed() { // the empty map of recreated coordinators only echoes their flags, which may be wrong
		m.Settings = current.Settings
	}
	return m
}

// waitRegistered waits until the map names this incarnation or advances beyond version, but at most for
// registeredTimeout.
func (c *Client) waitRegistered(version uint64) {
	ctx, cancel := context.WithTimeout(c.ctx, registeredTimeout)
	defer cancel()

	// The result does not matter, because registerLoop looks at the map again.
	_ = c.WaitFor(ctx, func(m *partition.Map) bool { return c.isRegistered(m) || m.Version > version })
}

// AddressCheckStream is the first byte of a connection with which a coordinator checks a
// node's peer address. Pass the byte to transport.Options.Streams: see
// Config.ServesAddressChecks.
const AddressCheckStream = protocol.AddressCheckStream

// ServeAddressCheck replies to an address check with the identity of this incarnation, and
// closes the connection.
func ServeAddressCheck(conn net.Conn, store partition.StoreID, incarnation partition.Incarnation) {
	_ = conn.SetDeadline(time.Now().Add(time.Second))
	_, _ = conn.Write(protocol.AddressCheckReply(store, incarnation)) // the coordinator retries a check without a reply
	_ = conn.Close()
}

// IsClusterHandshake reports whether a handshake comes from a Client. A server that
// receives such a handshake is not a coordinator, but is listed in that client's Config.Coordinators by
// mistake.
func IsClusterHandshake(handshake []byte) bool {
	_, err := protocol.DecodeHandshake(handshake)
	return err == nil
}
