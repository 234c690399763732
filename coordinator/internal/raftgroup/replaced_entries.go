package raftgroup

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"
	"unsafe"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
)

// A flipped bit in one of bbolt's page IDs can lead to a free page with entries that a new leader has replaced, whose
// checksums are valid. A starting coordinator therefore checks that no entry is in a free page. A running one remembers
// the term of each entry, because index and term identify an entry in Raft.

var errReplaced = errors.New("got an entry that was replaced or deleted")

// entriesBucket is where raftboltdb stores the entries, by their big-endian index.
const entriesBucket = "logs"

// verifyNoEntryIsFreed fails if the search for an entry of a verified raft.db ends in a free page. The entries
// before the snapshot count too, because a leader sends them to its followers.
//
// bbolt's own Tx.Check would notice that, but runs on a goroutine on which a damaged page crashes the process.
func verifyNoEntryIsFreed(path string) error {
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{Timeout: time.Second, ReadOnly: true, PreLoadFreelist: true})
	if err != nil {
		return err
	}
	defer func() { _ = db.Close() }() // nothing was written

	return db.View(func(tx *bbolt.Tx) error {
		entries := tx.Bucket([]byte(entriesBucket))
		if entries.Root() == 0 {
			return nil // a small bucket has no pages of its own
		}

		first, _ := entries.Cursor().First()
		last, _ := entries.Cursor().Last()
		file := db.Info()
		for index := binary.BigEndian.Uint64(first); index <= binary.BigEndian.Uint64(last); index++ {
			stored := entries.Get(binary.BigEndian.AppendUint64(nil, index))
			if len(stored) == 0 {
				continue
			}

			// A value points into the memory map of the file, so its address reveals its page.
			id := int(uintptr(unsafe.Pointer(&stored[0]))-file.Data) / file.PageSize
			page, err := tx.Page(id)
			if err != nil {
				return err
			}
			if page == nil || page.Type == "free" {
				return fmt.Errorf("entry %d is in page %d, which is not in use", index, id)
			}
		}
		return nil
	})
}

// entryTerms records the term of each entry in the log. It is safe for concurrent use.
type entryTerms struct {
	mu      sync.Mutex
	byIndex map[uint64]uint64
}

func (t *entryTerms) add(logs ...*raft.Log) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byIndex == nil {
		t.byIndex = map[uint64]uint64{}
	}
	for _, l := range logs {
		t.byIndex[l.Index] = l.Term
	}
}

func (t *entryTerms) delete(from, to uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.byIndex, func(index, _ uint64) bool { return from <= index && index <= to })
}

func (t *entryTerms) contains(l *raft.Log) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	term, exists := t.byIndex[l.Index]
	return exists && term == l.Term
}

func (t *entryTerms) indexes() []uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Collect(maps.Keys(t.byIndex))
}

// checkNotReplaced reads entries before a write that may copy their pages. A copy is in use, so no later start could
// notice that it came from a free page. Other damage stays detectable, and is left to the read that needs the entry.
// The caller holds writing.
func (s *checkedLog) checkNotReplaced(indexes ...uint64) error {
	for _, index := range indexes {
		if err := s.readCurrent(index, new(raft.Log)); errors.Is(err, errReplaced) {
			return errDamaged(raftFile, fmt.Errorf("entry %d: %w", index, err))
		}
	}
	return nil
}

// readCurrent reads an entry, and fails if it is not the one that was last stored at its index.
func (s *checkedLog) readCurrent(index uint64, log *raft.Log) error {
	var l raft.Log
	if err := s.read(index, &l); err != nil {
		return err
	}
	if !s.terms.contains(&l) {
		return errReplaced
	}
	*log = l
	return nil
}
