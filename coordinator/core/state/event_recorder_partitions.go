package state

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// This file records the events of accepted changes to partitions and moves. One cause often changes hundreds of
// partitions in many commands, and an event for each would push all others out of the log. The partitions are
// therefore collected in one batch per node and code.
//
// The texts may change between releases, but the codes must not, because snapshots store them.

// failNode records why a node failed, followed by the consequences. The batches are closed immediately, because
// operators are waiting to see the failover.
func (rec *eventRecorder) failNode(c FailNode, r Result) {
	if !rec.mapChanged() {
		return
	}

	if c.Suspicion != nil {
		rec.begin(rec.next, *c.Suspicion)
	}
	rec.recordChanges(c.Changes, r, &c)
	rec.endBatches()
}

// recordChanges records the accepted changes. failure is nil unless a node that failed or shut down caused them.
func (rec *eventRecorder) recordChanges(list []partition.Change, r Result, failure *FailNode) {
	for i := range list {
		if r.Partitions[i].Err == nil {
			rec.recordPartition(list[i].Partition, causeOf(&list[i], failure))
		}
	}
}

// recordLosses records the accepted losses of corrupt replicas.
func (rec *eventRecorder) recordLosses(list []Loss, r Result) {
	for i, loss := range list {
		if r.Partitions[i].Err == nil {
			reason := fmt.Sprintf("the copy is corrupt on %s", loss.Node)
			rec.recordPartition(loss.Partition, changeCause{reason: reason})
		}
	}
}

// recordAllPartitions records the changes of a command that may have changed any partition.
func (rec *eventRecorder) recordAllPartitions(reason string) {
	for i := range rec.old.Partitions {
		if rec.old.Partitions[i].Epoch != rec.next.Partitions[i].Epoch {
			rec.recordPartition(partition.ID(i), changeCause{reason: reason})
		}
	}
}

// changeCause is why a partition changed.
type changeCause struct {
	reason     string
	isShutdown bool          // a node is shutting down
	isFailure  bool          // a node has failed
	silence    time.Duration // how long ago that node failed
}

// severity returns how urgent it is that a partition has lost its primary or a replica for this cause.
func (c changeCause) severity() string {
	if c.isShutdown {
		return severityInfo
	}
	return severityWarning
}

// causeOf returns the cause of a change. failure is nil unless the change is part of a FailNode.
func causeOf(change *partition.Change, failure *FailNode) changeCause {
	switch {
	case failure == nil:
		return changeCause{reason: change.Reason}
	case failure.Suspicion == nil:
		return changeCause{reason: string(failure.Node) + " is shutting down", isShutdown: true}
	default: // the suspicion's own event gives the details
		return changeCause{reason: string(failure.Node) + " has failed", isFailure: true, silence: failure.Silence}
	}
}

// recordPartition records a partition's new primary, and its replicas that are no longer in sync.
func (rec *eventRecorder) recordPartition(id partition.ID, cause changeCause) {
	rec.recordPrimary(id, cause)
	rec.recordOutOfSync(id, cause)
}

// partitionEvent describes one kind of change to a partition.
type partitionEvent struct {
	code      string // the eventBatch.Code
	kind      string
	severity  string
	took      time.Duration
	one, many string // the singular and plural wordings, which follow the number of partitions
}

// recordPrimary records the change of a partition's primary, if there is one.
func (rec *eventRecorder) recordPrimary(id partition.ID, cause changeCause) {
	before, after := &rec.old.Partitions[id], &rec.next.Partitions[id]
	move, moving := rec.old.Move(id)
	switch {
	case before.Primary == after.Primary:
		// There was no failover.
	case after.Primary == "":
		rec.gatherPartition(id, before.Primary, cause.reason, partitionEvent{
			code: "no-primary", kind: "failover", severity: severityCritical,
			one: "partition has no primary", many: "partitions have no primary",
		})
	case cause.isShutdown:
		rec.gatherPartition(id, before.Primary, cause.reason, partitionEvent{
			code: "handover", kind: "restart",
			one: "partition was handed over", many: "partitions were handed over",
		})
	case !cause.isFailure && moving && partition.Successor(move, before) == after.Primary:
		// The move's own event covers this handover.
	default:
		subject := cmp.Or(before.Primary, after.Primary) // the partition may have had no primary
		rec.gatherPartition(id, subject, cause.reason, partitionEvent{
			code: "new-primary", kind: "failover", severity: cause.severity(), took: cause.silence,
			one: "partition has a new primary", many: "partitions have a new primary",
		})
	}
}

// recordOutOfSync records the in-sync replicas of a partition that have become learners.
func (rec *eventRecorder) recordOutOfSync(id partition.ID, cause changeCause) {
	for _, r := range rec.old.Partitions[id].Replicas {
		if !rec.next.Partitions[id].IsLearner(r.Node) {
			continue
		}

		rec.gatherPartition(id, r.Node, cause.reason, partitionEvent{
			code: "out-of-sync", kind: "replica", severity: cause.severity(),
			one: "replica is out of sync", many: "replicas are out of sync",
		})
		if _, isActive := rec.findCondition(outOfSync, string(r.Node)); !isActive {
			rec.begin(rec.next, Condition{Kind: outOfSync, Subject: string(r.Node)})
		}
	}
}

// gatherPartition adds a partition to a node's batch of an event.
func (rec *eventRecorder) gatherPartition(id partition.ID, node partition.NodeID, reason string, e partitionEvent) {
	rec.gather(e.code, node, id, e.took, func() (Event, string) {
		text := withReason("1 "+e.one, reason)
		one := Event{Kind: e.kind, Severity: e.severity, Nodes: []partition.NodeID{node}, Text: text}
		return one, withReason(e.many, reason)
	})
}

