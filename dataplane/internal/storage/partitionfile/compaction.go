package partitionfile

import (
	"cmp"
	"maps"
	"slices"
	"sync"
)

const (
	// maxChangedBytes is how many bytes of changed keys may wait to be copied again.
	maxChangedBytes = 1 << 20
	// fewChangedBytes is how many bytes of changed keys Copy aims to leave for Finish, which blocks flushes.
	fewChangedBytes = 4 << 10
	// maxCatchUpRounds limits the attempts to reach fewChangedBytes, because flushes may outpace the compaction.
	maxCatchUpRounds = 8
)

// Compaction copies a file without its free space. Flushes continue meanwhile, and report the keys that
// they change. The compaction copies those keys again. The caller calls Copy, and then Finish with its write
// lock held. After an error it calls Abort. A Compaction is not safe for concurrent use.
type Compaction struct {
	source    *File
	target    *fileBuilder
	position  scanPosition // everything before the position is copied
	changed   *changedKeys
	preloader preloader
}

// BeginCompaction begins to copy the file to a path. The caller holds the write lock, because a running flush
// would not report its changes.
func (f *File) BeginCompaction(path string, mapSize int64, pacer *Pacer) (*Compaction, error) {
	target, err := newFileBuilder(path, mapSize, pacer)
	if err != nil {
		return nil, err
	}
	target.file.ObserveWaits(f.cache.onWait)
	c := &Compaction{source: f, target: target, changed: &changedKeys{}, preloader: preloader{file: f, pacer: pacer}}
	f.compactionChanges.Store(c.changed)
	return c, nil
}

// Finish copies the last changes, compares the sums of both files, and syncs the new file. The caller
// holds the write lock. Afterwards it must rename the new file, and must not write to the old file again.
func (c *Compaction) Finish() (*File, error) {
	c.target.pacer = nil // pacing would prolong the time for which flushes are blocked
	if err := c.catchUp(); err != nil {
		return nil, err
	}

	var meta Meta
	err := c.source.view(ForMaintenance, func(tx *mappedTx) (err error) {
		meta, err = tx.meta()
		return err
	})
	if err != nil {
		return nil, err
	}
	for kind := range numBuckets {
		if err := meta.sums.verify(kind, c.target.sums[kind]); err != nil {
			return nil, err
		}
	}

	if err := c.target.seal(meta); err != nil {
		return nil, withoutCorruption(err)
	}
	c.target.file.filters.Store(c.source.filters.Load()) // the same items have the same Bloom filters
	return c.target.file, nil
}

// Abort closes the new file. It also removes the file, unless the caller has renamed it.
func (c *Compaction) Abort() error {
	c.source.compactionChanges.Store(nil)
	return c.target.Abort()
}

// copiedItem is an item to be copied. stored is nil if the key has been deleted.
type copiedItem struct {
	itemKey
	stored []byte
}

func (i *copiedItem) isDeleted() bool { return i.stored == nil }

func (i *copiedItem) size() int { return len(i.key) + len(i.stored) }

// Copy copies all items, and most of what flushes have changed meanwhile. It reads in many short
// transactions: a long one would make the old file grow. It calls throttle with the new file's size after
// each batch, and aborts if throttle returns an error. An error wraps disk.ErrCorrupt only if the old file is
// corrupt.
func (c *Compaction) Copy(throttle func(size int64) error) error {
	defer c.preloader.stop()
	for !c.position.isAtEnd() {
		c.preloader.beginBatch()
		if err := c.copyBatch(); err != nil {
			return err
		}
		if c.changed.size() > maxChangedBytes {
			if err := c.catchUp(); err != nil {
				return err
			}
		}

		size, err := c.target.file.Size()
		if err != nil {
			return err
		}
		if err := throttle(size); err != nil {
			return err
		}
	}
	return c.prepareFinish()
}

// prepareFinish copies and syncs most of the remaining changes, so that Finish blocks flushes only briefly.
func (c *Compaction) prepareFinish() error {
	for range maxCatchUpRounds {
		if c.changed.size() <= fewChangedBytes {
			break
		}
		if err := c.catchUp(); err != nil {
			return err
		}
	}
	return c.updateTarget(func() error { return c.target.commitBatch(true /* isLast */) })
}

// updateTarget runs a change of the new file. Its errors never count as corruption, because the replica is intact.
func (c *Compaction) updateTarget(change func() error) error {
	return withoutCorruption(recoverFault(c.target.path, change))
}

// copyBatch copies the next items, about buildBatchBytes.
func (c *Compaction) copyBatch() error {
	var items []copiedItem
	var next scanPosition
	err := c.source.view(ForMaintenance, func(tx *mappedTx) (err error) {
		items, next, err = c.readBatch(tx)
		return err
	})
	if err != nil {
		return err
	}

	c.position = next
	return c.writeItems(items, insertItem)
}

