package watch

import (
	"time"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/dataplane/history"
	"github.com/holdfast-io/holdfast/partition"
)

// MaxBatchBytes is roughly the size of the largest Batch. A larger entry comes alone.
const MaxBatchBytes = 1 << 20

// Batch is what one replica knows of a followed partition. All its entries are committed.
type Batch struct {
	Partition partition.ID
	Lineage   uint32
	Last      uint64         // the last entry that the replica has applied
	Entries   []*entry.Entry // after the offset that was asked for
	IsMissing bool           // the replica no longer has the entries after that offset
	IsServing bool           // the replica may answer reads now, so Last is not old
}

// Poll asks a node for what its replicas know of followed partitions.
type Poll struct {
	Partitions []Followed
	// Wait is how long the node waits until it knows something new.
	Wait time.Duration
}

// PollResult answers a Poll. Partitions in neither list have serving replicas without news.
type PollResult struct {
	Batches []Batch
	Others  []partition.ID // the answer says nothing about them
}

// IsNews reports whether a replica knows more than its followers.
func (b *Batch) IsNews(f *Followed) bool {
	return !f.IsKnown || f.At.Lineage != b.Lineage || b.Last > f.At.Sequence
}

// ReadBatch returns what a replica's history has after an offset.
func ReadBatch(id partition.ID, lineage uint32, h *history.History, after Offset) Batch {
	b := Batch{Partition: id, Lineage: lineage, Last: h.Last()}
	if after.Lineage != lineage || after.Sequence >= b.Last {
		return b
	}
	entries, ok := h.After(after.Sequence, MaxBatchBytes)
	b.Entries, b.IsMissing = entries, !ok
	return b
}

// Take gives the hub what a replica knows. The replica must have the partition's present lineage. It returns
// true if the replica is ahead, but lacks the next entries: then the driver asks another one, and calls
// Restart if all of them lack them.
func (h *Hub) Take(f Followed, b *Batch) (isMissing bool) {
	switch {
	case !f.IsKnown || f.At.Lineage != b.Lineage:
		h.Begin(b.Partition, Offset{b.Lineage, b.Last})
	case b.IsMissing:
		return true
	default:
		h.Advance(b.Partition, b.Lineage, b.Entries)
	}
	return false
}
