package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"go.etcd.io/bbolt"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
)

// storage implements cluster.Storage with one bucket for each partition.
type storage struct{ db *bbolt.DB }

func openStorage(dir string) (storage, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return storage{}, err
	}

	db, err := bbolt.Open(filepath.Join(dir, "store.db"), 0o600, &bbolt.Options{Timeout: time.Second})
	if err != nil {
		return storage{}, fmt.Errorf("open %s, which no other process may use: %w", dir, err)
	}
	return storage{db}, errors.Join(syncDir(dir), syncDir(filepath.Join(dir, "..")))
}

// syncDir makes new directory entries durable, which bbolt does not do.
func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

func (s storage) Get(partition, key string) (value []byte, found bool, err error) {
	err = s.Scan(partition, key, func(first string, v []byte) bool {
		if first == key {
			found = true
			value = bytes.Clone(v) // v is valid only in the transaction
		}
		return false
	})
	return value, found, err
}

func (s storage) Apply(partition string, changes []cluster.Change) error {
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

func (s storage) Scan(partition, from string, yield func(string, []byte) bool) error {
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

func (s storage) Drop(partition string) error {
	return s.db.Update(func(tx *bbolt.Tx) error {
		if tx.Bucket([]byte(partition)) == nil {
			return nil
		}
		return tx.DeleteBucket([]byte(partition))
	})
}
