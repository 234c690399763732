package raftgroup

import (
	"errors"
	"fmt"
	"runtime"
	"runtime/debug"
	"sync"

	"github.com/hashicorp/raft"
)

// Stores are the stores of Raft's log, of its term and vote, and of its snapshots.
type Stores struct {
	Log       raft.LogStore
	Stable    raft.StableStore
	Snapshots raft.SnapshotStore
}

// failStop stops the coordinator when Raft's log, term or vote cannot be written or read. Raft itself
// would continue with a log that may lack entries which it considers written, and no leader could repair
// that. If Raft cannot write its term or read a committed entry, it panics.
type failStop struct {
	raft.LogStore
	raft.StableStore
	writes    *writeTimer
	onFailure func(err error) // onFailure is called with the first failure, and must not block
	applied   func() uint64   // the index of the last entry that Raft has applied
	stopped   <-chan struct{} // stopped is closed when the coordinator stops

	mu  sync.Mutex
	err error // the first failure; all later writes fail too
}

// firstError returns the first failure, or nil.
func (s *failStop) firstError() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}

// fail records a failure, and stops the coordinator if it is the first one. It always returns the first failure.
func (s *failStop) fail(err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err == nil {
		s.err = err
		s.onFailure(s.err)
	}
	return s.err
}

// write runs and measures a write, unless an earlier one has failed.
func (s *failStop) write(what string, do func() error) error {
	if err := s.firstError(); err != nil {
		return err
	}

	end := s.writes.begin()
	defer end()
	if err := guardFile(do); err != nil {
		return s.fail(fmt.Errorf("write Raft's %s: %w", what, err))
	}
	return nil
}

// read runs a read, and stops the coordinator if it fails.
func (s *failStop) read(what string, do func() error) error {
	err := guardFile(do)
	if err == nil {
		return nil
	}
	return s.fail(fmt.Errorf("read Raft's %s: %w", what, err))
}

// FirstIndex implements raft.LogStore.
func (s *failStop) FirstIndex() (index uint64, err error) {
	err = s.read("log", func() error {
		index, err = s.LogStore.FirstIndex()
		return err
	})
	return index, err
}

// LastIndex implements raft.LogStore.
func (s *failStop) LastIndex() (index uint64, err error) {
	err = s.read("log", func() error {
		index, err = s.LogStore.LastIndex()
		return err
	})
	return index, err
}

// GetLog implements raft.LogStore. Because Raft panics if it cannot read an entry that it must apply, GetLog does
// not return when an entry is damaged, but terminates the calling goroutine. Raft then makes no more progress, and
// the coordinator stops.
func (s *failStop) GetLog(index uint64, log *raft.Log) error {
	err := guardFile(func() error { return s.LogStore.GetLog(index, log) })
	if err == nil {
		return nil
	}
	if errors.Is(err, raft.ErrLogNotFound) && !s.shouldExist(index) {
		return err // Raft can handle an entry that was compacted, or is not written yet
	}

	_ = s.fail(fmt.Errorf("read entry %d of Raft's log: %w", index, errDamaged(raftFile, err)))
	runtime.Goexit()
	return nil // not reached
}

// shouldExist reports whether the log must contain an entry. Raft deletes entries only after
// applying them, or after installing a snapshot that contains them.
func (s *failStop) shouldExist(index uint64) bool {
	last, err := s.LastIndex()
	if err != nil {
		return true // the log is unreadable, so the entry's absence cannot be trusted
	}
	return index <= last && index > s.applied()
}

// StoreLog implements raft.LogStore.
func (s *failStop) StoreLog(log *raft.Log) error { return s.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore.
func (s *failStop) StoreLogs(logs []*raft.Log) error {
	return s.write("log", func() error { return s.LogStore.StoreLogs(logs) })
}

// DeleteRange implements raft.LogStore.
func (s *failStop) DeleteRange(from, to uint64) error {
	return s.write("log", func() error { return s.LogStore.DeleteRange(from, to) })
}

// Get implements raft.StableStore.
func (s *failStop) Get(key []byte) (value []byte, err error) {
	err = s.read("vote", func() error {
		value, err = s.StableStore.Get(key)
		return err
	})
	return value, err
}

// GetUint64 implements raft.StableStore.
func (s *failStop) GetUint64(key []byte) (value uint64, err error) {
	err = s.read("term", func() error {
		value, err = s.StableStore.GetUint64(key)
		return err
	})
	return value, err
}

// Set implements raft.StableStore. Raft grants no vote that it could not write.
func (s *failStop) Set(key, value []byte) error {
	return s.write("vote", func() error { return s.StableStore.Set(key, value) })
}

// SetUint64 implements raft.StableStore. Because Raft panics if the term cannot be written, SetUint64 reacts to a
// failure by blocking until the coordinator stops, and then returns nil. That is safe, since Set and StoreLogs fail
// from then on, and Raft can neither vote nor append.
func (s *failStop) SetUint64(key []byte, value uint64) error {
	if err := s.write("term", func() error { return s.StableStore.SetUint64(key, value) }); err != nil {
		<-s.stopped
	}
	return nil
}

// probe writes a value that is never read, to find out whether the disk responds. Set handles a failure itself.
func (s *failStop) probe() { _ = s.Set([]byte("probe"), []byte{1}) }

// guardFile runs a function that uses bbolt's file. bbolt panics if a page is damaged. If the disk cannot
// read a page, or the file was truncated, the mapped memory causes a fault, which would crash the process.
// guardFile returns both as errors.
func guardFile(do func() error) (err error) {
	wasEnabled := debug.SetPanicOnFault(true)
	defer debug.SetPanicOnFault(wasEnabled)
	defer func() {
		if p := recover(); p != nil {
			err = errDamaged(raftFile, fmt.Errorf("%v", p))
		}
	}()
	return do()
}
