package collection

import (
	"bytes"
	"slices"
)

// Collection is a decoded collection: a sequence of elements.
//
//	type       element fields    order
//	Hash       Name and Value    as added
//	List       Value             as inserted
//	Set        Name              as added
//	SortedSet  Name and Score    by score, then by name
//
// The bytes that its methods return may be a part of the decoded JSON, so the caller must not change them.
type Collection struct {
	typ       Type
	decoded   []byte // the JSON that was passed to Decode; it never changes
	added     []byte // an append-only buffer for new strings, and for names that had to be unescaped
	elements  []element
	index     []uint32 // see index.go; nil after elements have moved
	scans     int      // the number of searches since the index became nil
	jsonBytes int      // the sum of maxSize over the elements
	changes   uint32   // see Changes
	needsSort bool     // SetScore was called since the last Sort
	isShared  bool     // added, elements and index belong to a Cache; see unshare
}

// An element refers to its bytes by offsets instead of pointers, so that the garbage collector need not scan it.
type element struct {
	json  span // the element's encoding; see hasJSON
	name  span
	score float64
}

// hasJSON reports whether the element is already encoded. A new member of a set, and a member with a new score, are
// encoded only by Encode.
func (e element) hasJSON() bool { return e.json.size() > 0 }

// These values of element.json are markers, which refer to no JSON. The first two are empty, so hasJSON is false for
// them. The third is not a valid span, and exists only during DeleteAt.
var (
	unsortedMark = span{}                 // the member has a new score, and Sort has not moved it yet
	sortedMark   = span{start: 1, end: 1} // the member has a new score, and is at its position
	deletedMark  = span{start: 1, end: 0} // DeleteAt is about to remove the element
)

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
func (c *Collection) IsChanged() bool { return c.changes > 0 }

// Changes returns a number that grows whenever a method adds, replaces or deletes an element.
func (c *Collection) Changes() uint32 { return c.changes }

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
	if c.typ == Hash { // skip the field's name and the colon
		nameEnd, _ := scanString(json, 0)
		json = json[nameEnd+bytes.IndexByte(json[nameEnd:], '"'):]
	}

	text := slices.Clip(json[1 : len(json)-1]) // drop the quotes
	if bytes.IndexByte(text, '\\') < 0 && !hasBinaryPrefix(text) {
		return text
	}
	return appendUnquoted(make([]byte, 0, len(text)), json)
}

// bytes returns the bytes of a span. Their capacity is clipped, so that an append cannot overwrite what follows.
func (c *Collection) bytes(s span) []byte {
	addedStart := uint32(len(c.decoded))
	if s.start < addedStart {
		return c.decoded[s.start:s.end:s.end]
	}
	end := s.end - addedStart
	return c.added[s.start-addedStart : end : end]
}

// extend stores the result of an append to c.added, and returns the span of the appended bytes.
func (c *Collection) extend(added []byte) span {
	s := span{uint32(len(c.decoded) + len(c.added)), uint32(len(c.decoded) + len(added))}
	c.added = added
	return s
}

// Add adds a member to a set, unless it is already there.
func (c *Collection) Add(member []byte) { c.findOrAdd(member) }

// SetField sets a field of a hash.
func (c *Collection) SetField(field, value []byte) {
	e := c.findOrAdd(field)
	json := append(appendQuoted(c.added, field), ':')
	json = appendQuoted(json, value)
	c.setJSON(e, c.extend(json))
}

// setJSON replaces an element's encoding, keeps jsonBytes up to date, and counts a change.
func (c *Collection) setJSON(e *element, json span) {
	if e.json != json {
		c.jsonBytes -= c.maxSize(*e)
		e.json = json
		c.jsonBytes += c.maxSize(*e)
	}
	c.changes++
}

// SetScore sets the score of a member of a sorted set. The score must not be NaN. Until Sort or Encode, an existing
// member keeps its position, and a new one comes last.
func (c *Collection) SetScore(member []byte, score float64) {
	e := c.findOrAdd(member)
	c.setJSON(e, unsortedMark)
	e.score = score
	c.needsSort = true
}

// Insert inserts values into a list, before a position.
func (c *Collection) Insert(at int, values ...[]byte) {
	c.unshare()
	inserted := make([]element, len(values))
	for i, value := range values {
		inserted[i].json = c.extend(appendQuoted(c.added, value))
		c.jsonBytes += c.maxSize(inserted[i])
	}
	c.elements = slices.Insert(c.elements, at, inserted...)
	c.changes += uint32(len(values))
}

// Delete deletes the elements at the positions [from, to).
func (c *Collection) Delete(from, to int) {
	c.unshare()
	for _, e := range c.elements[from:to] {
		c.jsonBytes -= c.maxSize(e)
	}
	c.shrinkTo(slices.Delete(c.elements, from, to))
}

// DeleteAt deletes the elements at positions, which may repeat. It returns how many it has deleted.
func (c *Collection) DeleteAt(positions ...int) int {
	c.unshare()
	for _, i := range positions {
		if e := &c.elements[i]; e.json != deletedMark {
			c.jsonBytes -= c.maxSize(*e)
			e.json = deletedMark
		}
	}

	before := len(c.elements)
	c.shrinkTo(slices.DeleteFunc(c.elements, func(e element) bool { return e.json == deletedMark }))
	return before - len(c.elements)
}

// shrinkTo takes the elements that remain after a deletion, which counts as a change only if it has removed any.
func (c *Collection) shrinkTo(elements []element) {
	if len(elements) < len(c.elements) {
		c.elements = elements
		c.dropIndex()
		c.changes++
	}
}

// Sort moves the members with new scores to their positions. Because the others are already sorted, a merge suffices.
func (c *Collection) Sort() {
	if !c.needsSort {
		return
	}
	c.needsSort = false

	var moved []element
	kept := c.elements[:0]
	for _, e := range c.elements {
		if e.json == unsortedMark {
			e.json = sortedMark
			moved = append(moved, e)
		} else {
			kept = append(kept, e)
		}
	}

	// kept occupies the front of c.elements. Merge from the back, so that each kept element is copied at most once.
	slices.SortFunc(moved, c.compare)
	for i, e := range slices.Backward(moved) {
		// kept[:at] and moved[:i] precede e, and the rest of kept follows it.
		at, _ := slices.BinarySearchFunc(kept, e, c.compare)
		copy(c.elements[at+i+1:], kept[at:])
		c.elements[at+i] = e
		kept = kept[:at]
		c.dropIndex()
	}
}

// compare orders the members of a sorted set by score, and then by name.
func (c *Collection) compare(a, b element) int {
	switch {
	case a.score < b.score:
		return -1
	case a.score > b.score:
		return 1
	}
	return bytes.Compare(c.bytes(a.name), c.bytes(b.name))
}
