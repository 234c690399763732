package storage

import (
	"maps"
	"slices"
	"sync"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/partition/database"
)

// expiringCount counts the keys with a TTL in each database, starting when the count is first requested. An entry
// does not record whether the value that it replaces had a TTL, and Apply must not read the file. Apply therefore only
// notes such a key, and the next request or flush looks it up.
type expiringCount struct {
	// readMu is held while the count reads the file. A flush acquires it before writing, so that the file keeps the
	// values that the count has yet to read. readMu is locked before Partition.mu.
	readMu sync.Mutex

	// Partition.mu guards the fields below. A change of isComplete requires readMu too, so either lock suffices to
	// read it.
	isActive   bool           // the count has been requested, so Apply keeps it up to date
	isComplete bool           // keys also counts the keys in the file's expiry index
	keys       database.Sizes // the count, which still includes the old values of the keys in replaced
	replaced   [][]byte       // keys whose value in the file is superseded by a memtable
}

func hasTTL(e *entry.Entry) bool { return e.Kind == entry.Put && e.Expires != partitionfile.Never }

// countKey adds delta to the size of the database that a key belongs to, if any.
func countKey(sizes *database.Sizes, key []byte, delta int64) {
	if n, _, ok := database.Split(key); ok {
		sizes[n] += delta
	}
}

// recordExpiring updates the count for a write that is about to enter the memtable. The caller holds mu.
func (p *Partition) recordExpiring(w *entry.Entry) {
	c := &p.expiring
	if !c.isActive {
		return
	}
	db, _, ok := database.Split(w.Key)
	if !ok {
		return // the key belongs to no database
	}

	oldMayHaveTTL := !c.isComplete || c.keys[db] > 0
	if w.Existed && oldMayHaveTTL {
		old := p.mutable.entries[string(w.Key)]
		if old == nil {
			old = p.immutable.entries[string(w.Key)]
		}
		if old == nil { // the old value is in the file, so subtractReplaced looks it up later
			c.replaced = append(c.replaced, w.Key)
		} else if hasTTL(old) {
			c.keys[db]--
		}
	}

	if hasTTL(w) {
		c.keys[db]++
	}
}

// ExpiringSizes returns the number of keys in each database, and how many of them have a TTL, at one point in time.
// ok is false until CountDatabases has finished, and while another call or a flush is counting.
//
// The call may wait for the disk: the first one starts the count by reading the file's expiry index, and later ones
// look up the values that were replaced since.
func (p *Partition) ExpiringSizes(reader Reader) (keys, expiring database.Sizes, ok bool, _ error) {
	c := &p.expiring
	if !c.readMu.TryLock() {
		return database.Sizes{}, database.Sizes{}, false, nil
	}
	defer c.readMu.Unlock()

	if !c.isComplete { // only the holder of readMu changes isComplete
		if err := p.beginExpiringCount(reader); err != nil {
			p.resetExpiringCount()
			return database.Sizes{}, database.Sizes{}, false, err
		}
	}

	p.mu.RLock()
	keys, ok = p.databaseSizesLocked()
	expiring = c.keys
	replaced := c.replaced
	p.mu.RUnlock()

	// Apply keeps changing c.keys during the lookup, so the result is the copy from above plus the correction.
	change, err := p.subtractReplaced(reader, replaced)
	if err != nil {
		return keys, expiring, false, err
	}
	expiring.Add(&change)
	return keys, expiring, ok, nil
}

// beginExpiringCount counts the memtables, and the keys of the file's index that the memtables do not hide. A running
// flush changes only hidden keys. The caller holds readMu.
func (p *Partition) beginExpiringCount(reader Reader) error {
	c := &p.expiring
	p.mu.Lock()
	c.isActive = true
	mutable := maps.Clone(p.mutable.entries)
	immutable := p.immutable.entries
	p.mu.Unlock()

	var found database.Sizes
	err := p.readFile("count the keys with a TTL", func(f *partitionfile.File) error {
		found = database.Sizes{} // readFile may call this function again
		return f.ExpiringKeys(reader, func(key []byte) {
			if mutable[string(key)] == nil && immutable[string(key)] == nil {
				countKey(&found, key, 1)
			}
		})
	})
	if err != nil {
		return err
	}

	inMemory := countExpiringEntries(mutable, immutable)
	found.Add(&inMemory)

	p.mu.Lock()
	defer p.mu.Unlock()
	c.keys.Add(&found)
	c.isComplete = true
	return nil
}

// countExpiringEntries counts the keys whose newest entry in the two memtables has a TTL.
func countExpiringEntries(mutable, immutable map[string]*entry.Entry) (found database.Sizes) {
	for key, e := range immutable {
		if hasTTL(e) && mutable[key] == nil {
			countKey(&found, e.Key, 1)
		}
	}
	for _, e := range mutable {
		if hasTTL(e) {
			countKey(&found, e.Key, 1)
		}
	}
	return found
}

// subtractReplaced looks up keys, which must be a prefix of expiringCount.replaced, and removes those whose old value
// had a TTL from the count. It returns the resulting change. The caller holds readMu.
func (p *Partition) subtractReplaced(reader Reader, keys [][]byte) (change database.Sizes, _ error) {
	for chunk := range slices.Chunk(keys, keysPerCount) {
		var expiring [][]byte
		err := p.readFile("look up replaced values", func(f *partitionfile.File) (err error) {
			expiring, err = f.FilterExpiring(reader, chunk)
			return err
		})
		if err != nil {
			return database.Sizes{}, err
		}
		for _, key := range expiring {
			countKey(&change, key, -1)
		}
	}

	c := &p.expiring
	p.mu.Lock()
	defer p.mu.Unlock()
	c.keys.Add(&change)
	clear(c.replaced[:len(keys)]) // the keys alias entries, which a flush frees
	c.replaced = c.replaced[len(keys):]
	return change, nil
}

// subtractAllReplaced looks up the replaced values before a flush overwrites them. This costs little, because the
// flush reads the same pages next.
func (p *Partition) subtractAllReplaced() {
	c := &p.expiring
	c.readMu.Lock()
	defer c.readMu.Unlock()

	p.mu.RLock()
	replaced := c.replaced
	p.mu.RUnlock()
	if _, err := p.subtractReplaced(partitionfile.ForFlush, replaced); err != nil {
		p.resetExpiringCount() // a count must not fail a flush
	}
}

// resetExpiringCount makes the next request count again. The caller holds readMu.
func (p *Partition) resetExpiringCount() {
	c := &p.expiring
	p.mu.Lock()
	defer p.mu.Unlock()
	c.isActive = false
	c.isComplete = false
	c.keys = database.Sizes{}
	c.replaced = nil
}
