package state

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// The events of moves are derived from the difference between two maps, because many kinds of commands can end a move.
// Like those of partitions, they are collected in batches, whose codes must not change because snapshots store them.
// A start time is kept exactly as long as a move refers to it.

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
	took := noDuration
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
		return Event{Kind: partition.EventMove, Nodes: []partition.NodeID{node}, Text: describe(one)}, describe(many)
	})

	if move.From != "" && len(e.Nodes) < maxEventNodes && !slices.Contains(e.Nodes, move.From) {
		e.Nodes = append(e.Nodes, move.From)
	}
}
