package partitionfile

import (
	"bytes"
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// Iterator reads the values of a file in either order of their keys, in one read transaction. The zero value is an
// iterator without keys. An Iterator is not safe for concurrent use.
type Iterator struct {
	file   *File
	tx     *mappedTx // nil without a file, and after Close
	cursor *cursor
	key    []byte // a copy, because a read of the memory map may fail
	buffer []byte // the reused memory of key
	stored []byte // the stored value of key, in the memory map

	// These fields are decoded from the header of stored.
	version  entry.Version
	headSize int
}

// ScanItem is a key of a scan with its value.
type ScanItem struct {
	Key     []byte
	Version entry.Version
	Size    int    // the length of the value, even if Value is nil
	Value   []byte // nil unless the caller asked for it
}

// Begin begins to read a file. The caller must close the iterator soon: the file cannot reuse free pages
// meanwhile.
func (it *Iterator) Begin(f *File, reader Reader) error {
	it.file = f
	if f.corrupt.Load() {
		return fmt.Errorf("%s: %w", f.path, errMayBeHidden)
	}

	err := recoverFault(f.path, func() (err error) {
		if it.tx, err = f.beginRead(reader); err != nil {
			return err
		}
		it.cursor = it.tx.values()
		return nil
	})
	if err != nil {
		it.Close()
	}
	return err
}

// Close ends the transaction.
func (it *Iterator) Close() {
	if it.tx != nil {
		it.file.endRead(it.tx)
		it.tx = nil
	}
}

// IsOpen reports whether the iterator has begun, and is not closed yet.
func (it *Iterator) IsOpen() bool { return it.tx != nil }

// Key returns the current key, or nil beyond either end. The key is valid until the iterator moves.
func (it *Iterator) Key() []byte { return it.key }

// Version returns the version of the current key.
func (it *Iterator) Version() entry.Version { return it.version }

// Seek moves to the first key that is not less than the given one.
func (it *Iterator) Seek(key []byte) error {
	it.key = nil
	return it.move(forward, func() (k, stored []byte) {
		it.cursor.search(key)
		must(verifyLeft(it.cursor, dataKind, key))
		return it.cursor.moveToItem(forward)
	})
}

// SeekBefore moves to the last key that is less than the given one. With nil, it moves to the last key of the file.
func (it *Iterator) SeekBefore(key []byte) error {
	if key == nil {
		it.key = nil
		return it.move(backward, it.cursor.Last)
	}

	// A corrupt key on either side could mislead the search, and Seek verifies both.
	if err := it.Seek(key); err != nil {
		return err
	}
	return it.Prev()
}

// Next moves to the next key.
func (it *Iterator) Next() error { return it.move(forward, it.cursor.Next) }

// Prev moves to the previous key.
func (it *Iterator) Prev() error { return it.move(backward, it.cursor.Prev) }

// move runs a movement of the cursor, and makes the item that it finds the current one. It verifies the key even if
// the caller skips the item, because a corrupt key could end a scan early.
func (it *Iterator) move(direction int, to func() (key, stored []byte)) error {
	if it.tx == nil {
		return nil // a zero or closed iterator has nothing to read
	}

	return recoverFault(it.file.path, func() (err error) {
		k, stored := to()
		if k == nil {
			it.key = nil
			return nil
		}
		if it.key != nil && bytes.Compare(k, it.key) != direction {
			return fmt.Errorf("%w: keys out of order: %q beside %q", disk.ErrCorrupt, k, it.key)
		}

		if it.version, it.headSize, err = decodeValueHeader(k, stored); err != nil {
			return err
		}

		it.buffer = append(it.buffer[:0], k...)
		it.key = it.buffer
		it.stored = stored
		return nil
	})
}

// Item returns a copy of the current key and its version. The value is included if it is at most maxSize bytes long.
// With a negative maxSize, the value is never included.
func (it *Iterator) Item(maxSize int) (i ScanItem, err error) {
	i = ScanItem{Key: bytes.Clone(it.key), Version: it.version, Size: len(it.stored) - it.headSize - checksumsSize}
	if maxSize < 0 || i.Size > maxSize {
		return i, nil
	}

	err = recoverFault(it.file.path, func() error {
		value, err := verifyValue(it.key, it.cursor.loadValue(it.stored), it.headSize)
		i.Value = bytes.Clone(value)
		return err
	})
	return i, err
}
