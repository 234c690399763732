package partitionfile

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"go.etcd.io/bbolt"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/dataplane/storage/internal/disk"
)

// The expiry bucket has one item for each value in the file that expires:
//
//	key:   expiry 8 (logged time, big-endian), the value's key
//	value: checksum 4 of the key (indexValue)

// Never is the expiry of a value without a TTL, and the next expiry if no value has a TTL.
const Never entry.LoggedTime = 0

// ExpiryScan is a place in the expiry bucket. A flush makes it invalid.
type ExpiryScan struct {
	Next  entry.LoggedTime // expiry of the next item, or Never
	after []byte           // Expired has returned the items up to this key
}

// Expired continues a scan, and returns up to limit keys whose values expire by a logged time.
func (f *File) Expired(scan ExpiryScan, until entry.LoggedTime, limit int) (keys [][]byte, next ExpiryScan, err error) {
	err = f.view(func(tx *bbolt.Tx) error {
		scan.Next = Never
		b := tx.Bucket(expiryBucket)
		if b == nil {
			return nil
		}
		c := b.Cursor()
		k, stored := c.Seek(scan.after)
		if scan.after != nil && bytes.Equal(k, scan.after) {
			k, stored = c.Next()
		}
		for ; k != nil; k, stored = c.Next() {
			at, key, err := decodeExpiryItem(k, stored)
			if err != nil {
				return err
			}
			if at > until || len(keys) >= limit {
				scan.Next = at
				break
			}
			keys = append(keys, bytes.Clone(key))
			scan.after = bytes.Clone(k)
		}
		return nil
	})
	return keys, scan, err
}

func expiryKey(key []byte, at entry.LoggedTime) []byte {
	return append(binary.BigEndian.AppendUint64(make([]byte, 0, 8+len(key)), uint64(at)), key...)
}

// decodeExpiryItem returns the expiry and key of an item. The key aliases k.
func decodeExpiryItem(k, stored []byte) (at entry.LoggedTime, key []byte, err error) {
	const what = "item of the expiry index"
	if err := checkIndexValue(k, stored, what); err != nil {
		return 0, nil, err
	}
	if len(k) < 9 {
		return 0, nil, fmt.Errorf("%s: %w: its key has %d bytes, want at least 9", what, disk.ErrCorrupt, len(k))
	}
	return entry.LoggedTime(binary.BigEndian.Uint64(k)), k[8:], nil
}

// nextExpiry returns the earliest expiry in the file, or Never.
func nextExpiry(tx *bbolt.Tx) (entry.LoggedTime, error) {
	b := tx.Bucket(expiryBucket)
	if b == nil {
		return Never, nil
	}
	k, stored := b.Cursor().First()
	if k == nil {
		return Never, nil
	}
	at, _, err := decodeExpiryItem(k, stored)
	return at, err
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
	k := expiryKey(key, v.Expires)
	return w.delete(expiryKind, k, w.get(expiryKind, k))
}

// indexExpiry adds a value to the index, unless at is Never.
func indexExpiry(w *bucketWriter, key []byte, at entry.LoggedTime) error {
	if at == Never {
		return nil
	}
	k := expiryKey(key, at)
	return w.put(expiryKind, k, nil, indexValue(k))
}
