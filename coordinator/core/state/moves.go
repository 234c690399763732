package state

import (
	"fmt"

	"github.com/holdfast-io/holdfast/partition"
)

// A move adds before it removes, so a partition does not lose a copy on the way. The outgoing replica goes only when
// the incoming one, if any, is in sync, and min-in-sync replicas remain. Neither the completion nor the cancellation of
// a move removes an eligible replica, which may be the last one with every write (rule C5).
//
// A partition has one move at a time, and an end names its start, so a late command cannot end the next move. No move
// begins from a plan that is older than the nodes or the settings, so none begins after an operator has paused moves.

// beginMoves starts moves, unless the nodes or the settings have changed since the
// moves were planned.
func (t *txn) beginMoves(c BeginMoves) Result {
	if c.Version < t.bookkeeping.PlanInputsVersion {
		return Result{Err: fmt.Errorf("start moves planned from version %d: %w: the nodes or the settings changed in version %d",
			c.Version, ErrStale, t.bookkeeping.PlanInputsVersion)}
	}
	results := make([]PartitionResult, len(c.Moves))
	for i := range c.Moves {
		results[i] = PartitionResult{Partition: c.Moves[i].Partition, Err: t.beginMove(c.Moves[i])}
	}
	return Result{Partitions: results}
}

func (t *txn) beginMove(move partition.Move) error {
	c, placed := t.partition(move.Partition)
	if !placed {
		return fmt.Errorf("%v: %w", move, ErrNotPlaced)
	}
	if _, moving := t.move(move.Partition); moving {
		return fmt.Errorf("%v: %w", move, ErrMoveInProgress)
	}
	if err := t.checkMove(c, &move); err != nil {
		return fmt.Errorf("%v: %w", move, err)
	}
	move.StartVersion = t.index
	t.setMove(move.Partition, &move)
	if move.To != "" {
		n, _ := t.old.Node(move.To)
		next := *c
		next.Epoch++
		next.Learners = union(next.Learners, []partition.Replica{{Node: n.ID, Store: n.Store}})
		t.setPartition(next)
	}
	return nil
}

// checkMove checks whether a move can start.
func (t *txn) checkMove(c *partition.Configuration, move *partition.Move) error {
	if move.Primary != "" {
		if move.From != "" || move.To != "" || move.Primary == c.Primary {
			return fmt.Errorf("%w: it must name another primary, and no other node", ErrInvalid)
		}
		if !c.InSync(move.Primary) {
			return fmt.Errorf("%w: %q is not in sync", ErrNotInSync, move.Primary)
		}
		return nil
	}
	if (move.From == "" && move.To == "") || move.From == move.To {
		return fmt.Errorf("%w: it moves nothing", ErrInvalid)
	}
	if move.From != "" && !c.InSync(move.From) && !c.IsLearner(move.From) {
		return fmt.Errorf("%w: %q", ErrNoReplica, move.From)
	}
	if move.To == "" {
		return nil
	}
	n, known := t.old.Node(move.To)
	switch {
	case !known:
		return fmt.Errorf("%w: %q", ErrUnknownNode, move.To)
	case n.Membership != partition.Active:
		return fmt.Errorf("%w: %q is %v", ErrNotActive, move.To, n.Membership)
	case c.Contains(move.To):
		return fmt.Errorf("%w: %q", ErrHasReplica, move.To)
	}
	return nil
}

// endMoves completes or cancels each move on its own.
func (t *txn) endMoves(list []MoveEnd) []PartitionResult {
	results := make([]PartitionResult, len(list))
	for i := range list {
		results[i] = PartitionResult{Partition: list[i].Partition, Err: t.endMove(&list[i])}
	}
	return results
}

