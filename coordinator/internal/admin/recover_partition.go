package admin

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/fvbommel/sortorder"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/internal/raftgroup"
	"github.com/holdfast-io/holdfast/coordinator/ops/adminjson"
	"github.com/holdfast-io/holdfast/partition"
)

var (
	errNothingToRecover  = errors.New("the partition has a live primary: there is nothing to recover")
	errCorruptReplica    = errors.New("the eligible replica is corrupt")
	errDamagedLog        = errors.New("the replica cannot prove that its WAL and its file are intact")
	errUnknownState      = errors.New("the coordinators have just started, and do not know yet which nodes run")
	errStillComparing    = errors.New("the replica is still looking for other logs")
	errNoLiveNode        = errors.New("no node is live")
	errUnreportedReplica = errors.New("nodes that may have a better replica have not reported their progress")
)

// recoverPartition applies or previews the recovery of a partition on the leader.
func (c *Commands) recoverPartition(ctx context.Context, req protocol.RecoverPartitionRequest) protocol.Reply {
	op := recoverOperation(&req)
	response := func(recorded state.OperationRecord) any { return c.newPartitionRecovery(&op, recorded) }
	recorded, found, err := c.lookUpOperation(&op)
	if err != nil {
		return raftgroup.ErrorReply(op.name, err)
	}
	if found {
		return recordedReply(&op, recorded, response)
	}
	if c.FSM.IsFrozen() {
		return raftgroup.ErrorReply(op.name, state.ErrMapFrozen)
	}

	current := c.FSM.Map()
	command, preview, planErr := c.planPartitionRecovery(current, &req)
	previewOnly := req.AllowDataLoss && !req.Confirmed
	switch {
	case errors.Is(planErr, errStillComparing), errors.Is(planErr, errUnknownState):
		// These errors are transient. They are not recorded, because a recorded rejection would fail the retry too.
		return failureReply(&op, protocol.Retry, planErr)
	case previewOnly && planErr != nil:
		return failureReply(&op, protocol.Invalid, planErr)
	case previewOnly:
		preview.Operation = op.id
		preview.Next = "resend the request with confirm: true to apply it"
		return okReply(current.Version, preview)
	}

	step := state.AdminCommand{Command: command, Node: preview.Node, Note: preview.MayLose}
	recorded, err = c.applyOrReject(ctx, &op, step, planErr)
	if err != nil {
		return raftgroup.ErrorReply(op.name, err)
	}

	if recorded.Rejected == "" {
		c.log.Warn("partition recovered by the operator", "partition", req.Partition.String(), "node", recorded.Node,
			"unsafe", req.AllowDataLoss, "epoch", recorded.Epoch, "operation", op.id)
	}
	return recordedReply(&op, recorded, response)
}

// recoverOperation returns the command's operation. The fingerprint does not depend on the node and the
// epoch, because a preview may have chosen them.
func recoverOperation(req *protocol.RecoverPartitionRequest) operation {
	op := operation{name: "recover " + req.Partition.String(), id: req.Operation, partition: req.Partition}
	if req.AllowDataLoss {
		op.name += " with data loss"
	}
	request := protocol.RecoverPartitionRequest{Partition: req.Partition, AllowDataLoss: req.AllowDataLoss}
	op.fingerprint = fingerprintOf(request)
	return op
}

// newPartitionRecovery returns the result of an applied command.
func (c *Commands) newPartitionRecovery(op *operation, recorded state.OperationRecord) adminjson.PartitionRecovery {
	done := adminjson.PartitionRecovery{
		Partition: op.partition,
		Node:      recorded.Node,
		Done:      true,
		Epoch:     recorded.Epoch,
		MayLose:   recorded.Note,
		Operation: recorded.ID,
	}

	current := c.FSM.Map()
	if config, placed := current.Partition(op.partition); placed {
		done.Unverified = liveness.AwaitsComparison(config, done.Node, c.Detector.Health(current))
	}
	return done
}

