package partitionfile

import (
	"bytes"
	"fmt"
	"maps"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// The bucket "twophase" stores the state of unfinished transactions across partitions, as of the file's position (rule
// X2). A lock is a Prepare entry, which reserves keys, and a commit record is a Decide entry, which proves a commit.
// The engine reads the bucket once, and keeps all of it in memory. An item:
//
//	key:   the transaction's ID, as TransactionID.Walk encodes it
//	value: the entry as kept in entry.Unfinished, encoded with its checksum

func twoPhaseKey(id entry.TransactionID) []byte {
	var w codec.Walker
	id.Walk(&w)
	return w.Out
}

// decodeTwoPhaseItem returns a lock or a commit record that shares memory with stored.
func decodeTwoPhaseItem(key, stored []byte) (*entry.Entry, error) {
	e, rest, err := entry.DecodeEntry(stored)
	if err != nil {
		return nil, fmt.Errorf("lock or commit record: %w: %w", disk.ErrCorrupt, err)
	}
	isUnfinished := e.Kind == entry.Prepare || e.Kind == entry.Decide
	if !isUnfinished || len(rest) > 0 || !bytes.Equal(key, twoPhaseKey(e.Step().ID)) {
		return nil, fmt.Errorf("%w: the item is not the lock or commit record of transaction %x", disk.ErrCorrupt, key)
	}
	return &e, nil
}

// putTwoPhase applies entries to the bucket. A transaction that both begins and ends within them writes nothing.
func putTwoPhase(w *bucketWriter, entries []*entry.Entry) error {
	if !slices.ContainsFunc(entries, func(e *entry.Entry) bool { return e.Step() != nil }) {
		return nil
	}

	before, err := readTwoPhase(w.tx, &w.sums)
	if err != nil {
		return err
	}
	for _, e := range before { // each item has been cloned, and the commit may copy its leaf
		w.footprint.bytes += itemMemory(e.Size())
	}

	after := maps.Clone(before)
	for _, e := range entries {
		after.Apply(e)
	}
	return putTwoPhaseChanges(w, before, after)
}

// putTwoPhaseChanges changes the content of the bucket from before to after.
func putTwoPhaseChanges(w *bucketWriter, before, after entry.Unfinished) error {
	for _, e := range before.Entries() {
		if id := e.Step().ID; after[id] != e {
			// The old value is encoded again instead of being looked up. If damage hides the item from the delete, the
			// item stays in the bucket, and the next check of the bucket's sum fails.
			if err := w.delete(twoPhaseKind, twoPhaseKey(id), e.AppendTo(nil)); err != nil {
				return err
			}
		}
	}
	for _, e := range after.Entries() {
		if id := e.Step().ID; before[id] != e {
			if err := w.put(twoPhaseKind, twoPhaseKey(id), nil /* old */, e.AppendTo(nil)); err != nil {
				return err
			}
		}
	}
	return nil
}

// twoPhaseReader collects the items of the bucket.
type twoPhaseReader struct {
	unfinished entry.Unfinished
	sum        uint64
}

func (r *twoPhaseReader) add(key, stored []byte) error {
	e, err := decodeTwoPhaseItem(key, stored)
	if err != nil {
		return err
	}
	r.unfinished.Apply(e.Clone())
	r.sum += itemSum(twoPhaseKind, key, stored)
	return nil
}

// readTwoPhase returns the bucket's content, and verifies it against the bucket's sum.
func readTwoPhase(tx *mappedTx, sums *bucketSums) (entry.Unfinished, error) {
	var r twoPhaseReader
	if c := tx.cursor(twoPhaseBucket); c != nil { // if damage has removed the bucket, the sum does not match
		if err := c.ForEach(r.add); err != nil {
			return nil, err
		}
	}
	return r.unfinished, sums.verify(twoPhaseKind, r.sum)
}

// Transactions reads all locks and commit records, and verifies that none is missing.
func (f *File) Transactions() (u entry.Unfinished, err error) {
	err = f.view(ForMaintenance, func(tx *mappedTx) (err error) {
		u, err = readTwoPhase(tx, &f.meta.Load().sums)
		return err
	})
	return u, err
}
