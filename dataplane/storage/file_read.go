package storage

import (
	"bytes"
	"fmt"

	"go.etcd.io/bbolt"

	"github.com/holdfast-io/holdfast/dataplane/entry"
)

// lookup returns the version of a key's value.
func (f *partitionFile) lookup(key []byte) (version entry.Version, found bool, err error) {
	err = f.view(func(tx *bbolt.Tx) error {
		stored, err := f.findValue(tx, key)
		if stored == nil || err != nil {
			return err
		}
		found = true
		version, err = decodeVersion(key, stored)
		return err
	})
	return version, found && err == nil, err
}

// get returns a copy of a key's value, and its version.
func (f *partitionFile) get(key []byte) (value []byte, version entry.Version, found bool, err error) {
	value, _, version, found, err = f.getUpTo(key, 0)
	return value, version, found, err
}

// getUpTo is get with a limit: of a value of more than maxSize bytes it returns only the size.
// maxSize 0 means no limit.
func (f *partitionFile) getUpTo(key []byte, maxSize int) (value []byte, size int, version entry.Version, found bool, err error) {
	err = f.view(func(tx *bbolt.Tx) error {
		stored, err := f.findValue(tx, key)
		if stored == nil || err != nil {
			return err
		}
		found = true
		if value, version, err = decodeValue(key, stored); maxSize > 0 && len(value) > maxSize {
			value, size = nil, len(value)
		}
		value = bytes.Clone(value)
		return err
	})
	return value, size, version, found && err == nil, err
}

// findItem returns the value of a key in a bucket; nil if there is none. It reports a key as
// absent only if the items on both sides are valid and in order: a corrupt key cannot be found,
// and can mislead the search for others.
//
// The offsets in bbolt's pages have no checksum. Corruption there can hide a key until the scrub
// finds it.
func findItem(b *bbolt.Bucket, key []byte, check func(key, stored []byte) error) ([]byte, error) {
	c := b.Cursor()
	k, stored := c.Seek(key)
	if bytes.Equal(k, key) && k != nil {
		if stored == nil { // a corrupt page marks the item as a bucket
			return nil, fmt.Errorf("%w: key %q has no value", ErrCorrupt, key)
		}
		return stored, nil
	}
	previous := c.Prev
	if k == nil {
		previous = c.Last
	} else if err := check(k, stored); err != nil {
		return nil, fmt.Errorf("key %q cannot be ruled out: %w", key, err)
	}
	left, stored := previous()
	if left != nil {
		if err := check(left, stored); err != nil {
			return nil, fmt.Errorf("key %q cannot be ruled out: %w", key, err)
		}
	}
	if left != nil && bytes.Compare(left, key) >= 0 || k != nil && bytes.Compare(k, key) < 0 {
		return nil, fmt.Errorf("%w: keys out of order: %q is searched between %q and %q", ErrCorrupt, key, left, k)
	}
	return nil, nil
}

// findValue is findItem for the data bucket. In a file that is known to be corrupt it reports no
// key as absent: several corrupt keys, or an item that a flush has moved to another page, can
// hide a key from findItem.
func (f *partitionFile) findValue(tx *bbolt.Tx, key []byte) ([]byte, error) {
	stored, err := findItem(tx.Bucket(dataBucket), key, func(k, stored []byte) error {
		_, err := decodeVersion(k, stored)
		return err
	})
	if stored == nil && err == nil && f.corrupt.Load() {
		return nil, fmt.Errorf("%w: key %q may be hidden by the corruption", ErrCorrupt, key)
	}
	return stored, err
}

// loadDedupTable reads all sessions. It verifies that none is missing.
func (f *partitionFile) loadDedupTable() (dedupTable, error) {
	r := newDedupTable()
	err := f.view(func(tx *bbolt.Tx) error {
		sum := uint64(0)
		err := tx.Bucket(requestBucket).ForEach(func(k, v []byte) error {
			origin, s, err := decodeSessionItem(k, v)
			r.sessions[origin] = s
			sum += itemSum(dedupKind, k, v)
			return err
		})
		if err != nil {
			return err
		}
		return f.meta.sums.verify(dedupKind, sum)
	})
	return r, err
}