// recordMoves records the moves that a command began, completed or cancelled.
func (rec *eventRecorder) recordMoves(c Command) {
	if len(rec.old.Moves)+len(rec.next.Moves) == 0 {
		return
	}

	cancelled := cancelReasons(c)
	diff := partition.Diff(&partition.Map{Moves: rec.old.Moves}, &partition.Map{Moves: rec.next.Moves}).Moves
	for _, d := range diff {
		if d.Old != nil {
			rec.endMove(d.Old, cancelled[d.Old.Partition])
		}
		if d.New != nil {
			rec.beginMove(d.New)
		}
	}

	if len(diff) > 0 {
		rec.pruneMoveStarts()
	}
}

// cancelReasons returns the reason for each move that a command cancels explicitly. No reason is empty.
func cancelReasons(c Command) map[partition.ID]string {
	ends, ok := c.(EndMoves)
	if !ok {
		return nil
	}

	reasons := map[partition.ID]string{}
	for _, e := range ends.Moves {
		if e.Cancel {
			reasons[e.Partition] = cmp.Or(e.Reason, "it cannot be completed")
		}
	}
	return reasons
}

// pruneMoveStarts forgets the start times that no move refers to any more.
func (rec *eventRecorder) pruneMoveStarts() {
	inProgress := map[uint64]bool{}
	for i := range rec.next.Moves {
		inProgress[rec.next.Moves[i].StartVersion] = true
	}
	rec.MoveStarts = slices.DeleteFunc(rec.MoveStarts, func(s moveStart) bool { return !inProgress[s.Version] })
}

func (l *eventLog) findMoveStart(move *partition.Move) (int, bool) {
	return slices.BinarySearchFunc(l.MoveStarts, move.StartVersion, func(s moveStart, version uint64) int {
		return cmp.Compare(s.Version, version)
	})
}

// beginMove records the start of a move, and remembers the time so that endMove can state the duration.
func (rec *eventRecorder) beginMove(move *partition.Move) {
	rec.gatherMove(move, moveBegun, move.Reason, noDuration)
	if i, known := rec.findMoveStart(move); !known {
		rec.MoveStarts = slices.Insert(rec.MoveStarts, i, moveStart{Version: move.StartVersion, Time: rec.Now})
	}
}

// endMove records the end of a move. If cancelReason is empty, the new map shows whether the move was completed.
func (rec *eventRecorder) endMove(move *partition.Move, cancelReason string) {
	took := time.Duration(0)
	if i, known := rec.findMoveStart(move); known {
		took = rec.since(rec.MoveStarts[i].Time)
	}

	c, placed := rec.next.Partition(move.Partition)
	switch {
	case cancelReason != "":
		rec.gatherMove(move, moveCancelled, cancelReason, took)
	case placed && reflectsMove(c, move):
		rec.gatherMove(move, moveCompleted, "" /* reason */, took)
	default:
		rec.gatherMove(move, moveCancelled, "one of its nodes was removed, or is active again", took)
	}
}

// reflectsMove reports whether a configuration is what the move set out to reach.
func reflectsMove(c *partition.Configuration, move *partition.Move) bool {
	hasArrived := move.To == "" || c.InSync(move.To)
	hasHandedOver := move.Primary == "" || c.Primary == move.Primary
	return hasArrived && hasHandedOver && !c.Contains(move.From)
}

// moveStep is what happened to a move. The code is a part of eventBatch.Code; the text is human-readable.
type moveStep struct{ code, text string }

var (
	moveBegun     = moveStep{code: "begin", text: "begun"}
	moveCompleted = moveStep{code: "complete", text: "completed"}
	moveCancelled = moveStep{code: "cancel", text: "cancelled"}
)

// moveWording returns the code of a move's batch, and the formats of its singular and plural wordings. In the formats,
// argument 1 is the source of the move, and argument 2 is the node of the batch.
func moveWording(move *partition.Move) (code, one, many string) {
	switch {
	case move.Primary != "":
		return "move-primary", "Move of the primary to %[2]s", "moves of primaries to %[2]s"
	case move.From == "":
		return "move-replica", "Move of a new replica to %[2]s", "moves of replicas to %[2]s"
	case move.To == "":
		return "remove-replica", "Removal of the replica on %[2]s", "removals of replicas on %[2]s"
	default:
		return "move-replica", "Move of a replica from %[1]s to %[2]s", "moves of replicas to %[2]s"
	}
}

// gatherMove adds a move to the batch of its target node or, for a removal, of its source.
func (rec *eventRecorder) gatherMove(move *partition.Move, step moveStep, reason string, took time.Duration) {
	node := cmp.Or(move.To, move.Primary, move.From)
	code, one, many := moveWording(move)
	e := rec.gather(code+"/"+step.code, node, move.Partition, took, func() (Event, string) {
		describe := func(format string) string {
			return withReason(rec.withOperator(fmt.Sprintf(format, move.From, node)+" "+step.text), reason)
		}
		return Event{Kind: "move", Nodes: []partition.NodeID{node}, Text: describe(one)}, describe(many)
	})

	if move.From != "" && len(e.Nodes) < maxEventNodes && !slices.Contains(e.Nodes, move.From) {
		e.Nodes = append(e.Nodes, move.From)
	}
}

func withReason(text, reason string) string {
	if reason == "" {
		return text
	}
	return text + ". Reason: " + reason
}
