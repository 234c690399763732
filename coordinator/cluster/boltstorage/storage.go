// Package boltstorage is a cluster.Storage that keeps its data in a bbolt file:
//
//	storage, err := boltstorage.Open("/var/lib/shop")
//	client, err := cluster.Join(ctx, cluster.Config{Storage: storage, ...})
//
// Every write is synced, so no acknowledged write is lost even if all servers lose power at once. bbolt commits one
// transaction at a time with two syncs, which limits the write rate of the whole server.
//
// Later releases stay compatible with this package: see docs/reference/compatibility.md.
package boltstorage

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"go.etcd.io/bbolt"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/datadir"
)

// Storage implements cluster.Storage with one bucket for each partition. It is safe for concurrent use.
type Storage struct{ db *bbolt.DB }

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
	return &Storage{db}, nil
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

// Apply implements cluster.Storage.
func (s *Storage) Apply(partition string, changes []cluster.Change) error {
	return s.db.Update(func(tx *bbolt.Tx) error {
		b, err := tx.CreateBucketIfNotExists([]byte(partition))
		if err != nil {
			return err
		}

		for _, c := range changes {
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
	})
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

// Drop implements cluster.Storage.
func (s *Storage) Drop(partition string) error {
	return s.db.Update(func(tx *bbolt.Tx) error {
		if tx.Bucket([]byte(partition)) == nil {
			return nil
		}
		return tx.DeleteBucket([]byte(partition))
	})
}
