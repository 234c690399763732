package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/internal/raftgroup"
	"github.com/holdfast-io/holdfast/partition"
)

// Result is the result of an admin command about a node, a coordinator or settings. A
// retried command with the same operation ID returns the first result.
type Result struct {
	Version        uint64                      `json:"version"` // the version of the map after the command
	Node           partition.NodeID            `json:"node,omitempty"`
	Membership     partition.Membership        `json:"membership"`
	Weight         partition.Weight            `json:"weight,omitempty"`
	Rebalance      partition.RebalanceSettings `json:"rebalance"`
	ClusterVersion partition.ClusterVersion    `json:"cluster_version"` // the cluster version after the command
	Done           bool                        `json:"done"`            // false in a preview, which changes nothing
	Operation      string                      `json:"operation_id,omitempty"`
	MayLose        string                      `json:"may_lose,omitempty"`    // a description of the possible data loss
	Incarnation    uint64                      `json:"incarnation,omitempty"` // the node's incarnation that a preview is about
}

// runAdminCommand applies or previews an admin command, as the leader.
func (c *Commands) runAdminCommand(ctx context.Context, o protocol.AdminRequest) protocol.Reply {
	op := adminOperation(&o)
	response := func(recorded state.OperationRecord) any { return newAdminResult(&op, recorded) }
	recorded, found, err := c.lookUpOperation(&op)
	if err != nil || (found && !recorded.Unfinished) {
		return operationReply(&op, recorded, err, response)
	}
	if o.Action == protocol.ActionAddCoordinator || o.Action == protocol.ActionRemoveCoordinator || o.Action == protocol.ActionMoveCoordinator {
		recorded, err = c.changeVoters(ctx, &op, &o)
		return operationReply(&op, recorded, err, response)
	}
	m := c.FSM.Map()
	if m.ClusterID == "" {
		return raftgroup.ErrorReply(op.name, state.ErrNoCluster)
	}
	if c.FSM.IsFrozen() && o.Action != protocol.ActionAcceptStart {
		return raftgroup.ErrorReply(op.name, state.ErrMapFrozen)
	}
	if o.Action == protocol.ActionFinishUpgrade { // a coordinator may just have started with another binary
		if err := c.Member.RecordClusterVersions(ctx); err != nil {
			return protocol.Reply{Code: protocol.Retry, Text: fmt.Sprintf("%s: record the cluster versions of the coordinators: %v", op.name, err)}
		}
	}
	preview := Result{Node: o.Node, Operation: o.Operation, Version: m.Version, Rebalance: m.Rebalance, ClusterVersion: m.ClusterVersion}
	command, err := c.planAdminCommand(m, &o, &preview)
	switch previewOnly := o.Action == protocol.ActionRemove && o.DiskLost && !o.Confirmed; {
	case previewOnly && err != nil:
		return protocol.Reply{Code: protocol.Invalid, Text: fmt.Sprintf("%s: %v", op.name, err)}
	case previewOnly:
		return okReply(m.Version, preview)
	case err != nil:
		recorded, err = c.recordRejection(ctx, &op, err)
	default:
		c.avoidCancelledTargets(m, command)
		recorded, err = c.applyOperation(ctx, &op, state.AdminCommand{Command: command, Note: preview.MayLose})
	}
	if err == nil && recorded.Rejected == "" {
		c.log.Info("admin command applied", "command", op.name, "operation", op.id)
	}
	return operationReply(&op, recorded, err, response)
}

// adminOperation returns the command's operation. The fingerprint does not depend on whether the
// command is a preview, or which incarnation was previewed: a caller that retries a command may
// preview it again.
func adminOperation(o *protocol.AdminRequest) operation {
	op := operation{name: o.Action.String(), id: o.Operation, node: o.Node}
	if isReplacement(o) {
		op.name = "replace coordinator"
	}
	if o.Node != "" {
		op.name += " " + string(o.Node)
	}
	if o.PeerAddr != "" {
		op.name += " at " + o.PeerAddr
	}
	request := *o
	request.Operation = ""
	request.Confirmed = false
	request.IncarnationNumber = 0
	op.fingerprint = fingerprintOf(request)
	return op
}

// newAdminResult returns the result of an applied command.
func newAdminResult(op *operation, recorded state.OperationRecord) Result {
	return Result{
		Version: recorded.Version, Node: op.node, Membership: recorded.Membership, Weight: recorded.Weight, Rebalance: recorded.Rebalance, ClusterVersion: recorded.ClusterVersion,
		Done: true, MayLose: recorded.Note, Operation: recorded.ID,
	}
}

