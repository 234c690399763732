package partitionfile

import (
	"bytes"
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// Lookup returns the version of a key's value.
func (f *File) Lookup(reader Reader, key []byte) (version entry.Version, found bool, err error) {
	found, err = f.find(reader, key, func(_ *mappedTx, stored []byte) (err error) {
		version, err = decodeVersion(key, stored)
		return err
	})
	return version, found, err
}

// AnySize is the maxSize of a read without a limit.
const AnySize = 0

// OnlySize is the maxSize of a read that needs no value.
const OnlySize = -1

// Get returns a copy of a key's value, and its version. For a value of more than maxSize bytes, Get
// returns only the size, and verifies only the header.
func (f *File) Get(
	reader Reader, key []byte, maxSize int,
) (value []byte, size int, version entry.Version, found bool, err error) {
	found, err = f.find(reader, key, func(tx *mappedTx, stored []byte) (err error) {
		if length := valueLength(stored); maxSize != AnySize && length > maxSize {
			size = length
			version, err = decodeVersion(key, stored)
			return err
		}
		value, version, err = decodeValue(key, tx.load(stored))
		value = bytes.Clone(value)
		return err
	})
	return value, size, version, found, err
}

// Load brings the pages that Lookup needs for a key into the page cache. With withValue, it loads those for Get.
func (f *File) Load(reader Reader, key []byte, withValue bool) error {
	_, err := f.find(reader, key, func(tx *mappedTx, stored []byte) error {
		if withValue {
			tx.load(stored)
		}
		return nil
	})
	return err
}

// find passes the stored value of a key to decode, if the key has one. In a file that is known to be corrupt,
// find reports no key as absent: several corrupt keys, or an item that a flush has moved to another page, can
// hide a key from findItem.
func (f *File) find(reader Reader, key []byte, decode func(tx *mappedTx, stored []byte) error) (found bool, err error) {
	err = f.viewValues(reader, func(c *cursor) error {
		stored, err := findItem(c, dataKind, key)
		if err != nil {
			return err
		}
		if found = stored != nil; found {
			return decode(c.tx, stored)
		}
		if f.corrupt.Load() {
			return fmt.Errorf("key %q of bucket %s: %w", key, dataBucket, errMayBeHidden)
		}
		return nil
	})
	return found && err == nil, err
}

// findItem returns the value of a key in a bucket, or nil if there is none. It reports a key as absent only if the
// items on both sides are valid and in order, because a corrupt key cannot be found and may mislead the search for
// others.
//
// The offsets in bbolt's pages have no checksum. Corruption there can hide a key until the scrub
// finds the corruption.
func findItem(c *cursor, kind bucketKind, key []byte) ([]byte, error) {
	k, stored := c.Seek(key)
	if bytes.Equal(k, key) && k != nil {
		return stored, nil
	}

	previous := c.Prev
	if k == nil {
		previous = c.Last
	} else if err := checkNeighbour(kind, k, stored); err != nil {
		return nil, fmt.Errorf("key %q cannot be ruled out: %w", key, err)
	}
	left, stored := previous()
	if left != nil {
		if err := checkNeighbour(kind, left, stored); err != nil {
			return nil, fmt.Errorf("key %q cannot be ruled out: %w", key, err)
		}
	}

	isLeftInOrder := left == nil || bytes.Compare(left, key) < 0
	isRightInOrder := k == nil || bytes.Compare(k, key) >= 0
	if !isLeftInOrder || !isRightInOrder {
		return nil, fmt.Errorf("%w: keys out of order: %q is searched between %q and %q", disk.ErrCorrupt, key, left, k)
	}
	return nil, nil
}

// checkNeighbour verifies an item beside an absent key. For a value, which may be large, checkNeighbour
// reads only the header.
func checkNeighbour(kind bucketKind, key, stored []byte) error {
	if kind != dataKind {
		return checkItem(kind, key, stored)
	}
	_, err := decodeVersion(key, stored)
	return err
}

// Iterator reads the values of a file in key order, in one read transaction. The zero value is an
// iterator without keys. An Iterator is not safe for concurrent use.
type Iterator struct {
	file    *File
	tx      *mappedTx // nil without a file, and after Close
	cursor  *cursor
	key     []byte // a copy, because a read of the memory map may fail
	buffer  []byte // the reused memory of key
	stored  []byte
	started bool
}

// Key returns the current key, or nil at the end. The key is valid until the next Seek or Next.
func (c *Iterator) Key() []byte { return c.key }

// ScanItem is a key of a scan with its value.
type ScanItem struct {
	Key     []byte
	Version entry.Version
	Size    int    // the length of the value, even if Value is nil
	Value   []byte // nil unless the caller asked for it
}

// Begin begins to read a file. The caller must close the iterator soon: the file cannot reuse free pages
// meanwhile.
func (c *Iterator) Begin(f *File, reader Reader) error {
	c.file = f
	if f.corrupt.Load() {
		return fmt.Errorf("%s: %w", f.path, errMayBeHidden)
	}

	err := recoverFault(f.path, func() (err error) {
		if c.tx, err = f.beginRead(reader); err == nil {
			c.cursor = c.tx.values()
		}
		return err
	})
	if err != nil {
		c.Close()
	}
	return err
}

// Close ends the transaction.
func (c *Iterator) Close() {
	if c.tx != nil {
		c.file.endRead(c.tx)
		c.tx = nil
	}
}

// Seek moves to the first key that is not less than the given one.
func (c *Iterator) Seek(key []byte) error {
	c.started = false
	return c.move(func() (k, stored []byte) { return c.cursor.Seek(key) })
}

// Next moves to the next key.
func (c *Iterator) Next() error { return c.move(c.cursor.Next) }

// move takes the item that a movement of the cursor finds, and checks the order of the keys.
func (c *Iterator) move(to func() (key, stored []byte)) error {
	if c.tx == nil {
		return nil
	}

	return recoverFault(c.file.path, func() error {
		k, stored := to()
		if k == nil {
			c.key = nil
			return nil
		}
		if c.started && bytes.Compare(k, c.buffer) <= 0 {
			return fmt.Errorf("%w: keys out of order: %q after %q", disk.ErrCorrupt, k, c.buffer)
		}

		c.buffer = append(c.buffer[:0], k...)
		c.key = c.buffer
		c.stored = stored
		c.started = true
		return nil
	})
}

// Item returns a copy of the current key and its version. The value is included if it is at most maxSize bytes long.
func (c *Iterator) Item(maxSize int) (i ScanItem, err error) {
	err = recoverFault(c.file.path, func() (err error) {
		i.Key = bytes.Clone(c.key)
		if maxSize < 0 || valueLength(c.stored) > maxSize {
			i.Version, err = decodeVersion(c.key, c.stored)
			i.Size = valueLength(c.stored)
			return err
		}

		i.Value, i.Version, err = decodeValue(c.key, c.tx.load(c.stored))
		i.Size = len(i.Value)
		i.Value = bytes.Clone(i.Value)
		return err
	})
	return i, err
}
