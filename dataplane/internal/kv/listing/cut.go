package listing

import (
	"cmp"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/history"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/keyrange"
	"github.com/holdfast-io/holdfast/partition"
)

// This file is the replica's part of a snapshot. The node that gathers the page sends a cut, and the replica tells it
// where its own state differs. Where the cut is exact, the replica undoes those differences in its scan instead.

// A Cut names a committed state of each partition.
type Cut struct {
	// Offsets is sorted by partition. It is empty for a single partition, whose state at the scan is the cut.
	Offsets []PartitionOffset
	// Exact contains the keys that are known to have had these states all at one moment. It may be nil.
	Exact *keyrange.Range
	// Committed lists the transactions that had locked such keys at that moment, and had committed. Their writes belong
	// to the cut, although their Finish follows it.
	Committed []entry.TransactionID
}

// newCut sorts the offsets in place.
func newCut(offsets []PartitionOffset) *Cut {
	slices.SortFunc(offsets, func(a, b PartitionOffset) int { return cmp.Compare(a.Partition, b.Partition) })
	return &Cut{Offsets: offsets}
}

// of returns the offset of a partition. Its lineage is 0, which no replica has, if the cut lacks the partition.
func (c *Cut) of(id partition.ID) PartitionOffset {
	if int(id) < len(c.Offsets) && c.Offsets[id].Partition == id {
		return c.Offsets[id]
	}
	byPartition := func(o PartitionOffset, id partition.ID) int { return cmp.Compare(o.Partition, id) }
	if i, ok := slices.BinarySearchFunc(c.Offsets, id, byPartition); ok {
		return c.Offsets[i]
	}
	return PartitionOffset{Partition: id}
}

// Only returns the part of the cut that a node needs for some partitions. The cut may be nil.
func (c *Cut) Only(partitions []partition.ID) *Cut {
	if c == nil || len(c.Offsets) == 0 {
		return c
	}

	part := *c
	part.Offsets = make([]PartitionOffset, 0, len(partitions))
	for _, id := range slices.Sorted(slices.Values(partitions)) {
		part.Offsets = append(part.Offsets, c.of(id))
	}
	return &part
}

// advance moves an exact cut to the offsets of a page, at which the keys from that page on are still the same. Each
// later page would otherwise search all writes since the first one, and lose the snapshot once they are out of memory.
func (c *Cut) advance(page *Page) {
	later := newCut(page.Offsets)
	for i := range c.Offsets {
		at := &c.Offsets[i]
		at.Sequence = max(at.Sequence, later.of(at.Partition).Sequence)
	}
}

func (c *Cut) isExactFor(key []byte) bool { return c.Exact != nil && c.Exact.Contains(key) }

func (c *Cut) hasCommitted(e *entry.Entry) bool { return slices.Contains(c.Committed, e.Step().ID) }

// Changes names the first keys, in the query's order, whose state at some moment after a cut may differ from the cut.
// The keys before both are unchanged. A field is nil if there is no such key.
type Changes struct {
	Written []byte // the first key that was written after the cut
	Locked  []byte // the first key that a lock may change, whose transaction may already have committed
}

// Add adds the changes of other partitions.
func (c *Changes) Add(q *Query, other Changes) {
	c.Written = q.first(c.Written, other.Written)
	c.Locked = q.first(c.Locked, other.Locked)
}

// first returns the earlier one of two keys, either of which may be nil.
func (q *Query) first(a, b []byte) []byte {
	if a == nil || (b != nil && q.compare(b, a) < 0) {
		return b
	}
	return a
}

// precedes reports whether a key, which may be nil, comes before the end of a range in the query's order.
func (q *Query) precedes(key []byte, r keyrange.Range) bool {
	if key == nil {
		return false
	}
	if q.Reverse {
		return q.compare(key, r.Start) <= 0
	}
	return r.End == nil || q.compare(key, r.End) < 0
}

// A Comparison compares the replicas of one node with the cut of a query.
type Comparison struct {
	Changes Changes // the result for the replicas so far

	query *Query
	keys  keyrange.Range // the query's range
}