// readBatch returns verified copies of the items of the next batch, and the position after them.
func (c *Compaction) readBatch(tx *mappedTx) (items []copiedItem, next scanPosition, _ error) {
	bytes := 0
	for next = c.position; !next.isAtEnd(); next = next.nextBucket() {
		cursor := tx.cursor(bucketNames[next.kind])
		if cursor == nil {
			continue
		}

		for k, stored := cursor.Seek([]byte(next.key)); k != nil; k, stored = cursor.Next() {
			if bytes >= buildBatchBytes {
				next.key = string(k)
				c.preloader.endBatch(cursor, next.kind, k, bytes)
				return items, next, nil
			}
			if err := checkItem(next.kind, k, stored); err != nil {
				return nil, next, err
			}
			item := copiedItem{itemKey{next.kind, string(k)}, slices.Clone(stored)}
			items = append(items, item)
			bytes += item.size()
		}
	}
	return items, next, nil
}

// insertItem adds an item whose key is higher than all others in its bucket.
func insertItem(w *bucketWriter, item *copiedItem) error {
	b, err := w.ensureBucket(item.kind)
	if err != nil {
		return err
	}
	b.FillPercent = sortedFillPercent
	if item.kind == idempotencyKind {
		b.FillPercent = 1 // no later change inserts between these items
	}

	key := []byte(item.key)
	w.loadEnd(item.kind, key)
	return w.put(item.kind, key, nil /* old */, item.stored)
}

// catchUp copies the keys before the position again if flushes have changed them. Changes after the position need
// no attention, because copyBatch has yet to reach them.
func (c *Compaction) catchUp() error {
	isAhead := func(k itemKey) bool { return !c.position.hasPassed(k.kind, k.key) }
	changed := c.changed.take()
	changed = slices.DeleteFunc(changed, isAhead)
	for len(changed) > 0 {
		items, err := c.readChanged(changed)
		if err != nil {
			return err
		}
		if err := c.writeItems(items, replaceItem); err != nil {
			return err
		}
		changed = changed[len(items):]
	}
	return nil
}

// readChanged returns one item for each of the first keys, as many as fill a batch.
func (c *Compaction) readChanged(keys []itemKey) (items []copiedItem, err error) {
	err = c.source.view(ForMaintenance, func(tx *mappedTx) error {
		bytes := 0
		for i := 0; i < len(keys) && bytes < buildBatchBytes; i++ {
			item, err := readItem(tx, keys[i])
			if err != nil {
				return err
			}
			items = append(items, item)
			bytes += item.size()
		}
		return nil
	})
	return items, err
}

// readItem returns a verified copy of the item with the given key.
func readItem(tx *mappedTx, key itemKey) (copiedItem, error) {
	item := copiedItem{itemKey: key}
	if c := tx.cursor(bucketNames[item.kind]); c != nil {
		item.stored = slices.Clone(c.Get([]byte(item.key)))
	}
	if item.isDeleted() {
		return item, nil
	}
	return item, checkItem(item.kind, []byte(item.key), item.stored)
}

// replaceItem overwrites or deletes an item. No other item of the transaction has the same key.
func replaceItem(w *bucketWriter, item *copiedItem) error {
	key := []byte(item.key)
	if item.isDeleted() {
		old := w.loadForDelete(item.kind, key)
		return w.delete(item.kind, key, old)
	}
	old := w.load(item.kind, key)
	return w.put(item.kind, key, old, item.stored)
}

// writeItems writes items to the new file with insertItem or replaceItem.
func (c *Compaction) writeItems(items []copiedItem, write func(*bucketWriter, *copiedItem) error) error {
	return c.updateTarget(func() error {
		for i := range items {
			if err := c.target.makeRoom(); err != nil {
				return err
			}
			c.target.pendingBytes += items[i].size()
			if err := write(c.target.writer, &items[i]); err != nil {
				return err
			}
		}
		return c.target.commitBatch(false /* isLast */)
	})
}

// itemKey is the key of an item in a partition's file.
type itemKey struct {
	kind bucketKind
	key  string
}

// changedKeys collects the keys that flushes change during a compaction. It is safe for
// concurrent use.
type changedKeys struct {
	mu    sync.Mutex // mu guards the fields below
	keys  map[itemKey]struct{}
	bytes int
}

// add adds the changes of a flush. The flush calls add after its commit, so that take returns only
// keys whose new values can be read.
func (c *changedKeys) add(changes []sumChange) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.keys == nil {
		c.keys = map[itemKey]struct{}{}
	}

	for i := range changes {
		k := itemKey{changes[i].kind, changes[i].key}
		if _, exists := c.keys[k]; !exists {
			c.keys[k] = struct{}{}
			c.bytes += len(k.key)
		}
	}
}

// size returns the size of all keys in bytes.
func (c *changedKeys) size() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.bytes
}

// take removes all keys and returns them in order.
func (c *changedKeys) take() []itemKey {
	c.mu.Lock()
	defer c.mu.Unlock()
	keys := maps.Keys(c.keys)
	c.keys = nil
	c.bytes = 0
	return slices.SortedFunc(keys, func(a, b itemKey) int {
		return cmp.Or(cmp.Compare(a.kind, b.kind), cmp.Compare(a.key, b.key))
	})
}
