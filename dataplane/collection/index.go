package collection

import (
	"bytes"
	"hash/maphash"
	"math/bits"
)

// The index finds an element by its name. It is a hash table with linear probing, and at most half full. A slot has
// a position plus one, or zero. Each command builds an index, and a Go map would allocate a string for each name.

// seed is random, so a client cannot choose names that collide.
var seed = maphash.MakeSeed()

// indexSlots returns the size of an index with room for more than n names.
func indexSlots(n int) int { return 2 << bits.Len(uint(n)) }

// Find returns the position of a field or a member.
func (c *Collection) Find(name []byte) (i int, ok bool) {
	if c.index == nil {
		c.buildIndex()
	}
	slot := *c.slotOf(name)
	return int(slot) - 1, slot != 0
}

// findOrAdd returns the element with a name. A new one is the last.
func (c *Collection) findOrAdd(name []byte) *element {
	if len(c.index) < indexSlots(len(c.elements)) {
		c.buildIndex()
	}
	slot := c.slotOf(name)
	if *slot == 0 {
		c.elements = append(c.elements, element{name: c.extend(append(c.added, name...))})
		*slot = uint32(len(c.elements))
		c.isChanged = true
	}
	return &c.elements[*slot-1]
}

// buildIndex reports whether the names are distinct.
func (c *Collection) buildIndex() bool {
	c.index = make([]uint32, indexSlots(len(c.elements)))
	for i := range c.elements {
		slot := c.slotOf(c.Name(i))
		if *slot != 0 {
			return false
		}
		*slot = uint32(i + 1)
	}
	return true
}

// slotOf returns the slot with a name, or the free slot for it.
func (c *Collection) slotOf(name []byte) *uint32 {
	mask := uint64(len(c.index) - 1)
	for h := maphash.Bytes(seed, name); ; h++ {
		slot := &c.index[h&mask]
		if *slot == 0 || bytes.Equal(c.Name(int(*slot-1)), name) {
			return slot
		}
	}
}
