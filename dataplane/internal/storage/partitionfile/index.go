package partitionfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// The expiry bucket is an index by time. It contains one item for each value that expires:
//
//	key:   logged time 8 (big-endian), then the value's key
//	value: checksum 4 of the key

// Never is the expiry of a value without a TTL, and the next expiry if no value has a TTL.
const Never entry.LoggedTime = 0

// indexTimeSize is the size of the logged time at the start of an index key.
const indexTimeSize = 8

func indexKey(at entry.LoggedTime, key []byte) []byte {
	b := make([]byte, 0, indexTimeSize+len(key))
	b = binary.BigEndian.AppendUint64(b, uint64(at))
	return append(b, key...)
}

func indexValue(key []byte) []byte {
	return binary.LittleEndian.AppendUint32(make([]byte, 0, crc32.Size), disk.Checksum(key))
}

// decodeIndexItem verifies an item of the index, and returns its time.
func decodeIndexItem(k, stored []byte) (entry.LoggedTime, error) {
	if len(stored) != crc32.Size || binary.LittleEndian.Uint32(stored) != disk.Checksum(k) {
		return 0, fmt.Errorf("item %x of bucket %s: %w: wrong checksum", k, expiryBucket, disk.ErrCorrupt)
	}
	if len(k) <= indexTimeSize {
		return 0, fmt.Errorf("item of bucket %s: %w: its key has %d bytes", expiryBucket, disk.ErrCorrupt, len(k))
	}
	return entry.LoggedTime(binary.BigEndian.Uint64(k)), nil
}

// scanIndex returns copies of up to limit index keys whose times are not later than until. It begins behind the index
// key in after, or at the start if that is nil. next is the time of the first item that it did not return, or Never.
func scanIndex(
	tx *mappedTx, after []byte, limit int, until entry.LoggedTime,
) (due [][]byte, next entry.LoggedTime, err error) {
	c := tx.cursor(expiryBucket)
	if c == nil {
		return nil, Never, nil
	}

	k, stored := c.Seek(after)
	if after != nil && bytes.Equal(k, after) {
		k, stored = c.Next()
	}
	for ; k != nil; k, stored = c.Next() {
		at, err := decodeIndexItem(k, stored)
		if err != nil {
			return due, Never, err
		}
		if len(due) >= limit || at > until {
			return due, at, nil
		}
		due = append(due, bytes.Clone(k))
	}
	return due, Never, nil
}

// ExpiryScan is a place in the expiry bucket. A flush makes it invalid.
type ExpiryScan struct {
	Next  entry.LoggedTime // expiry of the next item, or Never
	after []byte           // Expired has returned the items up to this key
}

// Expired continues a scan, and returns up to limit keys whose values expire no later than until. It also loads the
// pages that Lookup needs for these keys.
//
// The results are valid even after an error. With ErrCold, both the keys and the scan end before the first key that
// needs the disk. If a key is unreadable, the keys end before it, but the scan continues after it.
func (f *File) Expired(
	reader Reader, scan ExpiryScan, until entry.LoggedTime, limit int,
) (keys [][]byte, rest ExpiryScan, err error) {
	err = f.view(reader, func(tx *mappedTx) error {
		due, next, err := scanIndex(tx, scan.after, limit, until)
		if err != nil {
			return err
		}

		values := tx.values()
		var ahead lookahead
		for i, item := range due {
			ahead.advance(tx, len(due)-i, func(j int) { values.Get(due[i+j][indexTimeSize:]) })
			key := item[indexTimeSize:]
			err := f.loadKey(values, key)
			if errors.Is(err, ErrCold) {
				return err
			}

			// A CacheOnly scan returns even a damaged key, because the caller's Lookup then reports the damage.
			scan.after = item
			if err != nil && reader != CacheOnly {
				return err
			}
			keys = append(keys, key)
		}
		scan.Next = next
		return nil
	})
	return keys, scan, err
}

// loadKey loads the pages that Lookup needs for a key. It recovers from a fault itself, so that the failure of one key
// does not end the caller's transaction.
func (f *File) loadKey(values *cursor, key []byte) error {
	return recoverFault(f.path, func() error {
		_, err := findItem(values, dataKind, key)
		return err
	})
}

