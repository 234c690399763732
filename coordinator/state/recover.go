package state

import (
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/partition"
)

// recoverPartition promotes an eligible replica. No write was acknowledged since that replica
// was removed from the in-sync set (rule C5), so it has all of them.
func (t *txn) recoverPartition(c RecoverPartition) error {
	cur, ok := t.partition(c.Partition)
	if !ok {
		return fmt.Errorf("recover %v: %w", c.Partition, ErrNotPlaced)
	}
	if c.Epoch != cur.Epoch {
		return fmt.Errorf("recover %v in epoch %d: %w: it is in epoch %d, with primary %q", c.Partition, c.Epoch, ErrStale, cur.Epoch, cur.Primary)
	}
	r, found := partition.FindReplica(cur.Eligible, c.Node)
	if !found {
		return fmt.Errorf("recover %v on node %q: %w; eligible are %v", c.Partition, c.Node, ErrNotEligible, partition.NodeIDs(cur.Eligible))
	}
	next := reconfigure(cur, []partition.Replica{r}, r.Node, t.old.Settings.MinInSync)
	t.applyOverride(cur, next, r, false)
	return nil
}

// unsafeRecoverPartition promotes the replica that the operator chose. Because of the new
// lineage, all other replicas are copied again, and earlier ETags match nothing.
func (t *txn) unsafeRecoverPartition(c UnsafeRecoverPartition) error {
	cur, ok := t.partition(c.Partition)
	if !ok {
		return fmt.Errorf("unsafe-recover %v: %w", c.Partition, ErrNotPlaced)
	}
	if c.Epoch != cur.Epoch {
		return fmt.Errorf("unsafe-recover %v in epoch %d: %w: it is in epoch %d, with primary %q", c.Partition, c.Epoch, ErrStale, cur.Epoch, cur.Primary)
	}
	if c.Lineage == 0 || c.Lineage == cur.Lineage {
		return fmt.Errorf("unsafe-recover %v: %w: lineage %d is not new", c.Partition, ErrInvalid, c.Lineage)
	}
	all := union(cur.Replicas, cur.Learners)
	r, found := partition.FindReplica(all, c.Node)
	if !found {
		return fmt.Errorf("unsafe-recover %v on node %q: %w", c.Partition, c.Node, ErrNoReplica)
	}
	next := partition.Configuration{
		ID: cur.ID, Epoch: cur.Epoch + 1, Lineage: c.Lineage, Primary: r.Node,
		Replicas: []partition.Replica{r}, Learners: exclude(all, []partition.Replica{r}),
	}
	t.applyOverride(cur, next, r, true)
	return nil
}

// applyOverride sets the partition's configuration, and records the override. In an ephemeral cluster
// no operator decided it, and the record would grow without limit.
func (t *txn) applyOverride(cur *partition.Configuration, next partition.Configuration, r partition.Replica, unsafe bool) {
	if !t.old.Settings.Ephemeral {
		t.bookkeeping.Overrides = append(slices.Clip(t.bookkeeping.Overrides), Override{
			Index: t.index, Unsafe: unsafe, Partition: cur.ID, Replica: r, Epoch: next.Epoch, Lineage: next.Lineage, Before: *cur,
		})
	}
	t.bookkeeping.markAdopted(cur.ID)
	t.setPartition(next)
}
