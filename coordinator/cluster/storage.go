package cluster

import (
	"errors"
	"fmt"
	"sync"
	"time"
)

// The limits of keys and values. A Storage must accept everything within them.
const (
	MaxKeyBytes   = 1 << 10
	MaxValueBytes = 1 << 20
)

// Storage holds the keys and values of one server: see Config.Storage. It knows nothing about replication.
// coordinatortest.TestStorage checks an implementation.
//
// A partition is a name such as "partition-5". The client keeps its own state in the partition "metadata". An unknown
// partition is empty, and so is a new Storage. Only the client may change the data. Calls for one partition never
// overlap, but calls for different partitions do. Any error fences the server: see Config.OnFenced.
//
// A restart must keep either everything that Apply and Drop have done, as a synced file does, or nothing, as memory does.
type Storage interface {
	// Get returns the value of a key. The value must stay valid after later calls; the client never modifies it.
	Get(partition, key string) (value []byte, found bool, err error)
	// Apply stores changes of distinct keys, and syncs them before it returns. It may keep the values. Each change
	// must be atomic; the list need not be.
	Apply(partition string, changes []Change) error
	// Scan calls yield for each key from the given one on, in ascending byte order, until yield returns false. The
	// value must be valid only during that call.
	Scan(partition, from string, yield func(key string, value []byte) bool) error
	// Drop deletes all keys of a partition.
	Drop(partition string) error
}

// Change sets or deletes a key. A key has at least one byte, and any bytes. A value may be empty.
type Change struct {
	Key     string
	Value   []byte
	Deleted bool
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

// guardedStorage makes the failures of a Storage visible to the cluster: errors, and writes that hang.
type guardedStorage struct {
	storage  Storage
	fence    func(error) // nil until the client exists
	applying sync.Map    // the start time of the running Apply, by partition
}

func (s *guardedStorage) get(partition, key string) (Change, error) {
	value, found, err := s.storage.Get(partition, key)
	return Change{Key: key, Value: value, Deleted: !found}, s.check("Get", partition, err)
}

func (s *guardedStorage) apply(partition string, changes ...Change) error {
	if len(changes) == 0 {
		return nil
	}
	s.applying.Store(partition, time.Now())
	defer s.applying.Delete(partition)
	return s.check("Apply", partition, s.storage.Apply(partition, changes))
}

// scan also checks the order of the keys, because a copy would silently lose keys without it.
func (s *guardedStorage) scan(partition, from string, yield func(key string, value []byte) bool) error {
	var errOrder error
	wantsMore := true
	err := s.storage.Scan(partition, from, func(key string, value []byte) bool {
		if key < from {
			errOrder = fmt.Errorf("key %q follows %q, want ascending order", key, from)
		}
		from = key
		wantsMore = wantsMore && errOrder == nil && yield(key, value)
		return wantsMore
	})
	return s.check("Scan", partition, errors.Join(err, errOrder))
}

func (s *guardedStorage) drop(partition string) error {
	return s.check("Drop", partition, s.storage.Drop(partition))
}

func (s *guardedStorage) check(method, partition string, err error) error {
	if err == nil {
		return nil
	}
	err = fmt.Errorf("call Storage.%s for %s: %w", method, partition, err)
	if s.fence != nil {
		s.fence(err)
	}
	return err
}

// oldestApply returns how long the oldest running Apply has taken so far.
func (s *guardedStorage) oldestApply() (age time.Duration) {
	for _, began := range s.applying.Range {
		age = max(age, time.Since(began.(time.Time)))
	}
	return age
}