// planPartitionRecovery returns the state machine's command for a recovery, and its preview. If the request names no
// node, the plan chooses one, and if it names no epoch, the plan applies to the current one.
func (c *Commands) planPartitionRecovery(
	current *partition.Map, req *protocol.RecoverPartitionRequest,
) (state.Command, adminjson.PartitionRecovery, error) {
	preview := adminjson.PartitionRecovery{Partition: req.Partition, Node: req.Node, MayLose: "nothing"}
	config, err := partitionToRecover(current, req)
	if err != nil {
		return nil, preview, err
	}

	preview.Epoch = config.Epoch
	health := c.Detector.Health(current)
	isUnknown := func(r partition.Replica) bool { return health[r.Node].State == liveness.Unknown }
	if !req.AllowDataLoss && slices.ContainsFunc(config.Complete(), isUnknown) {
		return nil, preview, errUnknownState
	}
	if hasWorkingPrimary(config, health) && config.Primary != req.Node {
		return nil, preview, errNothingToRecover
	}

	if req.AllowDataLoss {
		return c.planUnsafeRecovery(config, health, preview)
	}

	// An in-sync replica that only waits to compare its log after a crash is preferred to an eligible one.
	for _, r := range config.Replicas {
		isSelected := req.Node == "" || req.Node == r.Node
		if isSelected && liveness.AwaitsComparison(config, r.Node, health) {
			preview.Node = r.Node
			return planAcceptance(current.ClusterVersion, config, health, preview)
		}
	}
	return planSafeRecovery(config, health, preview)
}

// partitionToRecover returns the configuration of the request's partition. It fails if the map rules out the recovery,
// whatever the health of the nodes.
func partitionToRecover(
	current *partition.Map, req *protocol.RecoverPartitionRequest,
) (*partition.Configuration, error) {
	config, ok := current.Partition(req.Partition)
	switch {
	case !ok && current.Placed():
		return nil, fmt.Errorf("there is no such partition: want one from 0 to %d", len(current.Partitions)-1)
	case !ok:
		return nil, state.ErrNotPlaced
	case req.Epoch != 0 && req.Epoch != config.Epoch:
		return nil, fmt.Errorf("%w: the partition is in epoch %d, and the preview was for epoch %d",
			state.ErrStale, config.Epoch, req.Epoch)
	case current.Settings.Ephemeral && req.AllowDataLoss: // the old primary may keep serving until its lease expires
		return nil, fmt.Errorf("%w: the cluster is ephemeral: "+
			"the partition starts empty by itself, some 4 s after its last server has exited", state.ErrInvalid)
	}
	return config, nil
}

// planAcceptance accepts the log of a crashed replica without comparing it to another one. Without this command, the
// coordinators first wait for the duration of --replace-after, in case a replica with a longer log returns (rule T5).
func planAcceptance(
	version partition.ClusterVersion, config *partition.Configuration, health nodeHealth,
	preview adminjson.PartitionRecovery,
) (state.Command, adminjson.PartitionRecovery, error) {
	const otherWays = "start another node with a replica, or add --allow-data-loss, which first shows what may be lost"
	if version < partition.ClusterVersion3 {
		return nil, preview, fmt.Errorf(
			"%w: recover ends the wait of a restarted node only after holdfast upgrade finish: %s",
			state.ErrInvalid, otherWays)
	}
	if h := health[preview.Node]; !h.IntactWAL || h.IsCorrupt(config.ID) {
		return nil, preview, fmt.Errorf("%w on %s: %s", errDamagedLog, preview.Node, otherWays)
	}

	accepted, ok := liveness.AcceptableLog(config, preview.Node, health)
	if !ok {
		return nil, preview, errStillComparing
	}
	preview.MayLose = fmt.Sprintf("nothing, unless the disk of %s has silently lost synced data", preview.Node)
	return state.AcceptLogs{Logs: []state.AcceptedLog{accepted}}, preview, nil
}

// hasWorkingPrimary reports whether the primary is live and can serve without an operator's help.
func hasWorkingPrimary(c *partition.Configuration, health nodeHealth) bool {
	h := health[c.Primary]
	isDiverged := h.Mark(c.ID) == partition.Diverged
	return h.State == liveness.Live && !isDiverged && !liveness.AwaitsComparison(c, c.Primary, health)
}

