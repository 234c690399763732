package redis

import (
	"sync"

	"github.com/cespare/xxhash/v2"

	"github.com/holdfast-io/holdfast/partition"
)

// A cursor of SCAN is a number, so it cannot contain a key. It consists of a partition's ID and the hash of the last
// key that was read there. To continue, a node recalls that key, or searches the partition for the hash.

const (
	// hashBits is the size of a key's hash in a cursor. With 14 more bits for the partition, a cursor fits into the 53
	// bits of a float, which is how some clients read it.
	hashBits = 39
	// rememberedCursors is the minimum number of recent cursors whose keys a node remembers.
	rememberedCursors = 2048
)

// cursorAt returns the cursor that follows a key in a partition. A nil key stands for the partition's beginning.
func cursorAt(id partition.ID, key []byte) uint64 {
	if key == nil {
		return uint64(id) << hashBits
	}
	hash := max(1, xxhash.Sum64(key)>>(64-hashBits)) // a hash of 0 is reserved for the beginning
	return uint64(id)<<hashBits | hash
}

// cursors remembers the keys of recent cursors. It keeps two maps, and drops the older one when the newer one is full.
// It is safe for concurrent use.
type cursors struct {
	mu           sync.Mutex
	newer, older map[uint64][]byte // guarded by mu
}

func (c *cursors) remember(cursor uint64, key []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.newer == nil || len(c.newer) == rememberedCursors {
		c.older = c.newer
		c.newer = map[uint64][]byte{}
	}
	c.newer[cursor] = key
}

// key returns the key of a cursor, or nil.
func (c *cursors) key(cursor uint64) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	if key := c.newer[cursor]; key != nil {
		return key
	}
	return c.older[cursor]
}
