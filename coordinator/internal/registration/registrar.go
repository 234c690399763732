// Package registration decides, on the leader, whether a new incarnation of a node, which is one start of its process,
// may enter the map. The package makes the checks that need a clock or the network. The state machine makes the others
// when it applies the command. The package starts no goroutine.
package registration

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/internal/raftgroup"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// State is what this coordinator has applied: see fsm.FSM.
type State interface {
	Map() *partition.Map
	IsFrozen() bool
	FrozenMap() state.FrozenMap
	Unsettled() []state.UnsettledIncarnation
	IsRemoved(partition.NodeID, partition.StoreID) bool
	CheckLease(*state.RegisterNode) error
}

// Detector knows which incarnations still run: see loops.Detector.
type Detector interface {
	EvaluateClaim(
		m *partition.Map, claimant *partition.Node, connected bool,
	) (liveness.ClaimResult, partition.Incarnation)
	ReadyToLead(registering *partition.Node) []partition.NodeID
}

// Leases gives a registered node of an ephemeral cluster its lease: see loops.Leases.
type Leases interface {
	Registered(*partition.Map, *partition.Node) bool
}

// Connections knows which incarnations are connected: see streams.Streams.
type Connections interface {
	IsConnected(*partition.Node) bool
}

// Config contains the dependencies of a Registrar.
type Config struct {
	Network      transport.Network
	Certificates *certs.Store
	Logger       *slog.Logger

	State       State
	Member      *raftgroup.Member
	Detector    Detector
	Leases      Leases
	Connections Connections
	// NoteRejection is called for each node that is rejected because of its settings, cluster or address.
	NoteRejection func(node, reason string)
}

// Registrar handles registrations on the leader. Its methods are safe for concurrent use.
type Registrar struct {
	Config
	slowAddressChecks slowAddressChecks
	rejections        rejections
}

// New returns a registrar.
func New(c Config) *Registrar { return &Registrar{Config: c} }

// Register adds a node's incarnation to the map. Like the other methods, it runs on the leader.
func (r *Registrar) Register(ctx context.Context, req protocol.Register) protocol.Reply {
	reply, cause := r.register(ctx, req)
	if reply.Code == protocol.OK {
		return reply
	}

	if r.needsOperator(reply.Code, cause) {
		r.NoteRejection(string(req.Node.ID), reply.Text)
	}
	reply.Text = fmt.Sprintf("register node %s: %s", req.Node.ID, reply.Text)
	return reply
}

// needsOperator reports whether a failed registration shows a problem of the node that an operator must fix.
func (r *Registrar) needsOperator(code protocol.Code, cause error) bool {
	if errors.Is(cause, state.ErrOldIncarnation) && r.State.Map().Settings.Ephemeral {
		return false // an ephemeral cluster rejects every process whose lease has expired
	}
	if code == protocol.Wait {
		// A frozen map is outdated and awaits its recovery. It makes every node wait, so this one is not at fault.
		return !r.State.IsFrozen()
	}
	return code == protocol.Rejected || code == protocol.Invalid
}

// register checks and commits a registration. It always returns a reply, and also the error that caused it, if any.
func (r *Registrar) register(ctx context.Context, req protocol.Register) (protocol.Reply, error) {
	current := r.State.Map()
	invalid := errors.Join(partition.ValidateMetadata(req.Node.Metadata), checkSize(&req), checkReported(current, &req))
	if invalid != nil {
		return protocol.Reply{Code: protocol.Invalid, Text: invalid.Error()}, invalid
	}
	if rejection := checkIdentity(current, &req); rejection != nil {
		return *rejection, nil
	}
	if err := checkPlaceNames(current, &req); err != nil && !r.State.IsFrozen() { // a frozen map may be outdated
		return protocol.Reply{Code: protocol.Invalid, Text: err.Error()}, err
	}

	silent, rejection := r.checkPreviousIncarnation(&req.Node)
	if rejection != nil {
		return *rejection, nil
	}

	// A removed node skips the address check, which would fail if its certificate is already revoked. The node would
	// then never learn that it was removed.
	if !r.State.IsFrozen() && !r.State.IsRemoved(req.Node.ID, req.Node.Store) {
		if err := r.checkAddresses(ctx, current, &req); err != nil {
			code := r.slowAddressChecks.noteFailure(req.Node.Incarnation(), err)
			return protocol.Reply{Code: code, Text: err.Error()}, err
		}
		// The address check takes time, during which the previous incarnation may have sent a heartbeat.
		if silent, rejection = r.checkPreviousIncarnation(&req.Node); rejection != nil {
			return *rejection, nil
		}
	}

	return r.commit(ctx, state.RegisterNode{
		Node:                req.Node,
		Replicas:            req.Replicas,
		LiveNodes:           r.Detector.ReadyToLead(&req.Node),
		AcceptedIncarnation: req.AcceptedIncarnation,
		AcceptedMapVersion:  req.AcceptedMapVersion,
		LaterIncarnations:   req.LaterIncarnations,
		SilentIncarnation:   silent,
		Stateless:           req.Stateless,
		MapStamp:            req.MapStamp,
		Settings:            req.Settings,
		StartsEmpty:         req.StartsEmpty,
		ClusterVersion:      req.ClusterVersion,
		Trial:               true, // only the trial cluster version of upgrade tests encodes this field
	})
}