func (t *txn) endMove(e *MoveEnd) error {
	c, placed := t.partition(e.Partition)
	if !placed {
		return fmt.Errorf("end the move of %v: %w", e.Partition, ErrNotPlaced)
	}
	move, moving := t.move(e.Partition)
	if !moving || move.StartVersion != e.StartVersion {
		return fmt.Errorf("end the move of %v that started in version %d: %w", e.Partition, e.StartVersion, ErrNoMove)
	}
	if e.Cancel {
		t.cancelMove(c, *move)
		return nil
	}
	if err := t.completeMove(c, *move); err != nil {
		return fmt.Errorf("%v: %w", move, err)
	}
	return nil
}

// cancelMove deletes a move and its incoming learner. The replica stays if it is in sync by
// now, or eligible, or the only one that is left.
func (t *txn) cancelMove(c *partition.Configuration, move partition.Move) {
	t.setMove(move.Partition, nil)
	learner, ok := partition.FindReplica(c.Learners, move.To)
	if !ok {
		return
	}
	if _, eligible := partition.FindReplica(c.Eligible, move.To); eligible || len(c.Replicas)+len(c.Learners) == 1 {
		return
	}
	next := *c
	if before, _ := t.old.Partition(c.ID); before.Epoch == c.Epoch { // a command raises an epoch only once
		next.Epoch++
	}
	next.Learners = exclude(c.Learners, []partition.Replica{learner})
	t.setPartition(next)
}

// completeMove removes the outgoing replica. The incoming one must be in sync, and the primary
// role transferred. So the in-sync set is as large as before the move, and at least
// min-in-sync.
func (t *txn) completeMove(c *partition.Configuration, move partition.Move) error {
	switch {
	case move.Primary != "" && c.Primary != move.Primary:
		return fmt.Errorf("%w: %q is primary", ErrMoveNotDone, c.Primary)
	case move.To != "" && !c.InSync(move.To):
		return fmt.Errorf("%w: %q is not in sync", ErrMoveNotDone, move.To)
	case move.From != "" && c.Primary == move.From:
		return fmt.Errorf("%w: %q is primary", ErrMoveNotDone, move.From)
	}
	outgoing, ok := partition.FindReplica(c.Replicas, move.From)
	if ok && len(c.Replicas)-1 < c.MinInSync {
		return fmt.Errorf("%w: %d replicas would remain in sync, min-in-sync is %d", ErrMoveNotDone, len(c.Replicas)-1, c.MinInSync)
	}
	if _, eligible := partition.FindReplica(c.Eligible, move.From); eligible {
		return fmt.Errorf("%w: %q is eligible", ErrMoveNotDone, move.From)
	}
	t.setMove(move.Partition, nil)
	if !ok {
		if outgoing, ok = partition.FindReplica(c.Learners, move.From); !ok {
			return nil
		}
	}
	removed := []partition.Replica{outgoing}
	next := *c
	if c.InSync(move.From) {
		next = reconfigure(c, exclude(c.Replicas, removed), c.Primary)
	} else {
		next.Epoch++
	}
	next.Learners = exclude(next.Learners, removed)
	t.setPartition(next)
	return nil
}

// completeMoveWith completes a move together with the change that removes its outgoing replica
// from the in-sync set. The replica does not become a learner first. That would take a second
// epoch right after the first one, and a primary that misses the first one must take over
// again (rule C6).
func (t *txn) completeMoveWith(cur, next *partition.Configuration) {
	move, moving := t.move(cur.ID)
	if !moving || move.From == "" || !cur.InSync(move.From) || next.InSync(move.From) || (move.To != "" && !next.InSync(move.To)) ||
		len(next.Replicas) < next.MinInSync {
		return
	}
	next.Learners = exclude(next.Learners, []partition.Replica{{Node: move.From}})
	t.setMove(cur.ID, nil)
}

func (t *txn) setRebalance(c SetRebalance) error {
	next := c.Change.ApplyTo(t.old.Rebalance)
	if err := next.Validate(); err != nil {
		return fmt.Errorf("change the rebalancing settings: %w: %w", ErrInvalid, err)
	}
	if next != t.old.Rebalance {
		t.rebalance = &next
	}
	return nil
}
