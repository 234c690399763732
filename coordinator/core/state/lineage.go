package state

import (
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/partition"
)

// Within one lineage, a sequence number always refers to the same write. ETags and cursors rely on that, so a partition
// must change its lineage whenever it may reuse sequence numbers.

// NewLineage gives every partition a new lineage. In-sync and eligible replicas keep their data, and earlier
// ETags and cursors match nothing. An operator runs it after the whole cluster was restored from a backup,
// because the partitions then reuse their sequence numbers.
type NewLineage struct {
	Mask uint32 // a random number that is combined with each lineage by XOR
}

func (t *txn) newLineage(c NewLineage) error {
	switch {
	case t.old.Application != DataNodeApplication:
		return fmt.Errorf("%w: the cluster serves application %q, whose servers would copy all their data again",
			ErrInvalid, t.old.Application)
	case !t.old.Placed():
		return ErrNotPlaced
	}

	for _, p := range t.old.Partitions {
		if p.Primary == "" {
			return fmt.Errorf("%w: %v has no primary; see holdfast status, then retry the command", ErrStale, p.ID)
		}
		if c.Mask == 0 || c.Mask == p.Lineage { // the lineage would stay the same, or become zero
			return fmt.Errorf("%w: the random number does not fit; retry the command", ErrInvalid)
		}
	}

	for _, p := range t.old.Partitions {
		p.Epoch++
		p.Lineage ^= c.Mask
		t.setPartition(p)
	}
	t.bookkeeping.LineageMasks = append(slices.Clip(t.bookkeeping.LineageMasks), c.Mask)
	return nil
}

// continuesLineage reports whether a replica holds the data of the partition's lineage. Its node may have
// stopped before learning of a NewLineage, or of the unsafe recovery that chose the replica.
func (b *bookkeeping) continuesLineage(
	c *partition.Configuration, r partition.Replica, stored *partition.StoredReplica,
) bool {
	holds := func(lineage uint32) bool {
		return stored.Lineage == lineage || b.isOverrideSource(c.ID, lineage, r, stored.Epoch)
	}
	if holds(c.Lineage) {
		return true
	}

	// Walk back through the earlier lineages by undoing the masks, newest first.
	lineage := c.Lineage
	for _, mask := range slices.Backward(b.LineageMasks) {
		lineage ^= mask
		if holds(lineage) {
			return true
		}
	}
	return false
}

// isNewLineage reports whether a lineage is valid, and differs from the partition's current one.
func isNewLineage(cur *partition.Configuration, lineage uint32) bool {
	return lineage != 0 && lineage != cur.Lineage
}
