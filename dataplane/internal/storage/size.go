package storage

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/partition"
)

// sizeChange describes how a memtable changes the size of the data below it. Because an entry records whether its key
// existed, the number of keys is exact without reading the file. The size of the old value is unknown, however, so the
// bytes are an estimate until the flush. It assumes that an overwrite keeps the size, and that a deleted value was of
// average size.
type sizeChange struct {
	added   partitionfile.DataStats
	deleted int64 // the memtable deletes this many keys of the data below it
}

// record counts an entry. old is the memtable's previous entry of the key, or nil.
func (c *sizeChange) record(old, e *entry.Entry) {
	switch {
	case old != nil:
		c.add(old, -1)
		c.add(e, 1)
	case !e.Existed:
		c.add(e, 1)
	case e.Kind == entry.Delete:
		c.deleted++
	default: // the entry overwrites a value below the memtable, and is assumed to keep its size
	}
}

// add counts the value of an entry with sign 1, or removes it from the count with sign -1.
func (c *sizeChange) add(e *entry.Entry, sign int64) {
	if e.Kind == entry.Put {
		c.added.Keys += sign
		c.added.Bytes += sign * int64(len(e.Key)+len(e.Value))
	}
}

// appliedTo returns the size of the memtable and the data below it together.
func (c *sizeChange) appliedTo(below partitionfile.DataStats) partitionfile.DataStats {
	keys := below.Keys + c.added.Keys - c.deleted
	if keys <= 0 {
		return partitionfile.DataStats{}
	}
	deletedBytes := int64(float64(below.Bytes) * float64(c.deleted) / float64(max(1, below.Keys)))
	bytes := max(keys, below.Bytes+c.added.Bytes-deletedBytes) // each key takes at least one byte
	return partitionfile.DataStats{Keys: keys, Bytes: bytes}
}

// Size returns the number of keys, and the approximate bytes of keys and values. An expired value counts until its
// deletion is applied. Size does not read the file.
func (p *Partition) Size() partitionfile.DataStats {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.sizeLocked()
}

func (p *Partition) sizeLocked() partitionfile.DataStats {
	belowMutable := p.immutable.change.appliedTo(p.fileStats)
	return p.mutable.change.appliedTo(belowMutable)
}

// Sizes calls yield with the Size of each replica, in the order of the partitions.
func (e *Engine) Sizes(yield func(partition.ID, partitionfile.DataStats) bool) {
	for _, id := range e.partitionIDs() {
		_, p, err := e.lookup(id)
		if err != nil {
			continue // the replica is gone
		}
		if !yield(id, p.Size()) {
			return
		}
	}
}

// dataStats returns the sum of the Sizes.
func (e *Engine) dataStats() (all partitionfile.DataStats) {
	for _, size := range e.Sizes {
		all.Keys += size.Keys
		all.Bytes += size.Bytes
	}
	return all
}
