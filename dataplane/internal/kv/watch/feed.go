package watch

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/history"
	"github.com/holdfast-io/holdfast/partition"
)

// MaxBatchBytes is roughly the size of the largest Batch. A larger entry gets its own batch.
const MaxBatchBytes = 1 << 20

// Batch is what one replica knows of a followed partition. All its entries are committed.
type Batch struct {
	Partition partition.ID
	Lineage   uint32
	Last      uint64         // the last entry that the replica has applied
	Entries   []*entry.Entry // the entries after the requested offset
	IsMissing bool           // the replica no longer has the entries after that offset
	IsServing bool           // the replica may serve reads now, so Last is not old
}

// Poll asks a node for what its replicas know of followed partitions.
type Poll struct {
	Partitions []Followed
	// Wait is how long the node may wait for a change.
	Wait time.Duration
}

// PollResult is the reply to a Poll. Partitions in neither list have serving replicas without changes.
type PollResult struct {
	Batches []Batch
	Others  []partition.ID // the reply says nothing about these partitions
}

// EntryBytes returns the size of all entries.
func (r *PollResult) EntryBytes() (size int) {
	for i := range r.Batches {
		for _, e := range r.Batches[i].Entries {
			size += e.Size()
		}
	}
	return size
}

// IsAheadOf reports whether a replica knows more than its followers.
func (b *Batch) IsAheadOf(f *Followed) bool {
	return !f.IsKnown || f.At.Lineage != b.Lineage || b.Last > f.At.Sequence
}

// ReadBatch returns what a replica's history has after an offset.
func ReadBatch(id partition.ID, lineage uint32, h *history.History, after Offset) Batch {
	b := Batch{Partition: id, Lineage: lineage, Last: h.Last()}
	if after.Lineage != lineage || after.Sequence >= b.Last {
		return b
	}
	entries, ok := h.After(after.Sequence, MaxBatchBytes)
	b.Entries = entries
	b.IsMissing = !ok
	return b
}

// Take gives the hub what a replica knows. The replica must have the partition's current lineage. It returns
// true if the replica is ahead, but lacks the next entries: then the driver asks another replica, and
// calls Restart if all replicas lack the entries.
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

// Sources chooses the replicas from which a node follows partitions. One goroutine uses it.
type Sources struct {
	// Connected reports whether another node can be asked; nil: all can.
	Connected func(partition.NodeID) bool

	misses map[partition.ID]int // replicas in a row that lacked the next entries
}

// NewSources returns sources without a choice yet.
func NewSources() *Sources { return &Sources{misses: map[partition.ID]int{}} }

// Choose returns the node to ask for a partition's next entries: this node if its replica serves, else
// the primary. After each miss Choose returns the next in-sync replica. ok is false if no replica can
// be asked.
func (s *Sources) Choose(c *partition.Configuration, self partition.NodeID, selfServes bool) (node partition.NodeID, ok bool) {
	nodes := s.candidates(c, self, selfServes)
	if len(nodes) == 0 {
		return "", false
	}
	return nodes[s.misses[c.ID]%len(nodes)], true
}

func (s *Sources) candidates(c *partition.Configuration, self partition.NodeID, selfServes bool) (nodes []partition.NodeID) {
	if selfServes {
		nodes = append(nodes, self)
	}
	add := func(node partition.NodeID) {
		if node != "" && node != self && !slices.Contains(nodes, node) && (s.Connected == nil || s.Connected(node)) {
			nodes = append(nodes, node)
		}
	}
	add(c.Primary)
	for _, r := range c.Replicas {
		add(r.Node)
	}
	return nodes
}

// Take gives the hub what a chosen replica knows. If no replica has the next entries any more, the watches
// of the partition begin again.
func (s *Sources) Take(h *Hub, f Followed, b *Batch, c *partition.Configuration, self partition.NodeID, selfServes bool) {
	if b.Lineage != c.Lineage {
		return // the replica does not know of an unsafe recovery yet, or the map does not
	}
	if !h.Take(f, b) {
		delete(s.misses, f.Partition)
		return
	}
	s.misses[f.Partition]++
	if s.misses[f.Partition] >= len(s.candidates(c, self, selfServes)) {
		delete(s.misses, f.Partition)
		h.Restart(f.Partition)
	}
}
