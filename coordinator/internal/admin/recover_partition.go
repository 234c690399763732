package admin

import (
	"cmp"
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
func (c *Commands) recoverPartition(ctx context.Context, m protocol.RecoverPartitionRequest) protocol.Reply {
	op := recoverOperation(&m)
	response := func(recorded state.OperationRecord) any { return c.newPartitionRecovery(&op, recorded) }
	recorded, found, err := c.lookUpOperation(&op)
	if err != nil || found {
		return operationReply(&op, recorded, err, response)
	}
	if c.FSM.IsFrozen() {
		return raftgroup.ErrorReply(op.name, state.ErrMapFrozen)
	}

	current := c.FSM.Map()
	command, preview, err := c.planPartitionRecovery(current, &m)
	preview.Operation = op.id
	previewOnly := m.AllowDataLoss && !m.Confirmed
	switch {
	case errors.Is(err, errStillComparing), errors.Is(err, errUnknownState):
		return protocol.Reply{Code: protocol.Retry, Text: fmt.Sprintf("%s: %v", op.name, err)}
	case previewOnly && err != nil:
		return protocol.Reply{Code: protocol.Invalid, Text: fmt.Sprintf("%s: %v", op.name, err)}
	case previewOnly:
		preview.Next = "resend the request with confirm: true to apply it"
		return okReply(current.Version, preview)
	case err != nil:
		recorded, err = c.recordRejection(ctx, &op, err)
	default:
		step := state.AdminCommand{Command: command, Node: preview.Node, Note: preview.MayLose}
		recorded, err = c.applyOperation(ctx, &op, step)
	}

	if err == nil && recorded.Rejected == "" {
		c.log.Warn("partition recovered by the operator", "partition", m.Partition.String(), "node", recorded.Node,
			"unsafe", m.AllowDataLoss, "epoch", recorded.Epoch, "operation", op.id)
	}
	return operationReply(&op, recorded, err, response)
}

// recoverOperation returns the command's operation. The fingerprint does not depend on the node and the
// epoch, because a preview may have chosen them.
func recoverOperation(m *protocol.RecoverPartitionRequest) operation {
	op := operation{name: "recover " + m.Partition.String(), id: m.Operation, partition: m.Partition}
	if m.AllowDataLoss {
		op.name += " with data loss"
	}
	request := protocol.RecoverPartitionRequest{Partition: m.Partition, AllowDataLoss: m.AllowDataLoss}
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

// planPartitionRecovery returns the state machine's command for a recovery, and its preview.
func (c *Commands) planPartitionRecovery(
	current *partition.Map, m *protocol.RecoverPartitionRequest,
) (state.Command, adminjson.PartitionRecovery, error) {
	preview := adminjson.PartitionRecovery{Partition: m.Partition, Node: m.Node, MayLose: "nothing"}
	config, ok := current.Partition(m.Partition)
	switch {
	case !ok && current.Placed():
		return nil, preview, fmt.Errorf("there is no such partition: want one from 0 to %d", len(current.Partitions)-1)
	case !ok:
		return nil, preview, state.ErrNotPlaced
	case m.Epoch != 0 && m.Epoch != config.Epoch:
		return nil, preview, fmt.Errorf("%w: the partition is in epoch %d, and the preview was for epoch %d",
			state.ErrStale, config.Epoch, m.Epoch)
	case current.Settings.Ephemeral && m.AllowDataLoss: // the old primary may keep serving until its lease expires
		return nil, preview, fmt.Errorf("%w: the cluster is ephemeral: "+
			"the partition starts empty by itself, some 4 s after its last server has exited", state.ErrInvalid)
	}

	preview.Epoch = config.Epoch
	health := c.Detector.Health(current)
	isUnknown := func(r partition.Replica) bool { return health[r.Node].State == liveness.Unknown }
	if !m.AllowDataLoss && slices.ContainsFunc(config.Complete(), isUnknown) {
		return nil, preview, errUnknownState
	}
	if hasWorkingPrimary(config, health) && config.Primary != m.Node {
		return nil, preview, errNothingToRecover
	}

	if m.AllowDataLoss {
		return c.planUnsafeRecovery(config, health, preview)
	}
	for _, r := range config.Replicas {
		isSelected := m.Node == "" || m.Node == r.Node
		if isSelected && liveness.AwaitsComparison(config, r.Node, health) {
			preview.Node = r.Node
			return planAcceptance(current.ClusterVersion, config, health, preview)
		}
	}
	return planSafeRecovery(config, health, preview)
}

// planAcceptance accepts the log of a crashed replica without comparing it to another one. The coordinators would
// otherwise do so only after --replace-after, in case a replica with a longer log returns (rule T5).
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
	preview.Node = cmp.Or(preview.Node, firstLive(intact, health))
	_, eligible := partition.FindReplica(config.Eligible, preview.Node)

	switch {
	case len(config.Eligible) == 0 && preview.Node == "":
		return nil, preview, fmt.Errorf("%w: no replica is eligible; "+
			"--allow-data-loss promotes one of the others, and first shows what may be lost", state.ErrNotEligible)
	case len(config.Eligible) > 0 && len(intact) == 0:
		return nil, preview, fmt.Errorf("%w on %s; --allow-data-loss promotes it, and first shows what may be lost",
			errCorruptReplica, joinNodes(config.Eligible))
	case eligible && health[preview.Node].IsCorrupt(config.ID):
		return nil, preview, fmt.Errorf("%w on %s: choose one of %s",
			errCorruptReplica, preview.Node, joinNodes(intact))
	case preview.Node == "", eligible && health[preview.Node].State != liveness.Live:
		return nil, preview, fmt.Errorf("%w of those with eligible replicas (%s): "+
			"start one of them, then retry the command", errNoLiveNode, joinNodes(intact))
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

func firstLive(replicas []partition.Replica, health nodeHealth) partition.NodeID {
	for _, r := range replicas {
		if health[r.Node].State == liveness.Live {
			return r.Node
		}
	}
	return ""
}

// newLineage returns a random lineage other than the old one.
func newLineage(old uint32) uint32 {
	for {
		var b [4]byte
		_, _ = rand.Read(b[:]) // rand.Read never fails
		if v := binary.LittleEndian.Uint32(b[:]); v != 0 && v != old {
			return v
		}
	}
}

func joinNodes(replicas []partition.Replica) string { return joinIDs(partition.NodeIDs(replicas)) }

func joinIDs(ids []partition.NodeID) string {
	var out []string
	for _, id := range ids {
		out = append(out, string(id))
	}
	slices.SortFunc(out, sortorder.NaturalCompare)
	return strings.Join(out, ", ")
}

// candidate is a replica that an unsafe recovery could promote.
type candidate struct {
	node         partition.NodeID
	live         bool
	inSync       bool
	eligible     bool
	corrupt      bool
	unverified   bool
	hasReported  bool   // the node has reported the replica's progress in this epoch
	entries      uint64 // the log entries that the replica stores
	knownEntries uint64 // the log entries that the replica knows to be committed
}

// String returns the node's name.
func (a candidate) String() string { return string(a.node) }

// recoveryCandidates returns the replicas that an unsafe recovery could promote, best first: live
// ones, then those in sync, then eligible ones, then intact ones, then those with the most entries.
func (c *Commands) recoveryCandidates(config *partition.Configuration, health nodeHealth) []candidate {
	var out []candidate
	for _, r := range append(slices.Clone(config.Replicas), config.Learners...) {
		v := candidate{node: r.Node, live: health[r.Node].State == liveness.Live, inSync: config.InSync(r.Node)}
		_, v.eligible = partition.FindReplica(config.Eligible, r.Node)
		v.corrupt = health[r.Node].IsCorrupt(config.ID)
		v.unverified = health[r.Node].IsUnverified(config.ID)
		v.entries, v.knownEntries, v.hasReported = c.learnerEntries(config, r.Node)
		out = append(out, v)
	}

	prefer := func(a, b bool) int {
		switch {
		case a == b:
			return 0
		case a:
			return -1
		}
		return 1
	}
	slices.SortStableFunc(out, func(a, b candidate) int {
		return cmp.Or(prefer(a.live, b.live), prefer(a.inSync, b.inSync), prefer(a.eligible, b.eligible),
			prefer(!a.corrupt, !b.corrupt), cmp.Compare(b.entries, a.entries))
	})
	return out
}

// unreportedCandidates returns the candidates that might be better than the first one, but are down or have not
// reported their progress. None can be better if the first is in sync, eligible, or the only candidate.
func unreportedCandidates(candidates []candidate) []candidate {
	if best := candidates[0]; len(candidates) == 1 || best.inSync || best.eligible {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(candidates), func(v candidate) bool { return v.live && v.hasReported })
}

// learnerEntries returns how many log entries a node's learner stores, and how many it knows to be committed, as
// reported in the partition's current epoch.
func (c *Commands) learnerEntries(
	config *partition.Configuration, node partition.NodeID,
) (stored, committed uint64, reported bool) {
	n, ok := c.FSM.Map().Node(node)
	if !ok {
		return 0, 0, false
	}

	report := c.Detector.Report(n)
	for _, l := range report.Learners {
		if l.Partition == config.ID && l.Epoch == config.Epoch {
			return l.DurableSequence, l.CommittedSequence, true
		}
	}
	return 0, 0, false
}

// possibleLoss describes what may be lost if this replica is promoted.
func (a candidate) possibleLoss() string {
	text := "every write acknowledged since this replica was last in sync"
	switch {
	case a.corrupt && (a.inSync || a.eligible):
		text = "whatever is corrupt in this replica"
	case a.corrupt:
		text += ", and whatever is corrupt in it"
	case a.unverified && (a.inSync || a.eligible):
		text = "the last writes before its node restarted, if the disk has damaged the end of the WAL; " +
			"a learner may still have them, so first copy its data directory for holdfast recover salvage"
	case a.inSync:
		text = "no acknowledged write, because the replica is in sync"
	case a.eligible:
		text = "no acknowledged write, because the replica is eligible; recover is enough"
	case a.knownEntries > a.entries:
		text += fmt.Sprintf(" (it has %d of %d log entries that it knows of)", a.entries, a.knownEntries)
	}

	if !a.live {
		text += fmt.Sprintf("; node %s is not live, so the partition waits for it", a.node)
	}
	return text + ". All other replicas are rebuilt from this one"
}