// commit commits a registration, unless the state machine is known to reject it. Its results are those of register.
func (r *Registrar) commit(ctx context.Context, command state.RegisterNode) (protocol.Reply, error) {
	node := &command.Node
	if err := r.State.CheckLease(&command); err != nil {
		return protocol.Reply{Code: registrationCode(err), Text: err.Error()}, err
	}

	// A waiting node registers again and again. While its situation is unchanged, it receives the previous rejection
	// without another entry in Raft's log.
	situation := r.situationOf(command)
	if reply, isDuplicate := r.rejections.get(node.Store, situation); isDuplicate {
		return reply, nil
	}

	result, err := r.Member.Commit(ctx, command)
	if err != nil {
		if errors.Is(err, state.ErrMapFrozen) {
			r.Logger.Warn("node has reported its replicas, and waits for holdfast recover map",
				"node", node.ID, "store", node.Store.String(), "incarnation", node.Incarnation().String(), "err", err)
		}

		reply := protocol.Reply{
			Code:               registrationCode(err),
			Text:               err.Error(),
			HighestIncarnation: result.HighestIncarnation,
		}
		// The reply may be reused only if the attempt has changed nothing that it depends on.
		if reply.Code == protocol.Wait && r.situationOf(command) == situation {
			r.rejections.set(node.Store, situation, reply)
		}
		return reply, err
	}

	r.logRejectedReplicas(node.ID, &result)
	return r.admit(node), nil
}

// admit begins the lease of a node whose registration is committed, if it needs one, and returns the reply for it.
func (r *Registrar) admit(node *partition.Node) protocol.Reply {
	if mayAct := r.Leases.Registered(r.State.Map(), node); !mayAct {
		const text = "its lease has expired; the coordinators are removing it"
		return protocol.Reply{Code: protocol.Retry, Text: text}
	}

	r.Logger.Info("node registered", "node", node.ID,
		"store", node.Store.String(), "incarnation", node.Incarnation().String(), "addr", node.PeerAddr)
	return protocol.Reply{Code: protocol.OK, Version: r.State.Map().Version}
}

// logRejectedReplicas logs the replicas that the state machine has rejected, although it has registered their node.
func (r *Registrar) logRejectedReplicas(node partition.NodeID, result *state.Result) {
	for _, outcome := range result.Partitions {
		if outcome.Err != nil {
			r.Logger.Warn("replica of a registered node not accepted",
				"node", node, "partition", outcome.Partition.String(), "err", outcome.Err)
		}
	}
}

// checkPreviousIncarnation returns a rejection unless the registering incarnation may replace the previous one, which
// the map names. If the only evidence is that the previous incarnation sends no heartbeats, it may still be running,
// and is returned as silent.
func (r *Registrar) checkPreviousIncarnation(
	node *partition.Node,
) (silent partition.Incarnation, rejection *protocol.Reply) {
	// While the map is frozen, the previous incarnation is the one in the node's latest report.
	frozen := r.State.FrozenMap()
	m := frozen.WithReported(r.State.Map(), node)
	previous, found := m.Node(node.ID)
	connected := found && r.Connections.IsConnected(previous)
	claim, silent := r.Detector.EvaluateClaim(m, node, connected)

	switch claim {
	case liveness.ClaimPending:
		text := fmt.Sprintf("waiting until its incarnation %v at %s is silent; it may still be running",
			previous.Incarnation(), previous.Address())
		return silent, &protocol.Reply{Code: protocol.Retry, Text: text}
	case liveness.ClaimRejected:
		text := fmt.Sprintf("its incarnation %v runs at %s, or on a copy of the data directory: "+
			"stop one of the two processes", previous.Incarnation(), previous.Address())
		return silent, &protocol.Reply{Code: protocol.Rejected, Text: text}
	default:
		return silent, nil
	}
}

// registrationCode returns the reply code for a failed registration. coordinator/DESIGN.md describes how the node
// reacts to each code.
func registrationCode(err error) protocol.Code {
	switch {
	case errors.Is(err, state.ErrMapFrozen), // an operator must recover the map
		errors.Is(err, state.ErrOnlyReplica),  // an operator must accept the data directory
		errors.Is(err, state.ErrAddressTaken): // the other node must stop being live
		return protocol.Wait
	case errors.Is(err, state.ErrInvalid):
		return protocol.Invalid
	}
	return raftgroup.ErrorReply("" /* operation */, err).Code
}
