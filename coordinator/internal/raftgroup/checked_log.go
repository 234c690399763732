package raftgroup

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/datadir"
)

// checkedLog stores Raft's log, term and vote in raft.db. It adds checksums, and records each write in the progress
// file, which reveals a raft.db that was rolled back to an earlier state.
type checkedLog struct {
	*raftboltdb.BoltStore // set by open, which must be called first
	progress              *progressTracker
	terms                 entryTerms // filled by verify, and changed only by the holder of writing

	// writing is held across a write and its progress update. It also guards the fields below once Raft runs. Before
	// that, a single goroutine creates or verifies the file, and needs no lock.
	writing  sync.Mutex
	vote     voteRecord
	voteTerm []byte // the term of a vote that Set has not written yet, or nil
}

// voteRecord contains all values of raft.StableStore. They are stored under one key that always exists, so that a
// damaged key cannot be mistaken for a vote that was never cast.
type voteRecord struct {
	Revision uint64            `json:"revision"` // counts the changes of Values
	Values   map[string][]byte `json:"values"`
}

const voteKey = "vote"

// These are the keys under which Raft stores its last vote.
const (
	voteTermKey      = "LastVoteTerm"
	voteCandidateKey = "LastVoteCand"
)

// open opens raft.db. The list of free pages is kept in the file, because bbolt would otherwise rebuild
// it on its own goroutine, where a damaged page crashes the process.
func (s *checkedLog) open(dir string, readOnly bool) error {
	return guardFile(func() (err error) {
		s.BoltStore, err = raftboltdb.New(raftboltdb.Options{
			Path:        filepath.Join(dir, raftFile),
			NoSync:      datadir.SkipsSyncs(),
			BoltOptions: &bbolt.Options{Timeout: time.Second, FreelistType: bbolt.FreelistMapType, ReadOnly: readOnly},
		})
		return err
	})
}

// verify loads the vote, compares it and the log with the recorded progress, and verifies the checksums of all entries
// after the snapshot. It returns the position of the last entry.
func (s *checkedLog) verify(snapshotIndex uint64) (state.RaftPosition, error) {
	want := s.progress.get()
	if err := s.loadVote(); err != nil {
		return state.RaftPosition{}, fmt.Errorf("term and vote: %w", err)
	}
	if s.vote.Revision < want.VoteRevision {
		return state.RaftPosition{}, errors.New("it lacks the last term or vote")
	}

	lastIndex, err := s.checkReaches(want.LastEntry)
	if err != nil {
		return state.RaftPosition{}, err
	}

	firstIndex, err := s.FirstIndex()
	if err != nil {
		return state.RaftPosition{}, err
	}
	for index := min(firstIndex, snapshotIndex+1); index <= lastIndex; index++ {
		var l raft.Log
		if err := s.read(index, &l); err == nil {
			s.terms.add(&l)
		} else if index > snapshotIndex {
			return state.RaftPosition{}, fmt.Errorf("entry %d: %w", index, err)
		}
	}
	return s.position(lastIndex)
}

// checkReaches returns the log's last index, or an error if the log lacks the wanted entry or ends before it.
func (s *checkedLog) checkReaches(want state.RaftPosition) (lastIndex uint64, err error) {
	got, err := s.position(want.Index)
	if err != nil {
		return 0, err
	}
	if got != want {
		return 0, fmt.Errorf("it lacks entry %d of term %d", want.Index, want.Term)
	}

	lastIndex, err = s.LastIndex()
	if err != nil {
		return 0, err
	}
	if lastIndex < want.Index {
		return 0, fmt.Errorf("it ends before entry %d", want.Index)
	}
	return lastIndex, nil
}

func (s *checkedLog) loadVote() error {
	raw, err := s.BoltStore.Get([]byte(voteKey))
	if err != nil {
		return err
	}
	return datadir.DecodeJSON(raw, &s.vote)
}

// position returns the position of an entry, or zero if the log lacks the entry.
func (s *checkedLog) position(index uint64) (state.RaftPosition, error) {
	var l raft.Log
	err := s.read(index, &l)
	if errors.Is(err, raft.ErrLogNotFound) {
		return state.RaftPosition{}, nil
	}
	if err != nil {
		return state.RaftPosition{}, err
	}
	return state.RaftPosition{Term: l.Term, Index: l.Index}, nil
}

// checksumSize is the length of the checksum that is stored at the start of each entry's Extensions.
const checksumSize = 8

// entryChecksum covers all fields of an entry, and the index under which it is stored.
func entryChecksum(index uint64, l *raft.Log) []byte {
	h := xxhash.New()
	fmt.Fprintln(h, index, l.Index, l.Term, uint8(l.Type),
		l.AppendedAt.Unix(), l.AppendedAt.Nanosecond(), len(l.Extensions), string(l.Extensions))
	_, _ = h.Write(l.Data) // a hash never fails
	return h.Sum(nil)
}

// GetLog implements raft.LogStore.
func (s *checkedLog) GetLog(index uint64, log *raft.Log) error {
	if err := s.readCurrent(index, log); !errors.Is(err, errReplaced) {
		return err
	}

	// The read may have overlapped a write, which changes the file before the terms.
	s.writing.Lock()
	defer s.writing.Unlock()
	return s.readCurrent(index, log)
}

