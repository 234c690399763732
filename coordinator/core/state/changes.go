package state

import (
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/partition"
)

// These rules ensure that a partition's primary holds every acknowledged write, and that there is only one
// configuration per epoch:
//
//   - A change applies only in the epoch that it names, and raises that epoch by one. Of two competing changes only
//     one takes effect, and a late change has no effect (rule C1).
//   - A new primary must have been in sync or eligible. Only the primary promotes a learner, naming its store and
//     incarnation, because only the primary knows what that process has on disk (rule K2).
//   - A copy that is marked as corrupt is never removed if it is the last one that is in sync or eligible (rule C9).
//
// An unsafe recovery is the exception: see recover_partition.go.

// changePartitions accepts or rejects each change on its own. A second change of the same
// partition is stale, because the first has raised the epoch.
func (t *txn) changePartitions(list []partition.Change) []PartitionResult {
	results := make([]PartitionResult, len(list))
	for i := range list {
		c := &list[i]
		results[i] = PartitionResult{Partition: c.Partition, Err: t.changePartition(c)}
	}
	return results
}

// failNode applies the changes, unless the failed incarnation is no longer the one in the map.
func (t *txn) failNode(c FailNode) Result {
	n, known := t.old.Node(c.Node)
	if !known || n.IncarnationNumber != c.IncarnationNumber {
		return Result{Err: fmt.Errorf("fail node %q, incarnation %d: %w", c.Node, c.IncarnationNumber, ErrStale)}
	}
	return Result{Partitions: t.changePartitions(c.Changes)}
}

// unchangedPartition returns a partition's configuration, if the partition is still in the epoch of a proposal.
func (t *txn) unchangedPartition(id partition.ID, epoch partition.Epoch) (*partition.Configuration, error) {
	cur, ok := t.partition(id)
	before, _ := t.old.Partition(id)
	switch {
	case !ok:
		return nil, fmt.Errorf("change %v: %w", id, ErrNotPlaced)
	case epoch != cur.Epoch, cur.Epoch != before.Epoch:
		// Either the proposal is outdated, or this command has already changed the partition.
		return nil, &StaleError{ProposedEpoch: epoch, Current: cur.Clone()}
	}
	return cur, nil
}

// changePartition is a compare-and-set of the partition's epoch.
func (t *txn) changePartition(c *partition.Change) error {
	cur, err := t.unchangedPartition(c.Partition, c.Epoch)
	if err != nil {
		return err
	}
	if err := t.checkChange(c, cur); err != nil {
		return fmt.Errorf("change %v in epoch %d: %w", c.Partition, c.Epoch, err)
	}

	next := reconfigure(cur, slices.Clone(c.Replicas), c.Primary)
	if len(next.Replicas) == 0 {
		next.Unavailable = cur.Replicas // readmitStore relies on this if the node starts once without its disk
	}
	if move, moving := t.move(cur.ID); moving && completesMove(cur, &next, move) {
		// Making the outgoing replica a learner first would take two epochs in quick succession, and a primary that
		// missed the first of them would have to take over again (rule C6).
		next.Learners = exclude(next.Learners, []partition.Replica{{Node: move.From}})
		t.deleteMove(cur.ID)
	}
	t.setPartition(next)

	// A node can propose a change only if it has adopted a configuration of the partition.
	if !isFromCoordinators(c) {
		t.bookkeeping.markAdopted(c.Partition)
	}
	return nil
}

// isFromCoordinators reports whether the coordinators proposed a change, rather than a node.
func isFromCoordinators(c *partition.Change) bool { return c.Proposer == "" }

// checkChange checks everything except the epoch.
func (t *txn) checkChange(c *partition.Change, cur *partition.Configuration) error {
	if promotesEligible(c, cur) || t.retiresSolePrimary(c, cur) {
		return nil
	}

	if !isFromCoordinators(c) && !cur.Contains(c.Proposer) {
		return fmt.Errorf("%w: node %q has no replica of the partition", ErrProposerNotAllowed, c.Proposer)
	}
	if len(c.Replicas) == 0 {
		return fmt.Errorf("%w: no replica would remain in sync", ErrInvalid)
	}

	for i, r := range c.Replicas {
		if i > 0 && c.Replicas[i-1].Node >= r.Node {
			return fmt.Errorf("%w: the replicas are not sorted by node, or name a node twice", ErrInvalid)
		}
		if err := t.checkReplica(c, cur, r); err != nil {
			return err
		}
	}

	if _, found := partition.FindReplica(c.Replicas, c.Primary); !found || !cur.InSync(c.Primary) {
		return fmt.Errorf("%w: %q must be in sync before and after the change", ErrNotInSync, c.Primary)
	}
	return nil
}

