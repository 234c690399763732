package collection

import (
	"bytes"
	"slices"
)

// Collection is a decoded collection: a sequence of elements.
//
//	type       an element has    order
//	Hash       Name and Value    as added
//	List       Value             as inserted
//	Set        Name              as added
//	SortedSet  Name and Score    by score, then by name
//
// The bytes that its methods return may be a part of the decoded JSON, so the caller must not change them.
type Collection struct {
	typ       Type
	decoded   []byte // the JSON that Decode got; it never changes
	added     []byte // this buffer has new strings, and the names that differ from their JSON
	elements  []element
	index     []uint32 // see index.go; nil after elements have moved
	isChanged bool
}

// element has no pointers, so the garbage collector skips it.
type element struct {
	json  span // empty in a new member of a set, and in a member with a new score
	name  span
	score float64
}

// span is a part of the concatenation of Collection.decoded and Collection.added.
type span struct{ start, end uint32 }

func (s span) size() int { return int(s.end - s.start) }

// New returns an empty collection.
func New(t Type) *Collection { return &Collection{typ: t} }

// Type returns the type.
func (c *Collection) Type() Type { return c.typ }

// Len returns the number of elements.
func (c *Collection) Len() int { return len(c.elements) }

// IsChanged reports whether a method has added, replaced or deleted an element.
func (c *Collection) IsChanged() bool { return c.isChanged }

// Name returns the field of a hash, or the member of a set or a sorted set, at a position.
func (c *Collection) Name(i int) []byte { return c.bytes(c.elements[i].name) }

// Score returns the score at a position. As in Redis, each member of a set has the score 1.
func (c *Collection) Score(i int) float64 {
	if c.typ == Set {
		return 1
	}
	return c.elements[i].score
}

// Value returns the value of a hash's field, or the element of a list, at a position. Each call decodes it.
func (c *Collection) Value(i int) []byte {
	json := c.bytes(c.elements[i].json)
	if c.typ == Hash {
		nameEnd, _ := scanString(json, 0)
		json = json[nameEnd+bytes.IndexByte(json[nameEnd:], '"'):]
	}
	text := json[1 : len(json)-1 : len(json)-1]
	if bytes.IndexByte(text, '\\') < 0 && !hasBinaryPrefix(text) {
		return text
	}
	return appendUnquoted(make([]byte, 0, len(text)), json)
}

func (c *Collection) bytes(s span) []byte {
	n := uint32(len(c.decoded))
	if s.start < n {
		return c.decoded[s.start:s.end:s.end]
	}
	return c.added[s.start-n : s.end-n : s.end-n]
}

// extend replaces c.added by a longer slice, and returns the new part.
func (c *Collection) extend(added []byte) span {
	s := span{uint32(len(c.decoded) + len(c.added)), uint32(len(c.decoded) + len(added))}
	c.added = added
	return s
}

// Add adds a member to a set, unless the set has it.
func (c *Collection) Add(member []byte) { c.findOrAdd(member) }

// SetField sets a field of a hash.
func (c *Collection) SetField(field, value []byte) {
	e := c.findOrAdd(field)
	e.json = c.extend(appendQuoted(append(appendQuoted(c.added, field), ':'), value))
	c.isChanged = true
}

// SetScore sets the score of a member of a sorted set. The score must not be NaN. The member keeps its position, or
// is the last one, until Sort or Encode.
func (c *Collection) SetScore(member []byte, score float64) {
	e := c.findOrAdd(member)
	e.json = span{}
	e.score = score
	c.isChanged = true
}

// Insert inserts values into a list, before a position.
func (c *Collection) Insert(at int, values ...[]byte) {
	inserted := make([]element, len(values))
	for i, value := range values {
		inserted[i].json = c.extend(appendQuoted(c.added, value))
	}
	c.elements = slices.Insert(c.elements, at, inserted...)
	c.isChanged = c.isChanged || len(values) > 0
}

// Delete deletes the elements from one position up to, but not including, another.
func (c *Collection) Delete(from, to int) { c.keep(slices.Delete(c.elements, from, to)) }

// DeleteAt deletes the elements at positions, which may repeat. It returns how many it has deleted.
func (c *Collection) DeleteAt(positions ...int) int {
	deleted := span{start: 1} // no other span ends before its start
	for _, i := range positions {
		c.elements[i].json = deleted
	}
	before := len(c.elements)
	c.keep(slices.DeleteFunc(c.elements, func(e element) bool { return e.json == deleted }))
	return before - len(c.elements)
}

func (c *Collection) keep(elements []element) {
	if len(elements) < len(c.elements) {
		c.elements = elements
		c.index = nil
		c.isChanged = true
	}
}

// Sort moves the members with new scores to their positions. The others are in order already, so it merges.
func (c *Collection) Sort() {
	if c.typ != SortedSet {
		return
	}
	var moved []element
	kept := c.elements[:0]
	for _, e := range c.elements {
		if e.json.size() == 0 {
			moved = append(moved, e)
		} else {
			kept = append(kept, e)
		}
	}
	slices.SortFunc(moved, c.compare)
	for i, e := range slices.Backward(moved) {
		at, _ := slices.BinarySearchFunc(kept, e, c.compare)
		copy(c.elements[at+i+1:], kept[at:])
		c.elements[at+i] = e
		kept = kept[:at]
		c.index = nil
	}
}

func (c *Collection) compare(a, b element) int {
	switch {
	case a.score < b.score:
		return -1
	case a.score > b.score:
		return 1
	}
	return bytes.Compare(c.bytes(a.name), c.bytes(b.name))
}