// planAdminCommand returns the state machine's command for an admin command, and completes the
// preview.
func (c *Commands) planAdminCommand(m *partition.Map, o *protocol.AdminRequest, preview *Result) (state.Command, error) {
	switch o.Action {
	case protocol.ActionRebalance:
		return state.SetRebalance{Change: o.Rebalance}, validateRebalance(m, &o.Rebalance)
	case protocol.ActionSettings:
		return state.ChangeSettings{Change: o.Settings}, nil
	case protocol.ActionAcceptStart:
		return c.chooseIncarnation(o)
	case protocol.ActionNewLineage:
		return state.NewLineage{Mask: newLineage(0)}, checkUnmarked(m, c.Detector.Health(m))
	case protocol.ActionFinishUpgrade:
		return c.FSM.Upgrade().Finish(m)
	case protocol.ActionHoldUpgrade:
		return state.HoldClusterVersion{}, nil
	case protocol.ActionRestore:
		return state.SetRestore{Step: o.Restore, Mask: newLineage(0)}, nil
	case protocol.ActionCancelMoves:
		return cancelMoves(m, o.Moves)
	case protocol.ActionDrain, protocol.ActionUndrain, protocol.ActionRemove, protocol.ActionWeight, protocol.ActionAddCoordinator, protocol.ActionRemoveCoordinator, protocol.ActionMoveCoordinator:
	}
	n, known := m.Node(o.Node)
	if !known {
		return nil, fmt.Errorf("%w; want one of %s", state.ErrUnknownNode, joinIDs(nodeIDs(m)))
	}
	preview.Membership = n.Membership
	preview.Weight = n.Weight
	switch o.Action {
	case protocol.ActionDrain:
		return state.SetMembership{Node: n.ID, Membership: partition.Draining}, nil
	case protocol.ActionUndrain:
		return state.SetMembership{Node: n.ID, Membership: partition.Active}, nil
	case protocol.ActionWeight:
		return state.SetWeight{Node: n.ID, Weight: o.Weight}, nil
	case protocol.ActionRemove:
		if o.DiskLost {
			return c.planDiskRemoval(m, n, o, preview)
		}
		return state.SetMembership{Node: n.ID, Membership: partition.Removing}, nil
	default:
		return nil, fmt.Errorf("%w: unknown action %v", state.ErrInvalid, o.Action)
	}
}

// planDiskRemoval returns the command that removes a node whose disk is given up.
func (c *Commands) planDiskRemoval(m *partition.Map, n *partition.Node, o *protocol.AdminRequest, preview *Result) (state.Command, error) {
	if m.Settings.Ephemeral { // the node may act until its lease has expired
		return nil, fmt.Errorf("%w: the cluster is ephemeral: stop the process, and its node is removed within 4 s", state.ErrInvalid)
	}
	if o.IncarnationNumber != 0 && o.IncarnationNumber != n.IncarnationNumber {
		return nil, fmt.Errorf("%w: the node was restarted: it has incarnation %d, and the preview had %d", state.ErrStale, n.IncarnationNumber, o.IncarnationNumber)
	}
	health := c.Detector.Health(m)
	preview.MayLose = lossWithoutNode(m, n.ID, health)
	preview.Incarnation = n.IncarnationNumber
	switch health[n.ID].State {
	case liveness.Live:
		preview.MayLose += "; the node is live: without --lost its replicas move away first"
	case liveness.Unknown:
		preview.MayLose += "; the node may be live: the coordinators still wait for its first heartbeat"
	default:
	}
	return state.RemoveNode{
		Node: n.ID, Store: n.Store, IncarnationNumber: n.IncarnationNumber, Membership: n.Membership, DiskLost: true, LiveNodes: c.Detector.LiveNodes(),
	}, nil
}

// lossWithoutNode describes what may be lost with a node's disk.
func lossWithoutNode(m *partition.Map, id partition.NodeID, health map[partition.NodeID]liveness.Health) string {
	onlyReplicas := 0
	doubtful := 0
	belowMin := 0
	for i := range m.Partitions {
		c := &m.Partitions[i]
		switch {
		case len(c.Replicas) == 0 && len(c.Eligible) == 1 && c.Eligible[0].Node == id:
			// The eligible replica has every acknowledged write.
			onlyReplicas++
		case leavesDoubtfulReplicas(c, id, health):
			doubtful++
		case !c.InSync(id):
		case len(c.Replicas) == 1 && len(c.Eligible) == 0:
			onlyReplicas++
		case len(c.Replicas) <= c.MinInSync:
			belowMin++
		}
	}
	switch {
	case onlyReplicas > 0:
		return fmt.Sprintf("%d partitions without another replica that has every acknowledged write; each then needs holdfast recover partition --allow-data-loss", onlyReplicas)
	case doubtful > 0:
		return fmt.Sprintf("acknowledged writes of %d partitions whose other replicas are corrupt, or have restarted and may lack the end of their WAL", doubtful)
	case belowMin > 0:
		return fmt.Sprintf("no acknowledged write; %d partitions accept no writes until they have another replica", belowMin)
	}
	return "no acknowledged write"
}

