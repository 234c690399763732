// Package boltstorage is a cluster.Storage that keeps its data in a bbolt file:
//
//	storage, err := boltstorage.Open("/var/lib/shop")
//	client, err := cluster.Join(ctx, cluster.Config{Storage: storage, ...})
//
// Every write is synced, so no acknowledged write is lost even if all servers lose power at once. bbolt commits one
// transaction at a time with two syncs, so the writes that arrive during a commit share the next one.
//
// Later releases stay compatible with this package: see docs/reference/compatibility.md.
package boltstorage

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"time"

	"go.etcd.io/bbolt"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/datadir"
)

// Storage implements cluster.Storage with one bucket for each partition. It is safe for concurrent use.
type Storage struct {
	db *bbolt.DB

	committing sync.Mutex // held during each commit, and guards the next two fields
	hasDropped bool       // droppedBucket may contain data
	margin     int64      // further bytes that makeRoom keeps free; see noteGrowth

	mu   sync.Mutex // guards next
	next *commit    // the commit that writes can still join, or nil
}

// commit is a transaction that several calls of Apply share.
type commit struct {
	writes []write
	done   chan struct{}
	err    error // set before done is closed
}

// write is a call of Apply.
type write struct {
	partition string
	changes   []cluster.Change
}

// Open opens the file store.db in a directory, and creates both if they do not exist. It fails after a second if
// another process has the file open.
func Open(dir string) (*Storage, error) {
	if err := datadir.MakeDir(dir); err != nil {
		return nil, fmt.Errorf("create the directory of the storage: %w", err)
	}

	db, err := bbolt.Open(filepath.Join(dir, "store.db"), 0o600, &bbolt.Options{Timeout: time.Second})
	if err != nil {
		return nil, fmt.Errorf("open %s, which no other process may use: %w", dir, err)
	}
	if err := datadir.SyncDir(dir); err != nil { // bbolt does not make the name of a new file durable
		return nil, errors.Join(err, db.Close())
	}

	s := &Storage{db: db}
	err = db.View(func(tx *bbolt.Tx) error {
		s.hasDropped = tx.Bucket(droppedBucket) != nil
		return nil
	})
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return s, nil
}

// Close closes the file. Call it after Client.Leave or Client.Close has returned.
func (s *Storage) Close() error { return s.db.Close() }

// Get implements cluster.Storage.
func (s *Storage) Get(partition, key string) (value []byte, found bool, err error) {
	err = s.Scan(partition, key, func(first string, v []byte) bool {
		if first == key {
			found = true
			value = bytes.Clone(v) // v is valid only in the transaction
		}
		return false
	})
	return value, found, err
}

// Apply implements cluster.Storage. Unlike bbolt's Batch, it has no timer, so a single writer never waits.
func (s *Storage) Apply(partition string, changes []cluster.Change) error {
	s.mu.Lock()
	isFirst := s.next == nil
	if isFirst {
		s.next = &commit{done: make(chan struct{})}
	}
	c := s.next
	c.writes = append(c.writes, write{partition, changes})
	s.mu.Unlock()

	if isFirst {
		s.run(c)
	}
	<-c.done
	return c.err
}

// run makes a commit once the previous one has ended. Until then, other writes join it. An error fails all of them.
func (s *Storage) run(c *commit) {
	s.committing.Lock()
	defer s.committing.Unlock()

	s.mu.Lock()
	s.next = nil
	s.mu.Unlock()

	c.err = s.store(c.writes)
	close(c.done)
}

// store applies writes in one transaction. The caller holds committing.
func (s *Storage) store(writes []write) error {
	if err := s.makeRoom(writes); err != nil {
		return err
	}

	var sizeBefore int64
	err := s.db.Update(func(tx *bbolt.Tx) error {
		sizeBefore = tx.Size()
		for _, w := range writes {
			if err := w.apply(tx); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	return s.noteGrowth(sizeBefore)
}

func (w write) apply(tx *bbolt.Tx) error {
	b, err := tx.CreateBucketIfNotExists([]byte(w.partition))
	if err != nil {
		return err
	}

	for _, c := range w.changes {
		if c.Deleted {
			err = b.Delete([]byte(c.Key))
		} else {
			err = b.Put([]byte(c.Key), c.Value)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Scan implements cluster.Storage.
func (s *Storage) Scan(partition, from string, yield func(key string, value []byte) bool) error {
	return s.db.View(func(tx *bbolt.Tx) error {
		b := tx.Bucket([]byte(partition))
		if b == nil {
			return nil
		}

		c := b.Cursor()
		key, value := c.Seek([]byte(from))
		for key != nil && yield(string(key), value) {
			key, value = c.Next()
		}
		return nil
	})
}
