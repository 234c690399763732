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
	"github.com/holdfast-io/holdfast/coordinator/ops/adminjson"
	"github.com/holdfast-io/holdfast/partition"
)

// nodeHealth is the failure detector's view of all nodes.
type nodeHealth = map[partition.NodeID]liveness.Health

// runAdminCommand applies or previews an admin command on the leader.
func (c *Commands) runAdminCommand(ctx context.Context, req protocol.AdminRequest) protocol.Reply {
	op := adminOperation(&req)
	response := func(recorded state.OperationRecord) any { return newAdminResult(&op, recorded) }
	recorded, found, err := c.lookUpOperation(&op)
	if err != nil || (found && !recorded.Unfinished) {
		return operationReply(&op, recorded, err, response)
	}
	if changesVoters(req.Action) {
		recorded, err = c.changeVoters(ctx, &op, &req)
		return operationReply(&op, recorded, err, response)
	}

	m := c.FSM.Map()
	if m.ClusterID == "" {
		return raftgroup.ErrorReply(op.name, state.ErrNoCluster)
	}
	if c.FSM.IsFrozen() && req.Action != protocol.ActionAcceptStart {
		return raftgroup.ErrorReply(op.name, state.ErrMapFrozen)
	}

	// A coordinator may just have restarted with a different binary, so refresh what each one supports.
	if req.Action == protocol.ActionFinishUpgrade {
		if err := c.Member.RecordClusterVersions(ctx); err != nil {
			text := fmt.Sprintf("%s: record the cluster versions of the coordinators: %v", op.name, err)
			return protocol.Reply{Code: protocol.Retry, Text: text}
		}
	}

	preview := adminjson.Result{
		Node:           req.Node,
		Operation:      req.Operation,
		Version:        m.Version,
		Rebalance:      m.Rebalance,
		ClusterVersion: m.ClusterVersion,
	}
	previewOnly := req.Action == protocol.ActionRemove && req.DiskLost && !req.Confirmed
	command, err := c.planAdminCommand(m, &req, &preview)
	switch {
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
func adminOperation(req *protocol.AdminRequest) operation {
	op := operation{name: req.Action.String(), id: req.Operation, node: req.Node}
	if isReplacement(req) {
		op.name = "replace coordinator"
	}
	if req.Node != "" {
		op.name += " " + string(req.Node)
	}
	if req.PeerAddr != "" {
		op.name += " at " + req.PeerAddr
	}

	request := *req
	request.Operation = ""
	request.Confirmed = false
	request.IncarnationNumber = 0
	op.fingerprint = fingerprintOf(request)
	return op
}

// newAdminResult returns the result of an applied command.
func newAdminResult(op *operation, recorded state.OperationRecord) adminjson.Result {
	return adminjson.Result{
		Version:        recorded.Version,
		Node:           op.node,
		Membership:     recorded.Membership,
		Weight:         recorded.Weight,
		Rebalance:      recorded.Rebalance,
		ClusterVersion: recorded.ClusterVersion,
		Done:           true,
		MayLose:        recorded.Note,
		Operation:      recorded.ID,
	}
}

// planAdminCommand translates a request into a command for the state machine, and fills in the preview.
func (c *Commands) planAdminCommand(
	m *partition.Map, req *protocol.AdminRequest, preview *adminjson.Result,
) (state.Command, error) {
	switch req.Action {
	case protocol.ActionRebalance:
		return state.SetRebalance{Change: req.Rebalance}, validateRebalance(m, &req.Rebalance)
	case protocol.ActionSettings:
		return state.ChangeSettings{Change: req.Settings}, nil
	case protocol.ActionAcceptStart:
		return c.chooseIncarnation(req)
	case protocol.ActionNewLineage:
		return state.NewLineage{Mask: newLineage(0)}, checkUnmarked(m, c.Detector.Health(m))
	case protocol.ActionFinishUpgrade:
		return c.FSM.Upgrade().Finish(m)
	case protocol.ActionHoldUpgrade:
		return state.HoldClusterVersion{}, nil
	case protocol.ActionRestore:
		return state.SetRestore{Step: req.Restore, Mask: newLineage(0)}, nil
	case protocol.ActionCancelMoves:
		return cancelMoves(m, req.Moves)
	default:
		return c.planNodeCommand(m, req, preview)
	}
}

// planNodeCommand is the part of planAdminCommand for requests that refer to a node in the map.
func (c *Commands) planNodeCommand(
	m *partition.Map, req *protocol.AdminRequest, preview *adminjson.Result,
) (state.Command, error) {
	n, known := m.Node(req.Node)
	if !known {
		return nil, fmt.Errorf("%w; want one of %s", state.ErrUnknownNode, joinIDs(nodeIDs(m)))
	}
	preview.Membership = n.Membership
	preview.Weight = n.Weight

	switch req.Action {
	case protocol.ActionDrain:
		return state.SetMembership{Node: n.ID, Membership: partition.Draining}, nil
	case protocol.ActionUndrain:
		return state.SetMembership{Node: n.ID, Membership: partition.Active}, nil
	case protocol.ActionWeight:
		return state.SetWeight{Node: n.ID, Weight: req.Weight}, nil
	case protocol.ActionRemove:
		if req.DiskLost {
			return c.planDiskRemoval(m, n, req, preview)
		}
		return state.SetMembership{Node: n.ID, Membership: partition.Removing}, nil
	default:
		return nil, fmt.Errorf("%w: unknown action %v", state.ErrInvalid, req.Action)
	}
}

// planDiskRemoval returns the command that removes a node whose disk is given up.
func (c *Commands) planDiskRemoval(
	m *partition.Map, n *partition.Node, req *protocol.AdminRequest, preview *adminjson.Result,
) (state.Command, error) {
	if m.Settings.Ephemeral { // the node may keep serving until its lease expires
		return nil, fmt.Errorf("%w: the cluster is ephemeral: stop the process, and its node is removed within 4 s",
			state.ErrInvalid)
	}
	if req.IncarnationNumber != 0 && req.IncarnationNumber != n.IncarnationNumber {
		return nil, fmt.Errorf("%w: the node was restarted: it has incarnation %d, and the preview had %d",
			state.ErrStale, n.IncarnationNumber, req.IncarnationNumber)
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
		Node:              n.ID,
		Store:             n.Store,
		IncarnationNumber: n.IncarnationNumber,
		Membership:        n.Membership,
		DiskLost:          true,
		LiveNodes:         c.Detector.LiveNodes(),
	}, nil
}

// lossWithoutNode describes the worst consequence of giving up a node's disk.
func lossWithoutNode(m *partition.Map, id partition.NodeID, health nodeHealth) string {
	onlyReplicas := 0
	doubtful := 0
	belowMin := 0
	for i := range m.Partitions {
		c := &m.Partitions[i]
		switch {
		case len(c.Replicas) == 0 && len(c.Eligible) == 1 && c.Eligible[0].Node == id:
			// No replica is in sync, so only this eligible one holds every acknowledged write.
			onlyReplicas++
		case leavesDoubtfulReplicas(c, id, health):
			doubtful++
		case !c.InSync(id):
			// The partition does not depend on this node.
		case len(c.Replicas) == 1 && len(c.Eligible) == 0:
			onlyReplicas++
		case len(c.Replicas) <= c.MinInSync:
			belowMin++
		}
	}

	switch {
	case onlyReplicas > 0:
		return fmt.Sprintf("%d partitions without another replica that has every acknowledged write; "+
			"each then needs holdfast recover partition --allow-data-loss", onlyReplicas)
	case doubtful > 0:
		return fmt.Sprintf("acknowledged writes of %d partitions whose other replicas are corrupt, "+
			"or have restarted and may lack the end of their WAL", doubtful)
	case belowMin > 0:
		return fmt.Sprintf("no acknowledged write; %d partitions accept no writes until they have another replica",
			belowMin)
	}
	return "no acknowledged write"
}

// leavesDoubtfulReplicas reports whether a node holds one of several in-sync or eligible replicas, while all the others
// are corrupt or unverified.
func leavesDoubtfulReplicas(c *partition.Configuration, id partition.NodeID, health nodeHealth) bool {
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
		return fmt.Errorf("throttle of %d bytes a second: want %d (64 KiB) or more, or 0 for no limit; "+
			"holdfast moves pause stops all moves", *t, minThrottle)
	}
	return change.ApplyTo(m.Rebalance).Validate()
}

// chooseIncarnation returns the command that accepts an incarnation awaiting the operator's decision. An incarnation
// waits if its data directory's history conflicts with the map, or if it holds the only replica of a partition and
// runs at a new address.
func (c *Commands) chooseIncarnation(req *protocol.AdminRequest) (state.Command, error) {
	var command *state.AcceptIncarnation
	for _, u := range c.FSM.Unsettled() {
		awaitsOperator := u.Conflicting || u.AddressChanged
		isSelected := u.Node == req.Node && (req.Store == partition.NoStore || u.Store == req.Store)
		if !awaitsOperator || !isSelected {
			continue
		}

		if command != nil {
			return nil, fmt.Errorf("%w: node %s registered with stores %v and %v; choose one with --store",
				state.ErrInvalid, u.Node, command.Store, u.Store)
		}
		command = &state.AcceptIncarnation{
			Node:                u.Node,
			Store:               u.Store,
			Incarnation:         u.Incarnation,
			AcceptedIncarnation: u.AcceptedIncarnation,
		}
	}

	if command == nil {
		return nil, fmt.Errorf("%w: start the node with the right data directory, read why it is rejected, "+
			"and retry the command", state.ErrNoUnsettledIncarnation)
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
	for _, move := range m.Moves {
		if len(partitions) == 0 || slices.Contains(partitions, move.Partition) {
			end.Moves = append(end.Moves, state.MoveEnd{
				Partition:    move.Partition,
				StartVersion: move.StartVersion,
				Cancel:       true,
				Reason:       "cancelled by the operator",
			})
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

// checkUnmarked rejects a new lineage while any replica is marked as corrupt. If that replica were its partition's last
// copy, it would mistake the new lineage for an unsafe recovery and clear its mark.
func checkUnmarked(m *partition.Map, health nodeHealth) error {
	for _, id := range nodeIDs(m) {
		if marked := health[id].CorruptReplicas; len(marked) > 0 {
			return fmt.Errorf("%w: %v is corrupt on %s; see holdfast status, and retry after the repair",
				state.ErrStale, marked[0].Partition, id)
		}
	}
	return nil
}