// planSafeRecovery chooses an eligible replica, which holds every acknowledged write unless it is corrupt.
func planSafeRecovery(
	config *partition.Configuration, health nodeHealth, preview adminjson.PartitionRecovery,
) (state.Command, adminjson.PartitionRecovery, error) {
	isCorrupt := func(r partition.Replica) bool { return health[r.Node].IsCorrupt(config.ID) }
	intact := slices.DeleteFunc(slices.Clone(config.Eligible), isCorrupt)
	if preview.Node == "" {
		preview.Node = firstLive(intact, health)
	}
	hasNoChoice := preview.Node == "" // the operator named no node, and no intact eligible replica is live
	eligible := config.IsEligible(preview.Node)

	switch {
	case len(config.Eligible) == 0 && hasNoChoice:
		return nil, preview, fmt.Errorf("%w: no replica is eligible; "+
			"--allow-data-loss promotes one of the others, and first shows what may be lost", state.ErrNotEligible)
	case len(config.Eligible) > 0 && len(intact) == 0:
		return nil, preview, fmt.Errorf("%w on %s; --allow-data-loss promotes it, and first shows what may be lost",
			errCorruptReplica, joinReplicaNodes(config.Eligible))
	case eligible && health[preview.Node].IsCorrupt(config.ID):
		return nil, preview, fmt.Errorf("%w on %s: choose one of %s",
			errCorruptReplica, preview.Node, joinReplicaNodes(intact))
	case hasNoChoice || (eligible && health[preview.Node].State != liveness.Live):
		return nil, preview, fmt.Errorf("%w of those with eligible replicas (%s): "+
			"start one of them, then retry the command", errNoLiveNode, joinReplicaNodes(intact))
	}
	return state.RecoverPartition{Partition: preview.Partition, Node: preview.Node, Epoch: config.Epoch}, preview, nil
}

// planUnsafeRecovery chooses the best replica, or checks the one that the operator chose.
func (c *Commands) planUnsafeRecovery(
	config *partition.Configuration, health nodeHealth, preview adminjson.PartitionRecovery,
) (state.Command, adminjson.PartitionRecovery, error) {
	candidates := c.recoveryCandidates(config, health)
	if preview.Node == "" && len(candidates) > 0 {
		if unreported := unreportedCandidates(candidates); len(unreported) > 0 {
			return nil, preview, fmt.Errorf("%w: %v; start those nodes and retry the command, "+
				"or choose a replica with --node", errUnreportedReplica, unreported)
		}
		preview.Node = candidates[0].node
	}

	i := slices.IndexFunc(candidates, func(v candidate) bool { return v.node == preview.Node })
	if i < 0 {
		return nil, preview, fmt.Errorf("%w: want one of %v", state.ErrNoReplica, candidates)
	}
	preview.MayLose = candidates[i].possibleLoss()

	command := state.UnsafeRecoverPartition{
		Partition: preview.Partition,
		Node:      preview.Node,
		Lineage:   newLineage(config.Lineage),
		Epoch:     config.Epoch,
	}
	return command, preview, nil
}

// firstLive returns the node of the first replica that is live, or "" if none is.
func firstLive(replicas []partition.Replica, health nodeHealth) partition.NodeID {
	for _, r := range replicas {
		if health[r.Node].State == liveness.Live {
			return r.Node
		}
	}
	return ""
}

// newLineage returns a random lineage, the ID of a partition's history, that is neither zero nor the old one.
func newLineage(old uint32) uint32 {
	for {
		var b [4]byte
		_, _ = rand.Read(b[:]) // rand.Read never fails
		if v := binary.LittleEndian.Uint32(b[:]); v != 0 && v != old {
			return v
		}
	}
}

// newLineageMask returns a random number other than zero, for state.NewLineage.
func newLineageMask() uint32 { return newLineage(0 /* old */) }

// joinReplicaNodes lists the nodes of some replicas for a message.
func joinReplicaNodes(replicas []partition.Replica) string {
	return joinIDs(partition.NodeIDs(replicas))
}

// joinIDs lists node IDs for a message, in natural order and separated by commas.
func joinIDs(ids []partition.NodeID) string {
	var out []string
	for _, id := range ids {
		out = append(out, string(id))
	}
	slices.SortFunc(out, sortorder.NaturalCompare)
	return strings.Join(out, ", ")
}
