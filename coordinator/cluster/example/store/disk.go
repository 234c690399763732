package main

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"go.etcd.io/bbolt"

	"github.com/holdfast-io/holdfast/partition"
)

// errDisk means that the data directory failed. The server stores nothing more until it has been restarted.
var errDisk = errors.New("the disk failed")

// disk is the server's bbolt file. Each partition has a bucket, whose sequence is that of the last snapshot.
// A nil disk stores nothing.
type disk struct {
	db        *bbolt.DB
	hasFailed atomic.Bool
	fail      func(error) // fail stops the server
}

// openDisk opens or creates the file in a data directory. bbolt locks the file against other processes.
func openDisk(dir string, fail func(error)) (*disk, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	path := filepath.Join(dir, "store.db")
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{Timeout: time.Millisecond})
	if err != nil {
		return nil, fmt.Errorf("open %s, which no other process may use: %w", path, err)
	}
	directory, err := os.Open(dir) // bbolt does not sync the name of a new file
	if err == nil {
		err = errors.Join(directory.Sync(), directory.Close())
	}
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return &disk{db: db, fail: fail}, nil
}

// update runs a transaction, and syncs it.
func (d *disk) update(change func(tx *bbolt.Tx) error) error {
	if d == nil {
		return nil
	}
	if d.hasFailed.Load() {
		return errDisk
	}
	err := d.db.Update(change)
	if err != nil {
		err = fmt.Errorf("%w: %w", errDisk, err)
		d.hasFailed.Store(true)
		d.fail(err)
	}
	return err
}

// load returns the stored content of a partition.
func (d *disk) load(id partition.ID) (snapshot, error) {
	content := snapshot{Values: map[binaryText]value{}}
	err := d.db.View(func(tx *bbolt.Tx) error {
		b := tx.Bucket([]byte(id.String()))
		if b == nil {
			return nil
		}
		content.Sequence = b.Sequence()
		return b.ForEach(func(_, stored []byte) error {
			var w write
			err := json.Unmarshal(stored, &w)
			content.Values[w.Key] = w.value
			return err
		})
	})
	if err != nil {
		err = fmt.Errorf("%v is corrupt: %w; remove the whole data directory, and the server copies its partitions again", id, err)
	}
	return content, err
}

// add stores a write of a partition.
func (d *disk) add(id partition.ID, w write) error {
	return d.update(func(tx *bbolt.Tx) error {
		b, err := tx.CreateBucketIfNotExists([]byte(id.String()))
		if err != nil {
			return err
		}
		return putWrite(b, w)
	})
}

// replace replaces the stored content of a partition.
func (d *disk) replace(id partition.ID, s snapshot) error {
	return d.update(func(tx *bbolt.Tx) error {
		name := []byte(id.String())
		if tx.Bucket(name) != nil {
			if err := tx.DeleteBucket(name); err != nil {
				return err
			}
		}
		b, err := tx.CreateBucket(name)
		if err != nil {
			return err
		}
		for key, v := range s.Values {
			if err := putWrite(b, write{Key: key, value: v}); err != nil {
				return err
			}
		}
		return b.SetSequence(s.Sequence)
	})
}

// putWrite stores a write under the hash of its key, because bbolt has no empty or long keys.
func putWrite(b *bbolt.Bucket, w write) error {
	text, err := json.Marshal(w)
	if err != nil {
		return err
	}
	hash := sha256.Sum256([]byte(w.Key.string))
	return b.Put(hash[:], text)
}
