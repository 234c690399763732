package collection

import (
	"bytes"
	"hash/maphash"
	"math/bits"
	"slices"
)

// The index finds an element by its name. It is a hash table with linear probing that is at most half full. Each slot
// holds a position plus one, or zero if it is free. A Go map would be too expensive, because each command builds an
// index and the map would allocate a string for each name.

// freeSlot is the value of a slot that refers to no element.
const freeSlot = 0

// seed is random, so a client cannot choose names that collide.
var seed = maphash.MakeSeed()

// indexSlots returns the size of an index with room for more than n names.
func indexSlots(n int) int { return 2 << bits.Len(uint(n)) }

// maxScans is how many linear searches Find makes before it rebuilds a dropped index. Rebuilding costs about as much
// as these searches, and is wasted if the next command of a transaction moves the elements again.
const maxScans = 4

// dropIndex discards the index. It must be called whenever elements with names change their positions.
func (c *Collection) dropIndex() {
	c.index = nil
	c.scans = 0
}

// Find returns the position of a field or a member.
func (c *Collection) Find(name []byte) (i int, ok bool) {
	if c.index == nil && c.scans < maxScans {
		c.scans++
		i = slices.IndexFunc(c.elements, func(e element) bool { return bytes.Equal(c.bytes(e.name), name) })
		return i, i >= 0
	}

	if len(c.index) < indexSlots(len(c.elements)) {
		c.buildIndex() // the names are distinct, because Decode and findOrAdd admit no duplicates
	}
	slot := *c.slotOf(name)
	return int(slot) - 1, slot != freeSlot
}

// findOrAdd returns the element with the given name, appending it if necessary.
func (c *Collection) findOrAdd(name []byte) *element {
	c.unshare()
	if i, ok := c.Find(name); ok {
		return &c.elements[i]
	}

	e := element{name: c.extend(append(c.added, name...))}
	c.elements = append(c.elements, e)
	if c.index != nil { // Find has made room for one more name
		*c.slotOf(name) = uint32(len(c.elements))
	}
	c.jsonBytes += c.maxSize(e)
	c.changes++
	return &c.elements[len(c.elements)-1]
}

// buildIndex rebuilds the index, and reports whether the names are distinct.
func (c *Collection) buildIndex() bool {
	c.index = make([]uint32, indexSlots(len(c.elements)))
	for i := range c.elements {
		slot := c.slotOf(c.Name(i))
		if *slot != freeSlot {
			return false
		}
		*slot = uint32(i + 1)
	}
	return true
}

// slotOf returns the slot that refers to the element with this name, or else the free slot where it belongs.
func (c *Collection) slotOf(name []byte) *uint32 {
	mask := uint64(len(c.index) - 1)
	for h := maphash.Bytes(seed, name); ; h++ {
		slot := &c.index[h&mask]
		if *slot == freeSlot || bytes.Equal(c.Name(int(*slot-1)), name) {
			return slot
		}
	}
}
