package state

import (
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/partition"
)

// NewLineage gives every partition a new lineage. In-sync and eligible replicas keep their data, and earlier
// ETags and cursors match nothing. An operator runs it after the whole cluster was restored from a backup,
// because the partitions use their sequences again.
type NewLineage struct {
	Mask uint32 // random; each lineage is combined with it by XOR
}

func (t *txn) newLineage(c NewLineage) error {
	switch {
	case t.old.Application != DataNodeApplication:
		return fmt.Errorf("%w: the cluster serves application %q, whose programs would copy all their data again", ErrInvalid, t.old.Application)
	case !t.old.Placed():
		return ErrNotPlaced
	}
	for _, p := range t.old.Partitions {
		if p.Primary == "" {
			return fmt.Errorf("%w: %v has no primary; see holdfast status, then repeat the command", ErrStale, p.ID)
		}
		if c.Mask == 0 || c.Mask == p.Lineage {
			return fmt.Errorf("%w: the random number does not fit; repeat the command", ErrInvalid)
		}
	}
	for _, p := range t.old.Partitions {
		p.Epoch, p.Lineage = p.Epoch+1, p.Lineage^c.Mask
		t.setPartition(p)
	}
	t.bookkeeping.LineageMasks = append(slices.Clip(t.bookkeeping.LineageMasks), c.Mask)
	return nil
}

// continuesLineage reports whether a replica has the data of the partition's lineage. Its node may have
// stopped before it learned of a NewLineage, or of the unsafe recovery that chose it.
func (m *bookkeeping) continuesLineage(c *partition.Configuration, r partition.Replica, stored *partition.StoredReplica) bool {
	lineage := c.Lineage
	for i := len(m.LineageMasks); ; i-- {
		if stored.Lineage == lineage || m.isOverrideSource(c.ID, lineage, r, stored.Epoch) {
			return true
		}
		if i == 0 {
			return false
		}
		lineage ^= m.LineageMasks[i-1]
	}
}
