package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
)

// The limits of keys and values. A Storage must accept everything within them.
const (
	MaxKeyBytes   = 1 << 10
	MaxValueBytes = 1 << 20
)

// Storage holds the keys and values of one server: see Config.Storage. It knows nothing about replication.
// Packages memstorage and boltstorage implement it, and coordinatortest.TestStorage checks an implementation.
//
// A partition is a name such as "partition-5". The client keeps its own state in the partition "metadata". An unknown
// partition is empty, and so is a new Storage. Only the client may change the data. Calls for one partition never
// overlap, but calls for different partitions do. Any error fences the server: see Config.OnFenced.
//
// After a restart, a Storage must contain either everything that Apply and Drop did, like a synced file, or nothing
// at all, like memory.
type Storage interface {
	// Get returns the value of a key. The value must stay valid after later calls; the client never modifies it.
	Get(partition, key string) (value []byte, found bool, err error)
	// Apply stores up to 1,024 changes of distinct keys, and syncs them before it returns. It may keep the values.
	// Each change must be atomic; the list need not be.
	Apply(partition string, changes []Change) error
	// Scan calls yield for each key that is not less than from, in ascending byte order, until yield returns false.
	// The value only needs to stay valid during that call.
	Scan(partition, from string, yield func(key string, value []byte) bool) error
	// Drop deletes all keys of a partition.
	Drop(partition string) error
}

// Change sets or deletes a key. A key is any non-empty sequence of bytes. A value may be empty.
type Change struct {
	Key     string
	Value   []byte
	Deleted bool
}

// hasSameValue reports whether two changes leave a key in the same state.
func (c *Change) hasSameValue(other *Change) bool {
	return c.Deleted == other.Deleted && (c.Deleted || bytes.Equal(c.Value, other.Value))
}

// ErrInvalid means that a key is empty, or that a key or a value exceeds its limit. A retry cannot succeed.
var ErrInvalid = errors.New("invalid key or value")

func (c *Change) validate() error {
	if len(c.Key) == 0 || len(c.Key) > MaxKeyBytes {
		return fmt.Errorf("%w: the key has %d bytes, want 1 to %d", ErrInvalid, len(c.Key), MaxKeyBytes)
	}
	if len(c.Value) > MaxValueBytes {
		return fmt.Errorf("%w: the value has %d bytes, want at most %d", ErrInvalid, len(c.Value), MaxValueBytes)
	}
	return nil
}

// An allowance is how long a call to the Storage may run unreported. Heartbeats report any time beyond it, so that the
// coordinators can detect a slow server.
const (
	noAllowance   = 0           // for Get and Apply
	bulkAllowance = time.Minute // for Scan and Drop
)

// guardedStorage makes the failures of a Storage visible to the cluster. An error fences the server, which then stops
// acting as a node, and a call that hangs is reported in heartbeats.
type guardedStorage struct {
	storage Storage
	fence   func(error) // nil until the client exists
	running sync.Map    // maps a partition's name to the time.Time at which its running call's allowance ends
}

// get returns the stored state of a key. The result for a missing key has Deleted set.
func (s *guardedStorage) get(partition, key string) (Change, error) {
	stored := Change{Key: key}
	err := s.call("Get", partition, noAllowance, func() error {
		value, found, err := s.storage.Get(partition, key)
		stored.Value = value
		stored.Deleted = !found
		return err
	})
	return stored, err
}

// apply stores changes, in batches that respect the limit of Storage.Apply.
func (s *guardedStorage) apply(partition string, changes ...Change) error {
	for batch := range slices.Chunk(changes, maxPageKeys) {
		err := s.call("Apply", partition, noAllowance, func() error { return s.storage.Apply(partition, batch) })
		if err != nil {
			return err
		}
	}
	return nil
}

// scan calls Storage.Scan and checks that the keys are in order, because a copy would otherwise silently lose some.
func (s *guardedStorage) scan(partition, from string, yield func(key string, value []byte) bool) error {
	var errOrder error
	previous := from
	wantsMore := true // once false, yield is not called again even if the Storage continues
	checked := func(key string, value []byte) bool {
		if key < previous {
			errOrder = fmt.Errorf("key %q follows %q, want ascending order", key, previous)
			wantsMore = false
		}
		previous = key
		if wantsMore {
			wantsMore = yield(key, value)
		}
		return wantsMore
	}

	return s.call("Scan", partition, bulkAllowance, func() error {
		err := s.storage.Scan(partition, from, checked)
		return errors.Join(err, errOrder)
	})
}

func (s *guardedStorage) drop(partition string) error {
	return s.call("Drop", partition, bulkAllowance, func() error { return s.storage.Drop(partition) })
}

// call makes one call to the Storage. Any time beyond its allowance is reported like a slow fsync.
func (s *guardedStorage) call(method, partition string, allowance time.Duration, f func() error) error {
	s.running.Store(partition, time.Now().Add(allowance))
	defer s.running.Delete(partition)
	err := f()
	if err == nil {
		return nil
	}

	err = fmt.Errorf("call Storage.%s for %s: %w", method, partition, err)
	if s.fence != nil {
		s.fence(err)
	}
	return err
}

// longestOverrun returns the longest time by which a running call has exceeded its allowance, or zero if none has.
func (s *guardedStorage) longestOverrun() (overrun time.Duration) {
	for _, deadline := range s.running.Range {
		overrun = max(overrun, time.Since(deadline.(time.Time)))
	}
	return overrun
}