// read reads an entry, and verifies its checksum.
func (s *checkedLog) read(index uint64, log *raft.Log) error {
	var l raft.Log
	if err := s.BoltStore.GetLog(index, &l); err != nil {
		return err
	}

	if len(l.Extensions) < checksumSize {
		return datadir.ErrWrongChecksum
	}
	sum := l.Extensions[:checksumSize]
	l.Extensions = l.Extensions[checksumSize:]
	if !bytes.Equal(sum, entryChecksum(index, &l)) {
		return datadir.ErrWrongChecksum
	}
	*log = l
	return nil
}

// StoreLog implements raft.LogStore.
func (s *checkedLog) StoreLog(log *raft.Log) error { return s.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore.
func (s *checkedLog) StoreLogs(logs []*raft.Log) error {
	s.writing.Lock()
	defer s.writing.Unlock()

	last := s.progress.get().LastEntry
	if err := s.checkNotReplaced(last.Index); err != nil {
		return err
	}

	stored := make([]*raft.Log, len(logs))
	for i, l := range logs {
		stored[i] = new(*l) // Raft keeps using its own entry, which must not gain the checksum
		stored[i].Extensions = append(entryChecksum(l.Index, l), l.Extensions...)
		last = state.RaftPosition{Term: l.Term, Index: l.Index}
	}

	if err := s.BoltStore.StoreLogs(stored); err != nil {
		return err
	}
	s.terms.add(logs...)
	return s.progress.update(func(p *progress) { p.LastEntry = last })
}

// DeleteRange implements raft.LogStore. It lowers the recorded progress first, so that a crash in between does not
// look like damage.
func (s *checkedLog) DeleteRange(from, to uint64) error {
	s.writing.Lock()
	defer s.writing.Unlock()

	if err := s.checkNotReplaced(s.terms.indexes()...); err != nil { // a deletion merges pages
		return err
	}

	last := s.progress.get().LastEntry.Index
	deletesLastEntry := from <= last && last <= to
	if deletesLastEntry {
		lastKeptIndex := max(from, 1) - 1 // max prevents an underflow; index 0 has the position of an empty log
		kept, err := s.position(lastKeptIndex)
		if err != nil {
			return errDamaged(raftFile, err)
		}
		if err := s.progress.update(func(p *progress) { p.LastEntry = kept }); err != nil {
			return err
		}
	}

	if err := s.BoltStore.DeleteRange(from, to); err != nil {
		return err
	}
	s.terms.delete(from, to)
	return nil
}

// dropStaleEntries deletes the entries up to a snapshot, unless the log contains the snapshot's last entry. They may
// never have been committed, and the library would keep them, and send them to others as committed when it leads.
func (s *checkedLog) dropStaleEntries(snapshot state.RaftPosition) error {
	return guardFile(func() error {
		first, err := s.FirstIndex()
		if err != nil || first == 0 || first > snapshot.Index {
			return err
		}

		own, err := s.position(snapshot.Index)
		if err != nil || own == snapshot {
			return err
		}
		return s.DeleteRange(first, snapshot.Index)
	})
}

// Get implements raft.StableStore.
func (s *checkedLog) Get(key []byte) ([]byte, error) {
	s.writing.Lock()
	defer s.writing.Unlock()
	return slices.Clone(s.vote.Values[string(key)]), nil
}

// Set implements raft.StableStore. It writes even an unchanged value, because failStop.probe uses it to test the disk.
//
// Raft sets the term of a vote, and then its candidate. After a crash in between, the previous candidate would get the
// new term's vote without a comparison of the logs (hashicorp/raft issue 661). Set therefore holds the term back, and
// writes both together. Raft grants the vote only after the second call.
func (s *checkedLog) Set(key, value []byte) error {
	s.writing.Lock()
	defer s.writing.Unlock()

	next := voteRecord{Revision: s.vote.Revision, Values: map[string][]byte{}}
	maps.Copy(next.Values, s.vote.Values)
	next.Values[string(key)] = slices.Clone(value)

	switch string(key) {
	case voteTermKey:
		s.voteTerm = slices.Clone(value)
		return nil
	case voteCandidateKey:
		if s.voteTerm == nil {
			return errors.New("got the candidate of a vote before its term")
		}
		next.Values[voteTermKey] = s.voteTerm
		s.voteTerm = nil
	}

	if !maps.EqualFunc(next.Values, s.vote.Values, bytes.Equal) {
		next.Revision++
	}
	return s.storeVote(next)
}

// storeVote writes the record to raft.db and only then to the progress file, which must never be ahead of raft.db.
// Once Raft runs, the caller must hold writing.
func (s *checkedLog) storeVote(v voteRecord) error {
	raw, err := datadir.EncodeJSON(v)
	if err != nil {
		return err
	}
	if err := s.BoltStore.Set([]byte(voteKey), raw); err != nil {
		return err
	}

	s.vote = v
	return s.progress.update(func(p *progress) { p.VoteRevision = v.Revision })
}

// GetUint64 implements raft.StableStore.
func (s *checkedLog) GetUint64(key []byte) (uint64, error) {
	value, err := s.Get(key)
	if err != nil {
		return 0, err
	}
	if value == nil {
		return 0, nil // Raft expects zero for a key that was never set
	}
	return strconv.ParseUint(string(value), 10, 64)
}

// SetUint64 implements raft.StableStore.
func (s *checkedLog) SetUint64(key []byte, value uint64) error {
	return s.Set(key, strconv.AppendUint(nil, value, 10))
}
