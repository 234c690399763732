package simulation

import (
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/simulation/internal/model"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// intactHash is the hashCorruption of a copy whose rolling hash is right.
const intactHash = 0

// diskCopy is a partition's copy on a disk: its file, and its entries in the WAL.
type diskCopy struct {
	exists  bool
	damaged bool // a start found the copy damaged, and continued without it
	lineage uint32
	adopted partition.Epoch
	// configuration belongs to the adopted epoch.
	configuration  *partition.Configuration
	file           *replicaState  // an immutable state
	log            []*entry.Entry // the log has no gaps, and may begin before the end of file
	matched        uint64         // this copy is known to equal the committed log up to here
	unreadable     bool           // a part of the file is damaged: see damageFile
	isForeign      bool           // the copy has adopted a configuration from a copy of the cluster
	mark           partition.Mark // the durable record that the copy is corrupt
	hashCorruption uint64         // XOR with this value changes the rolling hash, unless the value is intactHash
}

// append writes an entry to the copy's log. It replaces the entries from the same sequence on.
func (c *diskCopy) append(d *disk, e *entry.Entry) {
	first := c.file.applied.Sequence + 1
	if len(c.log) > 0 {
		first = c.log[0].Sequence
	}

	switch end := first + uint64(len(c.log)); {
	case e.Sequence > end && e.Sequence <= c.file.applied.Sequence+1: // the file covers the gap
		c.log = []*entry.Entry{e}
	case e.Sequence > end:
		d.w.fail(violation.Divergence, "the log of %s has a gap: sequence %d follows %d", c.file.id, e.Sequence, end-1)
	case e.Sequence < first: // the file already contains the entry
		c.log = nil
	default:
		kept := slices.Clip(c.log[:e.Sequence-first]) // clones of the disk share the array
		c.log = append(kept, e)
	}
	c.matched = min(c.matched, e.Sequence-1)
}

// setFile replaces the partition's file, and removes the log entries that the file covers, except
// the last keep ones.
func (c *diskCopy) setFile(file *replicaState, keep uint64) {
	c.file = file
	cut := 0
	for cut < len(c.log) && c.log[cut].Sequence+keep <= file.applied.Sequence {
		cut++
	}
	c.log = append([]*entry.Entry(nil), c.log[cut:]...)
}

// matchCommitted advances matched, the sequence up to which this copy equals the committed log, and returns it.
func (c *diskCopy) matchCommitted(t *groundTruth) uint64 {
	if !c.exists {
		return 0
	}

	flushed := c.file.applied
	isUnchecked := flushed.Sequence > c.matched && flushed.Sequence <= uint64(len(t.log))
	if isUnchecked && t.log[flushed.Sequence-1].Position == flushed {
		c.matched = flushed.Sequence
	}
	if len(c.log) == 0 {
		return c.matched
	}

	for first := c.log[0].Sequence; c.matched < uint64(len(t.log)); c.matched++ {
		next := c.matched + 1
		isInLog := next >= first && next-first < uint64(len(c.log))
		if !isInLog || !model.SameEntry(c.log[next-first], t.log[next-1]) {
			break
		}
	}
	return c.matched
}
