package storage

import (
	"bytes"
	"fmt"

	"github.com/tidwall/btree"
	"go.etcd.io/bbolt"

	"github.com/holdfast-io/holdfast/dataplane/entry"
)

// Scan reads a partition's keys in order, as they were at one instant. Its user must close it soon,
// and must not wait for anything else meanwhile: the file cannot reuse free space, and a flush that
// needs a larger memory map waits. That flush blocks new scans, so a user of several scans must
// begin them in the order of their partitions. A Scan is not safe for concurrent use.
type Scan struct {
	partition *Partition
	tables    [2]tableCursor // of the mutable and the immutable memtable
	file      fileCursor
	applied   uint64       // the sequence of the last entry that the scan shows
	key       []byte       // the current one; nil at the end
	entry     *entry.Entry // of the current key; nil: it is in the file
}

// ScanItem is a key of a Scan with its value.
type ScanItem struct {
	Key     []byte
	Version entry.Version
	Size    int    // of the value, in bytes
	Value   []byte // nil unless asked for
}

// Scan begins a scan. Seek moves it to its first key.
func (p *Partition) Scan() (*Scan, error) {
	for {
		p.mu.RLock()
		f, flushes := p.file, p.fileExpiries.flushCount
		p.mu.RUnlock()
		s := &Scan{partition: p, file: fileCursor{file: f}}
		if err := s.file.begin(); err != nil {
			if p.wasCompacted(f, err) {
				continue
			}
			return nil, p.reportError("scan", err)
		}
		// A flush that ends now would move entries from a memtable to the file, after the file's
		// transaction has begun.
		if s.copyTables(flushes) {
			return s, nil
		}
		s.Close()
	}
}

// copyTables takes the memtables, unless the partition's file has changed since the number of flushes
// was read.
func (s *Scan) copyTables(flushes uint64) bool {
	p := s.partition
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.file != s.file.file || p.fileExpiries.flushCount != flushes {
		return false
	}
	s.applied = p.applied.Sequence
	for i, t := range [2]*memtable{&p.mutable, &p.immutable} {
		if t.sort(); t.sorted != nil {
			s.tables[i].iterator = t.sorted.Copy().Iter()
			s.tables[i].exists = true
		}
	}
	return true
}

// Close ends the scan.
func (s *Scan) Close() { s.file.end() }

// Applied returns the sequence of the last entry that the scan shows.
func (s *Scan) Applied() uint64 { return s.applied }

// Key returns the current key, or nil at the end. It is valid until the next call of Seek or Next.
func (s *Scan) Key() []byte { return s.key }

// Seek moves to the first key that is not less than the given one.
func (s *Scan) Seek(key []byte) error {
	for i := range s.tables {
		s.tables[i].seek(key)
	}
	if err := s.file.seek(key); err != nil {
		return s.partition.reportError("scan", err)
	}
	return s.skipDeleted()
}

// Next moves to the next key.
func (s *Scan) Next() error {
	if err := s.pass(); err != nil {
		return err
	}
	return s.skipDeleted()
}

// skipDeleted makes the smallest key that has a value the current one.
func (s *Scan) skipDeleted() error {
	for {
		s.key, s.entry = nil, nil
		for i := range s.tables {
			if e := s.tables[i].current; e != nil && (s.key == nil || bytes.Compare(e.Key, s.key) < 0) {
				s.key, s.entry = e.Key, e
			}
		}
		if k := s.file.key; k != nil && (s.key == nil || bytes.Compare(k, s.key) < 0) {
			s.key, s.entry = k, nil
		}
		if s.entry == nil || s.entry.Kind == entry.Put {
			return nil
		}
		if err := s.pass(); err != nil {
			return err
		}
	}
}

// pass moves all cursors beyond the current key.
func (s *Scan) pass() error {
	inFile := s.file.key != nil && bytes.Equal(s.file.key, s.key)
	for i := range s.tables {
		if t := &s.tables[i]; t.current != nil && bytes.Equal(t.current.Key, s.key) {
			t.next()
		}
	}
	if !inFile {
		return nil
	}
	return s.partition.reportError("scan", s.file.next())
}

// Item returns the current key with its version, and with its value if asked for. The caller must
// not change them.
func (s *Scan) Item(withValue bool) (ScanItem, error) {
	if e := s.entry; e != nil {
		i := ScanItem{Key: e.Key, Version: e.Version(), Size: len(e.Value)}
		if withValue {
			i.Value = e.Value
		}
		return i, nil
	}
	i, err := s.file.item(withValue)
	return i, s.partition.reportError("scan", err)
}

// tableCursor reads a copy of a memtable.
type tableCursor struct {
	exists   bool
	iterator btree.IterG[*entry.Entry]
	current  *entry.Entry // nil at the end
}

func (t *tableCursor) seek(key []byte) {
	if t.exists {
		t.take(t.iterator.Seek(&entry.Entry{Key: key}))
	}
}

func (t *tableCursor) next() { t.take(t.iterator.Next()) }

func (t *tableCursor) take(found bool) {
	if t.current = nil; found {
		t.current = t.iterator.Item()
	}
}

// fileCursor reads a partition's file.
type fileCursor struct {
	file    *partitionFile // nil: there is none
	tx      *bbolt.Tx
	cursor  *bbolt.Cursor
	key     []byte // a copy: reading the memory map may fail; nil at the end
	buffer  []byte // of key
	stored  []byte
	started bool
}

func (c *fileCursor) begin() error {
	if c.file == nil {
		return nil
	}
	if c.file.corrupt.Load() {
		return fmt.Errorf("%s: %w: keys may be hidden by the corruption", c.file.path, ErrCorrupt)
	}
	return recoverFault(c.file.path, func() error {
		committed := c.file.committedTx.Load()
		tx, err := c.file.db.Begin(false)
		if err != nil {
			return err
		}
		defer func() {
			if c.tx == nil { // after an error, or a panic of bbolt
				_ = tx.Rollback() // a read transaction has nothing to lose
			}
		}()
		if err := c.file.checkCurrent(tx, committed); err != nil {
			return err
		}
		c.cursor = tx.Bucket(dataBucket).Cursor()
		c.tx = tx
		return nil
	})
}

func (c *fileCursor) end() {
	if c.tx != nil {
		_ = c.tx.Rollback() // a read transaction has nothing to lose
		c.tx = nil
	}
}

func (c *fileCursor) seek(key []byte) error {
	c.started = false
	return c.move(func() (k, stored []byte) { return c.cursor.Seek(key) })
}

func (c *fileCursor) next() error { return c.move(c.cursor.Next) }

// move takes the item that a movement of the cursor finds, and checks it.
func (c *fileCursor) move(to func() (key, stored []byte)) error {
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
			return fmt.Errorf("%w: keys out of order: %q after %q", ErrCorrupt, k, c.buffer)
		}
		c.buffer = append(c.buffer[:0], k...)
		c.key, c.stored, c.started = c.buffer, stored, true
		return nil
	})
}

func (c *fileCursor) item(withValue bool) (i ScanItem, err error) {
	err = recoverFault(c.file.path, func() (err error) {
		i.Key = bytes.Clone(c.key)
		if !withValue {
			i.Version, err = decodeVersion(c.key, c.stored)
			i.Size = valueLength(c.stored)
			return err
		}
		i.Value, i.Version, err = decodeValue(c.key, c.stored)
		i.Value, i.Size = bytes.Clone(i.Value), len(i.Value)
		return err
	})
	return i, err
}
