package coordinator

import (
	"context"
	"errors"
	"fmt"

	"github.com/holdfast-io/holdfast/coordinator/internal/raftgroup"
	"github.com/holdfast-io/holdfast/coordinator/liveness"
	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/coordinator/state"
	"github.com/holdfast-io/holdfast/partition"
)

// register adds a node's incarnation to the map, as the leader.
func (c *Coordinator) register(ctx context.Context, m protocol.Register) protocol.Reply {
	operation := fmt.Sprintf("register node %s", m.Node.ID)
	if err := partition.ValidateMetadata(m.Node.Metadata); err != nil {
		return protocol.Reply{Code: protocol.Invalid, Text: fmt.Sprintf("%s: %v", operation, err)}
	}
	current := c.fsm.Map()
	if err := checkReported(current, &m); err != nil {
		return protocol.Reply{Code: protocol.Invalid, Text: fmt.Sprintf("%s: %v", operation, err)}
	}
	if refusal := checkIdentity(current, &m, operation); refusal != nil {
		return *refusal
	}
	silent, refusal := c.checkPreviousIncarnation(&m.Node)
	if refusal != nil {
		return *refusal
	}
	// A removed node learns that it was removed, also if its certificate is already revoked, and no check reaches it.
	if !c.fsm.IsFrozen() && !c.fsm.IsRemoved(m.Node.ID, m.Node.Store) {
		if err := c.checkAddresses(ctx, current, &m); err != nil {
			return protocol.Reply{Code: c.slowAddressChecks.replyCode(m.Node.Incarnation(), err), Text: fmt.Sprintf("%s: %v", operation, err)}
		}
		if silent, refusal = c.checkPreviousIncarnation(&m.Node); refusal != nil { // it may have sent a heartbeat meanwhile
			return *refusal
		}
	}
	command := state.RegisterNode{
		Node: m.Node, Replicas: m.Replicas, LiveNodes: c.detector.ReadyToLead(&m.Node),
		AcceptedIncarnation: m.AcceptedIncarnation, AcceptedMapVersion: m.AcceptedMapVersion, LaterIncarnations: m.LaterIncarnations,
		SilentIncarnation: silent, Stateless: m.Stateless, MapStamp: m.MapStamp, Settings: m.Settings, StartsEmpty: m.StartsEmpty,
	}
	if err := c.fsm.CheckLease(&command); err != nil {
		return protocol.Reply{Code: registrationCode(err), Text: fmt.Sprintf("%s: %v", operation, err)}
	}
	situation := c.situationOf(command)
	if reply, isRepeated := c.refusals.get(m.Node.Store, situation); isRepeated {
		return reply
	}
	result, err := c.member.Commit(ctx, command)
	if errors.Is(err, state.ErrMapFrozen) {
		c.log.Warn("node has reported its replicas, and waits for holdfast recover-map",
			"node", m.Node.ID, "store", m.Node.Store.String(), "incarnation", m.Node.Incarnation().String(), "err", err)
	}
	if err != nil {
		reply := protocol.Reply{Code: registrationCode(err), Text: fmt.Sprintf("%s: %v", operation, err), HighestIncarnation: result.HighestIncarnation}
		if reply.Code == protocol.Wait && c.situationOf(command) == situation {
			c.refusals.set(m.Node.Store, situation, reply)
		}
		return reply
	}
	for _, v := range result.Partitions {
		if v.Err != nil {
			c.log.Warn("replica of a registered node not accepted", "node", m.Node.ID, "partition", v.Partition.String(), "err", v.Err)
		}
	}
	if !c.leases.Registered(c.fsm.Map(), &m.Node) {
		return protocol.Reply{Code: protocol.Retry, Text: fmt.Sprintf("%s: its lease has run out; the coordinators are removing it", operation)}
	}
	c.log.Info("node registered", "node", m.Node.ID, "store", m.Node.Store.String(), "incarnation", m.Node.Incarnation().String(), "addr", m.Node.PeerAddr)
	return protocol.Reply{Code: protocol.OK, Version: c.fsm.Map().Version}
}

// checkReported returns an error if a map version or an epoch cannot be real.
func checkReported(current *partition.Map, m *protocol.Register) error {
	if version := max(m.MapStamp.Version, m.AcceptedMapVersion); !protocol.IsPlausible(version, current.Version) {
		return fmt.Errorf("%w: map version %d", protocol.ErrMalformed, version)
	}
	for i := range m.Replicas {
		reported, own := &m.Replicas[i], partition.Epoch(0)
		if c, placed := current.Partition(reported.Partition); placed {
			own = c.Epoch
		}
		epoch := reported.Epoch
		if reported.Configuration != nil {
			epoch = max(epoch, reported.Configuration.Epoch)
		}
		if !protocol.IsPlausible(uint64(epoch), uint64(own)) {
			return fmt.Errorf("%w: epoch %d of %v", protocol.ErrMalformed, epoch, reported.Partition)
		}
	}
	return nil
}

