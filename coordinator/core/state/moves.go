package state

import (
	"fmt"

	"github.com/holdfast-io/holdfast/partition"
)

// A move takes a replica from the node From (the outgoing replica) to the node To (the incoming one). One of the two is
// empty if the move only adds or only removes a replica. A move that names Primary instead hands over the primary role.
//
// A move adds before it removes, so that a partition never loses a copy on the way. The outgoing replica is removed
// only when the incoming one, if any, is in sync and min-in-sync replicas remain. Neither completing nor cancelling a
// move removes an eligible replica, which may be the last one that holds every write (rule C5).
//
// A partition is in at most one move at a time. The end of a move names its start, so that a late command cannot end
// the next move. A plan is rejected if the nodes or the settings have changed since it was made, which ensures that no
// move begins after an operator pauses rebalancing.

// beginMoves starts moves, unless the nodes or the settings have changed since the
// moves were planned.
func (t *txn) beginMoves(c BeginMoves) Result {
	if c.Version < t.bookkeeping.PlanInputsVersion {
		err := fmt.Errorf("start moves planned from version %d: %w: the nodes or the settings changed in version %d",
			c.Version, ErrStale, t.bookkeeping.PlanInputsVersion)
		return Result{Err: err}
	}

	results := make([]PartitionResult, len(c.Moves))
	for i := range c.Moves {
		results[i] = PartitionResult{Partition: c.Moves[i].Partition, Err: t.beginMove(c.Moves[i])}
	}
	return Result{Partitions: results}
}

// beginMove adds a move to the map, and makes its incoming replica a learner.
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
	t.setMove(move)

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
		return checkHandover(c, move)
	}

	if move.From == move.To { // this includes a move that names no node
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

// checkHandover is checkMove for a move of the primary role.
func checkHandover(c *partition.Configuration, move *partition.Move) error {
	if move.From != "" || move.To != "" || move.Primary == c.Primary {
		return fmt.Errorf("%w: it must name another primary, and no other node", ErrInvalid)
	}
	if !c.InSync(move.Primary) {
		return fmt.Errorf("%w: %q is not in sync", ErrNotInSync, move.Primary)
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

// cancelMove deletes a move and its incoming learner. The incoming replica stays if it is already
// in sync, is eligible, or is the only one left.
func (t *txn) cancelMove(c *partition.Configuration, move partition.Move) {
	t.deleteMove(move.Partition)

	learner, ok := partition.FindReplica(c.Learners, move.To)
	if !ok {
		return
	}
	isOnlyReplica := len(c.Replicas)+len(c.Learners) == 1
	if c.IsEligible(move.To) || isOnlyReplica {
		return
	}

	next := *c
	if before, _ := t.old.Partition(c.ID); before.Epoch == c.Epoch { // a command raises an epoch only once
		next.Epoch++
	}
	next.Learners = exclude(c.Learners, []partition.Replica{learner})
	t.setPartition(next)
}

// checkMoveDone checks whether a move can be completed. The incoming replica must be in sync and the primary role must
// have been transferred, so the in-sync set ends up as large as before the move, and no smaller than min-in-sync.
func checkMoveDone(c *partition.Configuration, move *partition.Move) error {
	switch {
	case move.Primary != "" && c.Primary != move.Primary:
		return fmt.Errorf("%w: %q is primary", ErrMoveNotDone, c.Primary)
	case move.To != "" && !c.InSync(move.To):
		return fmt.Errorf("%w: %q is not in sync", ErrMoveNotDone, move.To)
	case move.From != "" && c.Primary == move.From:
		return fmt.Errorf("%w: %q is primary", ErrMoveNotDone, move.From)
	case c.InSync(move.From) && len(c.Replicas)-1 < c.MinInSync:
		return fmt.Errorf("%w: %d replicas would remain in sync, min-in-sync is %d",
			ErrMoveNotDone, len(c.Replicas)-1, c.MinInSync)
	case c.IsEligible(move.From):
		return fmt.Errorf("%w: %q is eligible", ErrMoveNotDone, move.From)
	}
	return nil
}

// completeMove deletes a move that is done, and removes its outgoing replica.
func (t *txn) completeMove(c *partition.Configuration, move partition.Move) error {
	if err := checkMoveDone(c, &move); err != nil {
		return err
	}

	t.deleteMove(move.Partition)
	isInSync := c.InSync(move.From)
	if !isInSync && !c.IsLearner(move.From) {
		return nil // there is no outgoing replica to remove
	}

	removed := []partition.Replica{{Node: move.From}}
	next := *c
	if isInSync {
		next = reconfigure(c, exclude(c.Replicas, removed), c.Primary)
	} else {
		next.Epoch++
	}
	next.Learners = exclude(next.Learners, removed)
	t.setPartition(next)
	return nil
}

// completesMove reports whether the change from cur to next removes a move's outgoing replica from the in-sync set,
// and leaves nothing else for the move to do.
func completesMove(cur, next *partition.Configuration, move *partition.Move) bool {
	removesOutgoing := move.From != "" && cur.InSync(move.From) && !next.InSync(move.From)
	isIncomingReady := move.To == "" || next.InSync(move.To)
	return removesOutgoing && isIncomingReady && len(next.Replicas) >= next.MinInSync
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