// NextExpiry returns the earliest expiry in the file, or Never.
func (f *File) NextExpiry(reader Reader) (at entry.LoggedTime, err error) {
	err = f.view(reader, func(tx *mappedTx) error {
		_, at, err = scanIndex(tx, nil /* after */, 0 /* limit */, Never)
		return err
	})
	return at, err
}

// ExpiringKeys passes the key of each value with a TTL to visit. The key is valid only during the call.
func (f *File) ExpiringKeys(reader Reader, visit func(key []byte)) error {
	return f.view(reader, func(tx *mappedTx) error {
		c := tx.cursor(expiryBucket)
		if c == nil {
			return nil
		}
		return c.ForEach(func(k, stored []byte) error {
			if _, err := decodeIndexItem(k, stored); err != nil {
				return err
			}
			visit(k[indexTimeSize:])
			return nil
		})
	})
}

// FilterExpiring returns those keys whose values have a TTL.
func (f *File) FilterExpiring(reader Reader, keys [][]byte) (expiring [][]byte, err error) {
	err = f.view(reader, func(tx *mappedTx) error {
		values := tx.values()
		var ahead lookahead
		for i, key := range keys {
			ahead.advance(tx, len(keys)-i, func(j int) { values.Get(keys[i+j]) })
			expires, err := storedExpiry(values, key)
			if err != nil {
				return err
			}
			if expires != Never {
				expiring = append(expiring, key)
			}
		}
		return nil
	})
	return expiring, err
}

// storedExpiry returns when the value of a key expires. It returns Never if there is no value.
func storedExpiry(values *cursor, key []byte) (entry.LoggedTime, error) {
	stored := values.Get(key)
	if stored == nil {
		return Never, nil
	}
	version, err := decodeVersion(key, stored)
	return version.Expires, err
}

// indexChange adds an item to the index, or removes one.
type indexChange struct {
	key       []byte
	isRemoval bool
}

// indexChanges returns how writes change the index, in key order. It reads no value if the file has no index.
func indexChanges(tx *mappedTx, writes []*entry.Entry) (changes []indexChange, err error) {
	hasIndex := tx.cursor(expiryBucket) != nil // without an index, no stored value has a TTL
	var values *cursor
	if hasIndex {
		values = tx.values()
	}

	var ahead lookahead
	for i, e := range writes {
		oldExpiry := Never
		if hasIndex {
			ahead.advance(tx, len(writes)-i, func(j int) { values.Get(writes[i+j].Key) })
			if oldExpiry, err = storedExpiry(values, e.Key); err != nil {
				return nil, err
			}
		}
		changes = appendIndexChanges(changes, e, oldExpiry)
	}

	slices.SortFunc(changes, func(a, b indexChange) int { return bytes.Compare(a.key, b.key) })
	return changes, nil
}

// appendIndexChanges appends the changes for one write, which replaces a value that expires at oldExpiry.
func appendIndexChanges(changes []indexChange, e *entry.Entry, oldExpiry entry.LoggedTime) []indexChange {
	if e.Kind == entry.Put && e.Expires == oldExpiry {
		return changes
	}
	if oldExpiry != Never {
		changes = append(changes, indexChange{key: indexKey(oldExpiry, e.Key), isRemoval: true})
	}
	if e.Kind == entry.Put && e.Expires != Never {
		changes = append(changes, indexChange{key: indexKey(e.Expires, e.Key)})
	}
	return changes
}

// put writes the change. old is the item that the index currently stores under the key, or nil.
func (c indexChange) put(w *bucketWriter, old []byte) error {
	if c.isRemoval {
		return w.delete(expiryKind, c.key, old)
	}
	return w.put(expiryKind, c.key, old, indexValue(c.key))
}

// addToIndex adds a value to the index, unless at is Never.
func addToIndex(w *bucketWriter, key []byte, at entry.LoggedTime) error {
	if at == Never {
		return nil
	}
	k := indexKey(at, key)
	return w.put(expiryKind, k, w.load(expiryKind, k), indexValue(k))
}
