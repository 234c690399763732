package boltstorage

import (
	"fmt"
	"os"

	"go.etcd.io/bbolt"
)

// Every commit of bbolt writes the list of all free pages, which has 536 KiB after a partition of 256 MiB was deleted.
// bbolt can do without storing the list, but then it reads every page after a crash: two minutes for 4 GiB.
//
// So Drop frees nothing. It moves the partition into droppedBucket, and later commits delete from there as the file
// needs room. That also keeps a large Drop from blocking all writes.

// droppedBucket contains one bucket for each call of Drop, which contains the partition's bucket. No partition has
// this name, so earlier releases ignore it.
var droppedBucket = []byte("\x00dropped")

const (
	// itemHeaderBytes is what bbolt stores for each key beside the key and its value.
	itemHeaderBytes = 16
	// pagesPerWrite is how many pages a small write replaces: a leaf, and the branches above it.
	pagesPerWrite = 4
	// bytesPerWrittenByte allows for half-empty pages, and for the four other values that even a large one shares its
	// leaf with.
	bytesPerWrittenByte = 8
	// spareBytes is how many bytes stay free beyond what a commit needs, and also the least that is freed at a time.
	// The list of twice as many fits into one page.
	spareBytes = 768 << 10
	// maxFreedKeys limits the keys that one commit frees, which takes about 40 ms. A server whose Apply takes a second
	// fails over, so it is better to let the file grow until later commits have freed the rest.
	maxFreedKeys = 1 << 15
)

// A quota is how much dropped data a transaction may still delete.
type quota struct {
	bytes int64
	keys  int
}

func (q *quota) isUsedUp() bool { return q.bytes <= 0 || q.keys <= 0 }

// Drop implements cluster.Storage. Later writes reuse the partition's space.
func (s *Storage) Drop(partition string) error {
	s.committing.Lock()
	defer s.committing.Unlock()

	return s.db.Update(func(tx *bbolt.Tx) error {
		if tx.Bucket([]byte(partition)) == nil {
			return nil
		}

		dropped, err := tx.CreateBucketIfNotExists(droppedBucket)
		if err != nil {
			return err
		}
		s.hasDropped = true

		parent, err := dropped.CreateBucket(fmt.Appendf(nil, "%020d", tx.ID()))
		if err != nil {
			return err
		}
		return tx.MoveBucket([]byte(partition), nil, parent)
	})
}

// makeRoom frees enough dropped data for the next commit. That takes a commit of its own, because a transaction cannot
// reuse the pages that it frees. The caller holds committing.
func (s *Storage) makeRoom(writes []write) error {
	if !s.hasDropped {
		return nil
	}

	missing := spareBytes + s.margin - int64(s.db.Stats().FreeAlloc)
	for _, w := range writes {
		missing += int64(pagesPerWrite * os.Getpagesize())
		for _, c := range w.changes {
			missing += bytesPerWrittenByte * int64(itemHeaderBytes+len(c.Key)+len(c.Value))
		}
	}

	if missing <= 0 {
		return nil
	}
	left := &quota{bytes: missing + spareBytes, keys: maxFreedKeys}
	return s.db.Update(func(tx *bbolt.Tx) error { return s.deleteDropped(tx, left) })
}

// noteGrowth keeps more pages free from now on if a commit has enlarged the file although dropped data was left. That
// happens because a large value needs adjacent pages. Doubling makes it ever rarer. The caller holds committing.
func (s *Storage) noteGrowth(sizeBefore int64) error {
	if !s.hasDropped {
		return nil
	}
	return s.db.View(func(tx *bbolt.Tx) error {
		if growth := tx.Size() - sizeBefore; growth > 0 {
			s.margin = min(2*s.margin+growth, tx.Size())
		}
		return nil
	})
}

// deleteDropped deletes dropped keys until the quota is used up or none is left. The caller holds committing.
func (s *Storage) deleteDropped(tx *bbolt.Tx, left *quota) error {
	dropped, err := tx.CreateBucketIfNotExists(droppedBucket)
	if err != nil {
		return err
	}

	for {
		name, _ := dropped.Cursor().First()
		if name == nil {
			s.hasDropped = false
			return tx.DeleteBucket(droppedBucket)
		}
		parent := dropped.Bucket(name)
		partition, _ := parent.Cursor().First()

		if err := deleteFirst(parent.Bucket(partition), left); err != nil || left.isUsedUp() {
			return err
		}
		if err := dropped.DeleteBucket(name); err != nil {
			return err
		}
	}
}

// deleteFirst deletes keys until the quota is used up or the bucket is empty.
func deleteFirst(b *bbolt.Bucket, left *quota) error {
	// Deleting would disturb the cursor.
	var keys [][]byte
	c := b.Cursor()
	for key, value := c.First(); key != nil && !left.isUsedUp(); key, value = c.Next() {
		keys = append(keys, key)
		left.bytes -= int64(itemHeaderBytes + len(key) + len(value))
		left.keys--
	}

	for _, key := range keys {
		if err := b.Delete(key); err != nil {
			return err
		}
	}
	return nil
}