// checkIdentity returns a refusal if the node belongs to another application or cluster, or if another
// incarnation has replaced it.
func checkIdentity(current *partition.Map, m *protocol.Register, operation string) *protocol.Reply {
	if m.Application != "" && m.Application != current.Application {
		return &protocol.Reply{Code: protocol.Refused, Text: fmt.Sprintf(
			"%s: it is for application %q, but the cluster serves %q", operation, m.Application, current.Application)}
	}
	if m.ClusterID != "" && m.ClusterID != current.ClusterID {
		code := protocol.Refused
		if m.MapStamp.Version > 0 {
			code = protocol.Retry // it already runs in its cluster, and continues
		}
		return &protocol.Reply{Code: code, Text: fmt.Sprintf(
			"%s: its data directory belongs to cluster %s, but these coordinators belong to another one", operation, m.ClusterID)}
	}
	if other, superseded := supersededBy(current, m); superseded {
		return &protocol.Reply{Code: protocol.Refused, Text: fmt.Sprintf(
			"%s: another incarnation of the node has replaced it: %v on store %v at %s; stop one of the two processes", operation, other.Incarnation(), other.Store, other.Address())}
	}
	return nil
}

// supersededBy returns the incarnation that has replaced the sender's, if the sender asks for that. An
// older map than the one that the sender saw proves nothing: the coordinators were restored since.
func supersededBy(current *partition.Map, m *protocol.Register) (*partition.Node, bool) {
	n, known := current.Node(m.Node.ID)
	if m.SupersededMapVersion == 0 || current.Version < m.SupersededMapVersion || !known {
		return nil, false
	}
	return n, n.Store != m.Node.Store || m.Node.Incarnation().SupersededBy(n.Incarnation())
}

// registrationCode returns the reply code for a failed registration. DESIGN.md says what the node does
// for each code.
func registrationCode(err error) protocol.Code {
	switch {
	case errors.Is(err, state.ErrMapFrozen), // until an operator recovers the map
		errors.Is(err, state.ErrOnlyReplica),  // until an operator accepts the data directory
		errors.Is(err, state.ErrAddressTaken): // until the other node is no longer live
		return protocol.Wait
	case errors.Is(err, state.ErrInvalid):
		return protocol.Invalid
	}
	return raftgroup.ErrorReply("", err).Code
}

// setMetadata changes the metadata of the sending node, as the leader.
func (c *Coordinator) setMetadata(ctx context.Context, m protocol.SetMetadataRequest) protocol.Reply {
	operation := fmt.Sprintf("set the metadata of node %s", m.Sender.Node)
	if err := partition.ValidateMetadata(m.Metadata); err != nil {
		return protocol.Reply{Code: protocol.Invalid, Text: fmt.Sprintf("%s: %v", operation, err)}
	}
	command := state.SetMetadata{Node: m.Sender.Node, Store: m.Sender.Store, Incarnation: m.Sender.Incarnation, Metadata: m.Metadata, Revision: m.Revision}
	if _, err := c.member.Commit(ctx, command); err != nil {
		return protocol.Reply{Code: registrationCode(err), Text: fmt.Sprintf("%s: %v", operation, err)}
	}
	return protocol.Reply{Code: protocol.OK, Version: c.fsm.Map().Version}
}

// checkPreviousIncarnation decides whether a registering incarnation may replace the one in the map.
// It returns a reply if not. Otherwise it returns the incarnation in the map if that was found
// silent, and may still run.
func (c *Coordinator) checkPreviousIncarnation(node *partition.Node) (silent partition.Incarnation, refusal *protocol.Reply) {
	frozen := c.fsm.FrozenMap()
	m := frozen.WithReported(c.fsm.Map(), node)
	previous, found := m.Node(node.ID)
	connected := found && c.streams.IsConnected(previous)
	verdict, silent := c.detector.JudgeClaim(m, node, connected)
	switch verdict {
	case liveness.ClaimPending:
		return silent, &protocol.Reply{Code: protocol.Retry, Text: fmt.Sprintf(
			"register node %s: waiting until its incarnation %v at %s is silent; it may still run", node.ID, previous.Incarnation(), previous.Address())}
	case liveness.ClaimRejected:
		return silent, &protocol.Reply{Code: protocol.Refused, Text: fmt.Sprintf(
			"register node %s: its incarnation %v runs at %s, or on a copy of the data directory: stop one of the two processes", node.ID, previous.Incarnation(), previous.Address())}
	case liveness.ClaimGranted:
	}
	return silent, nil
}