// promotesEligible reports whether the coordinators make an eligible replica the primary of a partition that has lost
// all in-sync replicas. Nothing commits below min-in-sync, so that replica lacks no write (rule C5).
func promotesEligible(c *partition.Change, cur *partition.Configuration) bool {
	r, eligible := partition.FindReplica(cur.Eligible, c.Primary)
	noneInSync := len(cur.Replicas) == 0
	promotesOnlyEligible := eligible && slices.Equal(c.Replicas, []partition.Replica{r})
	return isFromCoordinators(c) && noneInSync && promotesOnlyEligible
}

// retiresSolePrimary reports whether the coordinators remove the only in-sync replica because its node is shutting
// down and has stopped serving reads. That replica then joins the other eligible replicas (rule C5).
func (t *txn) retiresSolePrimary(c *partition.Change, cur *partition.Configuration) bool {
	leavesNone := isFromCoordinators(c) && c.Primary == "" && len(c.Replicas) == 0
	isSoleInSync := len(cur.Replicas) == 1 && len(cur.Eligible) > 0
	return leavesNone && isSoleInSync && t.old.ClusterVersion >= partition.ClusterVersion3
}

// checkReplica checks one replica of the proposed in-sync set, which must either be in sync already or be a learner
// that the primary proposes. From the moment of its proposal, the primary commits nothing without that learner
// (rule L7), so only such a learner is sure to hold every acknowledged write.
func (t *txn) checkReplica(c *partition.Change, cur *partition.Configuration, r partition.Replica) error {
	n, known := t.old.Node(r.Node)
	if !known || n.Store != r.Store {
		return fmt.Errorf("%w: node %q, store %v", ErrUnknownStore, r.Node, r.Store)
	}
	if cur.InSync(r.Node) {
		return nil
	}

	if !cur.IsLearner(r.Node) {
		return fmt.Errorf("%w: node %q is not a learner", ErrNotLearner, r.Node)
	}
	if c.Proposer != cur.Primary || isFromCoordinators(c) {
		return fmt.Errorf("%w: only the primary %q can add learner %q, not %q",
			ErrProposerNotAllowed, cur.Primary, r.Node, c.Proposer)
	}
	if !slices.Contains(c.Promoted, partition.Promoted{Node: r.Node, Incarnation: n.Incarnation()}) {
		return fmt.Errorf("%w: the primary has not brought incarnation %v of node %q up to date",
			ErrNotLearner, n.Incarnation(), r.Node)
	}
	return nil
}

// partitionInEpoch returns a partition's configuration if it is in the given epoch. Otherwise it returns an error
// that begins with the name of the operation.
func (t *txn) partitionInEpoch(
	operation string, id partition.ID, epoch partition.Epoch,
) (*partition.Configuration, error) {
	cur, ok := t.partition(id)
	if !ok {
		return nil, fmt.Errorf("%s %v: %w", operation, id, ErrNotPlaced)
	}
	if epoch != cur.Epoch {
		return nil, fmt.Errorf("%s %v in epoch %d: %w: it is in epoch %d, with primary %q",
			operation, id, epoch, ErrStale, cur.Epoch, cur.Primary)
	}
	return cur, nil
}

// applyLosses accepts or rejects each loss of a corrupt replica on its own.
func (t *txn) applyLosses(losses []Loss) []PartitionResult {
	results := make([]PartitionResult, len(losses))
	for i, l := range losses {
		results[i] = PartitionResult{Partition: l.Partition, Err: t.applyLoss(l)}
	}
	return results
}

// applyLoss removes one corrupt replica, unless no other replica is in sync or eligible.
func (t *txn) applyLoss(l Loss) error {
	cur, err := t.unchangedPartition(l.Partition, l.Epoch)
	if err != nil {
		return err
	}

	r, found := partition.FindReplica(union(cur.Replicas, cur.Learners), l.Node)
	if !found {
		return fmt.Errorf("lose %v on node %q: %w", l.Partition, l.Node, ErrNoReplica)
	}

	next := loseReplica(cur, r.Node, r.Store)
	if len(next.Complete()) == 0 {
		return fmt.Errorf("lose %v on node %q: %w: no other replica is in sync or eligible",
			l.Partition, l.Node, ErrInvalid)
	}
	if l.Primary != "" && !next.InSync(l.Primary) {
		return fmt.Errorf("lose %v on node %q: %w: %q cannot be primary", l.Partition, l.Node, ErrNotInSync, l.Primary)
	}

	next.Primary = l.Primary
	t.setPartition(next)
	return nil
}
