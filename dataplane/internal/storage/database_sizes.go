package storage

import (
	"bytes"
	"sync"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition/database"
)

// countStep is how many keys one scan counts. A longer scan could delay a flush.
const countStep = 10_000

// reservedCount counts the reserved keys of a partition by database. No file has these numbers. So scans count each key
// once, in steps, and Apply keeps the counted range up to date. Partition.mu guards the fields but step.
type reservedCount struct {
	step sync.Mutex // one step runs at a time; it is locked before Partition.mu

	keys       database.Sizes // element 0 has the reserved keys of no database
	next       []byte         // keys has the reserved keys below this one
	isComplete bool           // keys has all reserved keys
	isScanning bool
	missed     []keyChange // the changes from next on, while a step scans
}

// keyChange is the creation or the deletion of a key.
type keyChange struct {
	key      []byte
	sequence uint64
	delta    int64
}

// record notes a write of the entry with a sequence.
func (c *reservedCount) record(w *entry.Entry, sequence uint64) {
	if !database.IsReserved(w.Key) || w.Existed == (w.Kind == entry.Put) {
		return
	}
	change := keyChange{key: w.Key, sequence: sequence, delta: 1}
	if w.Existed {
		change.delta = -1
	}
	if !c.apply(change) && c.isScanning {
		c.missed = append(c.missed, change)
	}
}

// apply applies a change, and returns true, if its key is in the counted range.
func (c *reservedCount) apply(change keyChange) bool {
	if !c.isComplete && bytes.Compare(change.key, c.next) >= 0 {
		return false
	}
	n, _, _ := database.Split(change.key)
	c.keys[n] += change.delta
	return true
}

// DatabaseSizes returns the number of keys in each database, at one point in time. It does not read the file. ok is
// false until CountDatabases has counted all reserved keys.
func (p *Partition) DatabaseSizes() (sizes database.Sizes, ok bool) {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.databaseSizesLocked()
}

func (p *Partition) databaseSizesLocked() (sizes database.Sizes, ok bool) {
	sizes = p.reserved.keys
	sizes[0] = p.sizeLocked().Keys
	for _, keys := range p.reserved.keys {
		sizes[0] -= keys
	}
	return sizes, p.reserved.isComplete
}

// CountDatabases counts the next reserved keys for DatabaseSizes. It returns false at once if another call is counting.
func (p *Partition) CountDatabases(reader Reader) (hasCounted bool, _ error) {
	c := &p.reserved
	if !c.step.TryLock() {
		return false, nil
	}
	defer c.step.Unlock()
	if c.isComplete { // only the holder of step changes isComplete and next
		return true, nil
	}
	p.mu.Lock()
	c.isScanning = true
	p.mu.Unlock()
	found, err := p.scanReserved(reader, c.next)
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil {
		c.extend(&found)
	}
	c.isScanning = false
	c.missed = nil
	return err == nil, err
}

// countedRange is the result of one step.
type countedRange struct {
	keys    database.Sizes
	next    []byte // nil if no reserved key follows
	applied uint64 // the sequence of the last entry that the scan has shown
}

func (c *reservedCount) extend(found *countedRange) {
	c.keys.Add(&found.keys)
	c.next = found.next
	c.isComplete = found.next == nil
	for _, change := range c.missed {
		if change.sequence > found.applied {
			c.apply(change)
		}
	}
}

// scanReserved counts up to countStep reserved keys, from a key on. nil stands for the first one.
func (p *Partition) scanReserved(reader Reader, from []byte) (found countedRange, _ error) {
	s, err := p.Scan(reader, []byte(database.ReservedEnd))
	if err != nil {
		return found, err
	}
	defer s.Close()
	if from == nil {
		from = []byte(database.Reserved)
	}
	err = s.Seek(from)
	for i := 0; err == nil && s.Key() != nil && i < countStep; i++ {
		n, _, _ := database.Split(s.Key())
		found.keys[n]++
		err = s.Next()
	}
	if err == nil {
		found.next = bytes.Clone(s.Key())
		found.applied = s.Applied()
	}
	return found, err
}