// NewComparison returns a comparison for a query, which need not have a cut.
func NewComparison(q *Query) Comparison { return Comparison{query: q, keys: q.Range()} }

// Offset returns the offset of a replica's state.
func (c *Comparison) Offset(id partition.ID, lineage uint32, r *history.Recent) PartitionOffset {
	at := PartitionOffset{Partition: id, Lineage: lineage, Sequence: r.Applied}
	if c.query.OmitsExpired {
		at.ExpiredUpTo = r.ExpiredUpTo()
	}
	return at
}

// Add compares a replica's state with the cut, and returns the offset whose expired values the page omits. It calls undo
// for each write that an exact cut excludes, beginning with the newest, and with the earlier write that takes its place.
// It then also sets the current offset back to the cut, because the page does not reflect the later entries.
//
// ok is false if the replica has not reached the cut. undo has not been called then.
func (c *Comparison) Add(
	current *PartitionOffset, r *history.Recent, undo func(write, replaced *entry.Entry),
) (shown PartitionOffset, ok bool) {
	cut := c.query.At
	if cut == nil {
		return *current, true
	}

	shown = *current
	if len(cut.Offsets) > 0 {
		shown = cut.of(current.Partition)
	}
	if shown.Lineage != current.Lineage { // a recovery has replaced the partition's history
		c.noteUnknownWrites()
		return *current, true
	}
	if shown.Sequence > r.Applied || !c.addLocks(r.Locks) {
		return shown, false
	}
	if shown.Sequence == r.Applied {
		return shown, true
	}

	if !r.Reaches(shown.Sequence, c.covers) {
		c.noteUnknownWrites()
		return shown, true
	}
	r.WritesAfter(shown.Sequence, func(e, write, replaced *entry.Entry) {
		switch {
		case !c.covers(write.Key):
		case !cut.isExactFor(write.Key):
			if c.isVisible(write) {
				c.Changes.Written = c.query.first(c.Changes.Written, write.Key) // S1
			}
		case e.Kind == entry.Finish && cut.hasCommitted(e): // its transaction took effect before the cut (S3)
		default:
			undo(write, replaced)
			*current = shown
		}
	})
	return shown, true
}

// HasLostCut reports whether a flush has taken a write that the replica would have to undo for an exact cut.
func (c *Comparison) HasLostCut(id partition.ID, r *history.Recent) bool {
	cut := c.query.At
	return cut != nil && cut.Exact != nil && len(cut.Offsets) > 0 && !r.Reaches(cut.of(id).Sequence, c.covers)
}

// addLocks notes the keys that locks may change (S2). It returns false if a write of the cut still waits for its Finish,
// which gives the value its ETag (S3).
func (c *Comparison) addLocks(locks []*entry.Entry) (hasAllWrites bool) {
	cut := c.query.At
	for _, lock := range locks {
		for write := range lock.Lock().PendingWrites {
			switch {
			case !c.covers(write.Key):
			case !cut.isExactFor(write.Key):
				if c.isVisible(write) {
					c.Changes.Locked = c.query.first(c.Changes.Locked, write.Key)
				}
			case cut.hasCommitted(lock):
				return false
			}
		}
	}
	return true
}

// noteUnknownWrites records that any key may have changed.
func (c *Comparison) noteUnknownWrites() {
	c.Changes.Written = []byte{}
	if c.query.Reverse {
		c.Changes.Written = beyondKeys
	}
}

// covers reports whether the query selects a key.
func (c *Comparison) covers(key []byte) bool {
	return c.keys.Contains(key) && (!c.query.skipsReserved() || !reserved.Contains(key))
}

// isVisible reports whether a write of a selected key changes the result. Where that shows only names or their
// number, a new value for an existing key does not.
func (c *Comparison) isVisible(write *entry.Entry) bool {
	q := c.query
	showsOnlyName := q.Count || q.NamesOnly || q.commonPrefixOf(write.Key) != nil
	if write.Kind == entry.Put {
		return !write.Existed || !showsOnlyName
	}
	return write.Existed
}
