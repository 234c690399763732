package collection

import (
	"bytes"
	"hash/maphash"
	"slices"
	"sync/atomic"
	"weak"
)

const (
	// minCachedBytes is the size of JSON below which Decode is too fast to be worth a slot of a Cache.
	minCachedBytes = 1 << 10

	cacheSlots = 1024
)

// A Cache spares readers the decoding of a value that has not changed since another reader decoded it. The zero value
// is ready, and safe for concurrent use.
//
// A cache needs no budget, because it keeps no collection in memory. It has only weak pointers to what Decode has
// allocated for a caller anyway, and uses that until the garbage collector frees it. It needs no invalidation either,
// because it compares the JSON itself.
type Cache struct {
	slots [cacheSlots]atomic.Pointer[cacheEntry]
}

// A cacheEntry and its collection are immutable.
type cacheEntry struct {
	keyHash    uint64 // keys never share an entry, or the speed of a read would reveal the value of another key
	collection weak.Pointer[Collection]
}

// Decode is like the function Decode, for the value of a key. The bytes of data must never change, even after the
// caller has dropped the collection. The caller may change the collection, but its first change then costs a copy.
func (c *Cache) Decode(key []byte, t Type, data []byte) (*Collection, error) {
	if len(data) < minCachedBytes {
		return Decode(t, data)
	}

	keyHash := maphash.Bytes(seed, key)
	slot := &c.slots[keyHash%cacheSlots]
	if entry := slot.Load(); entry != nil && entry.keyHash == keyHash {
		known := entry.collection.Value()
		if known != nil && known.typ == t && bytes.Equal(known.decoded, data) {
			return known.share(data), nil
		}
	}

	decoded, err := Decode(t, data)
	if err != nil {
		return nil, err
	}
	slot.Store(&cacheEntry{keyHash: keyHash, collection: weak.Make(decoded)})
	return decoded.share(data), nil
}

// share returns a collection that uses the elements of c until its own first change. It refers to data, which equals
// the JSON of c, so that a caller keeps only its own copy of the JSON in memory.
func (c *Collection) share(data []byte) *Collection {
	shared := *c
	shared.decoded = data
	shared.isShared = true
	return &shared
}

// unshare gives the collection its own elements. Each method must call it before it changes, adds or deletes one.
func (c *Collection) unshare() {
	if !c.isShared {
		return
	}
	c.isShared = false
	c.elements = append(make([]element, 0, cap(c.elements)), c.elements...)
	c.added = slices.Clone(c.added)
	c.index = slices.Clone(c.index)
}
