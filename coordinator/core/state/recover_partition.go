package state

import (
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/partition"
)

// A recovery makes one replica the primary of a partition, and its only in-sync replica. It applies only in the epoch
// that its proposer saw, because the old primary may have returned since.
//
// A safe recovery promotes an eligible replica, so no acknowledged write is lost. An unsafe recovery may promote any
// replica. It begins a new lineage, because it reuses the sequence numbers of lost writes.

// recoverPartition promotes an eligible replica. That replica holds every acknowledged write, because none
// was acknowledged after it left the in-sync set (rule C5).
func (t *txn) recoverPartition(c RecoverPartition) error {
	cur, err := t.partitionInEpoch("recover", c.Partition, c.Epoch)
	if err != nil {
		return err
	}

	r, found := partition.FindReplica(cur.Eligible, c.Node)
	if !found {
		return fmt.Errorf("recover %v on node %q: %w; eligible are %v",
			c.Partition, c.Node, ErrNotEligible, partition.NodeIDs(cur.Eligible))
	}

	next := reconfigure(cur, []partition.Replica{r}, r.Node)
	t.applyOverride(cur, next, r, safeRecovery)
	return nil
}

// unsafeRecoverPartition promotes the replica that the operator chose. Because of the new
// lineage, all other replicas are copied again, and earlier ETags match nothing.
func (t *txn) unsafeRecoverPartition(c UnsafeRecoverPartition) error {
	cur, err := t.partitionInEpoch("unsafe recovery of", c.Partition, c.Epoch)
	if err != nil {
		return err
	}
	if !isNewLineage(cur, c.Lineage) {
		return fmt.Errorf("unsafe recovery of %v: %w: lineage %d is not new", c.Partition, ErrInvalid, c.Lineage)
	}

	all := union(cur.Replicas, cur.Learners)
	r, found := partition.FindReplica(all, c.Node)
	if !found {
		return fmt.Errorf("unsafe recovery of %v on node %q: %w", c.Partition, c.Node, ErrNoReplica)
	}

	next := partition.Configuration{
		ID:        cur.ID,
		Epoch:     cur.Epoch + 1,
		Lineage:   c.Lineage,
		Primary:   r.Node,
		MinInSync: cur.MinInSync,
		Replicas:  []partition.Replica{r},
		Learners:  exclude(all, []partition.Replica{r}),
	}
	t.applyOverride(cur, next, r, unsafeRecovery)
	t.restartRestore(c.Lineage)
	return nil
}

// recoveryKind tells whether a recovery may lose acknowledged writes.
type recoveryKind uint8

const (
	safeRecovery recoveryKind = iota
	unsafeRecovery
)

// applyOverride sets the configuration of a recovered partition, and records the recovery as an Override. An ephemeral
// cluster keeps no record, because its recoveries are automatic and the list would grow without limit.
func (t *txn) applyOverride(
	cur *partition.Configuration, next partition.Configuration, r partition.Replica, kind recoveryKind,
) {
	if !t.old.Settings.Ephemeral {
		t.bookkeeping.Overrides = append(slices.Clip(t.bookkeeping.Overrides), Override{
			Index:     t.index,
			Unsafe:    kind == unsafeRecovery,
			Partition: cur.ID,
			Replica:   r,
			Epoch:     next.Epoch,
			Lineage:   next.Lineage,
			Before:    *cur,
		})
	}

	t.bookkeeping.markAdopted(cur.ID)
	t.setPartition(next)
}
