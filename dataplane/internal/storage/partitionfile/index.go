package partitionfile

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"go.etcd.io/bbolt"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// Two buckets are indexes by time. The expiry bucket has one item for each value that expires, and the
// age index has one for each idempotency result:
//
//	key:   logged time 8 (big-endian), then the value's key or the idempotency ID
//	value: checksum 4 of the key

func indexKey(at entry.LoggedTime, key []byte) []byte {
	return append(binary.BigEndian.AppendUint64(make([]byte, 0, 8+len(key)), uint64(at)), key...)
}

func indexValue(key []byte) []byte {
	return binary.LittleEndian.AppendUint32(make([]byte, 0, 4), disk.Checksum(key))
}

// decodeIndexItem verifies an item of an index, and returns its time.
func decodeIndexItem(kind bucketKind, k, stored []byte) (entry.LoggedTime, error) {
	if len(stored) != 4 || binary.LittleEndian.Uint32(stored) != disk.Checksum(k) {
		return 0, fmt.Errorf("item %x of bucket %s: %w: wrong checksum", k, bucketNames[kind], disk.ErrCorrupt)
	}
	if len(k) <= 8 || (kind == idempotencyAgeKind && len(k) != 8+len(entry.IdempotencyID{})) {
		return 0, fmt.Errorf("item of bucket %s: %w: its key has %d bytes", bucketNames[kind], disk.ErrCorrupt, len(k))
	}
	return entry.LoggedTime(binary.BigEndian.Uint64(k)), nil
}

// scanIndex returns copies of up to limit keys of an index that follow the key after, as long as their times
// are due. next is the time of the following item, or Never.
func scanIndex(tx *bbolt.Tx, kind bucketKind, after []byte, limit int, isDue func(entry.LoggedTime) bool) (due [][]byte, next entry.LoggedTime, err error) {
	b := tx.Bucket(bucketNames[kind])
	if b == nil {
		return nil, Never, nil
	}
	c := b.Cursor()
	k, stored := c.First()
	if after != nil {
		if k, stored = c.Seek(after); bytes.Equal(k, after) {
			k, stored = c.Next()
		}
	}
	for ; k != nil; k, stored = c.Next() {
		at, err := decodeIndexItem(kind, k, stored)
		if err != nil || len(due) >= limit || !isDue(at) {
			return due, at, err
		}
		due = append(due, bytes.Clone(k))
	}
	return due, Never, nil
}

// Never is the expiry of a value without a TTL, and the next expiry if no value has a TTL.
const Never entry.LoggedTime = 0

// ExpiryScan is a place in the expiry bucket. A flush makes it invalid.
type ExpiryScan struct {
	Next  entry.LoggedTime // expiry of the next item, or Never
	after []byte           // Expired has returned the items up to this key
}

// Expired continues a scan, and returns up to limit keys whose values expire by a logged time.
func (f *File) Expired(scan ExpiryScan, until entry.LoggedTime, limit int) (keys [][]byte, next ExpiryScan, err error) {
	err = f.view(func(tx *bbolt.Tx) (err error) {
		keys, scan.Next, err = scanIndex(tx, expiryKind, scan.after, limit, func(at entry.LoggedTime) bool { return at <= until })
		return err
	})
	if len(keys) > 0 {
		scan.after = bytes.Clone(keys[len(keys)-1])
	}
	for i, k := range keys {
		keys[i] = k[8:]
	}
	return keys, scan, err
}

// nextExpiry returns the earliest expiry in the file, or Never.
func nextExpiry(tx *bbolt.Tx) (entry.LoggedTime, error) {
	_, next, err := scanIndex(tx, expiryKind, nil, 0, nil)
	return next, err
}

// NextExpiry returns the earliest expiry in the file, or Never.
func (f *File) NextExpiry() (at entry.LoggedTime, err error) {
	err = f.view(func(tx *bbolt.Tx) error {
		at, err = nextExpiry(tx)
		return err
	})
	return at, err
}

// unindexExpiry removes a value that is about to be replaced from the index. old is the stored
// value; nil if there is none. unindexExpiry reads nothing if no value in the file expires.
func unindexExpiry(w *bucketWriter, key, old []byte) error {
	if old == nil || w.bucket(expiryKind) == nil {
		return nil
	}
	v, err := decodeVersion(key, old)
	if err != nil || v.Expires == Never {
		return err
	}
	k := indexKey(v.Expires, key)
	return w.delete(expiryKind, k, w.get(expiryKind, k))
}

// indexExpiry adds a value to the index, unless at is Never.
func indexExpiry(w *bucketWriter, key []byte, at entry.LoggedTime) error {
	if at == Never {
		return nil
	}
	k := indexKey(at, key)
	return w.put(expiryKind, k, nil, indexValue(k))
}