// leavesDoubtfulReplicas reports whether a node has one of several in-sync or eligible replicas, and all others are
// corrupt or unverified.
func leavesDoubtfulReplicas(c *partition.Configuration, id partition.NodeID, health map[partition.NodeID]liveness.Health) bool {
	nodes := partition.NodeIDs(c.Complete())
	isOtherIntact := func(n partition.NodeID) bool {
		return n != id && !health[n].IsCorrupt(c.ID) && !health[n].IsUnverified(c.ID)
	}
	return len(nodes) > 1 && slices.Contains(nodes, id) && !slices.ContainsFunc(nodes, isOtherIntact)
}

// minThrottle is the lowest throttle that an admin command may set, in bytes per second. At 64 KiB/s
// the largest value takes two minutes.
const minThrottle = 64 << 10

// validateRebalance returns an error if a change of the rebalancing settings is not allowed.
func validateRebalance(m *partition.Map, change *partition.RebalanceChange) error {
	if t := change.Throttle; t != nil && *t > 0 && *t < minThrottle {
		return fmt.Errorf("throttle of %d bytes a second: want %d (64 KiB) or more, or 0 for no limit; holdfast moves pause stops all moves", *t, minThrottle)
	}
	return change.ApplyTo(m.Rebalance).Validate()
}

// chooseIncarnation returns the command that accepts an incarnation which waits for the operator.
// Either its data directory has a different history than the map, or it has the only replica of a
// partition and runs at a new address.
func (c *Commands) chooseIncarnation(o *protocol.AdminRequest) (state.Command, error) {
	var command *state.AcceptIncarnation
	for _, u := range c.FSM.Unsettled() {
		if (!u.Conflicting && !u.AddressChanged) || u.Node != o.Node || (o.Store != partition.NoStore && u.Store != o.Store) {
			continue
		}
		if command != nil {
			return nil, fmt.Errorf("%w: node %s registered with stores %v and %v; choose one with --store", state.ErrInvalid, u.Node, command.Store, u.Store)
		}
		command = &state.AcceptIncarnation{Node: u.Node, Store: u.Store, Incarnation: u.Incarnation, AcceptedIncarnation: u.AcceptedIncarnation}
	}
	if command == nil {
		return nil, fmt.Errorf("%w: start the node with the right data directory, read why it is rejected, and retry the command", state.ErrNoUnsettledIncarnation)
	}
	return *command, nil
}

func nodeIDs(m *partition.Map) (ids []partition.NodeID) {
	for i := range m.Nodes {
		ids = append(ids, m.Nodes[i].ID)
	}
	return ids
}

var errNoMoves = errors.New("no such move is under way")

// cancelMoves returns the command that cancels the moves of some partitions, or all moves if no
// partition is named.
func cancelMoves(m *partition.Map, partitions []partition.ID) (state.Command, error) {
	var end state.EndMoves
	for _, v := range m.Moves {
		if len(partitions) == 0 || slices.Contains(partitions, v.Partition) {
			end.Moves = append(end.Moves, state.MoveEnd{Partition: v.Partition, StartVersion: v.StartVersion, Cancel: true, Reason: "cancelled by the operator"})
		}
	}
	if len(end.Moves) == 0 {
		return nil, fmt.Errorf("%w; the map has %d moves", errNoMoves, len(m.Moves))
	}
	return end, nil
}

// avoidCancelledTargets keeps the rebalancer from beginning the same moves again. It must run before
// the command is committed, so that no plan is made in between.
func (c *Commands) avoidCancelledTargets(m *partition.Map, command state.Command) {
	end, ok := command.(state.EndMoves)
	if !ok {
		return
	}
	for _, e := range end.Moves {
		if v, moving := m.Move(e.Partition); moving && v.To != "" {
			c.Rebalancer.Avoid(v.To)
		}
	}
}

// checkUnmarked rejects a new lineage while a replica is corrupt. A last copy would mistake the lineage for an unsafe
// recovery, and clear its mark.
func checkUnmarked(m *partition.Map, health map[partition.NodeID]liveness.Health) error {
	for _, id := range nodeIDs(m) {
		if marked := health[id].CorruptReplicas; len(marked) > 0 {
			return fmt.Errorf("%w: %v is corrupt on %s; see holdfast status, and retry after the repair", state.ErrStale, marked[0].Partition, id)
		}
	}
	return nil
}
