// Package keyrange describes ranges of keys in bytewise order. Lists use them to say which keys a page covers, and
// primaries to tell which writes a list has paused. The package is pure.
package keyrange

import (
	"bytes"
	"slices"
	"sort"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
)

// Range contains the keys from Start on that are below End. A nil End means no upper bound, so the zero value
// contains all keys.
type Range struct{ Start, End []byte }

// OfPrefix returns the keys that begin with a prefix.
func OfPrefix(prefix []byte) Range {
	for n := len(prefix); n > 0; n-- {
		if prefix[n-1] != 0xff {
			end := bytes.Clone(prefix[:n])
			end[n-1]++
			return Range{Start: prefix, End: end}
		}
	}
	return Range{Start: prefix}
}

// OfKey returns the range of one key.
func OfKey(key []byte) Range { return Range{Start: key, End: append(bytes.Clone(key), 0)} }

// Contains reports whether a key is in the range.
func (r Range) Contains(key []byte) bool { return bytes.Compare(key, r.Start) >= 0 && r.endsAfter(key) }

func (r Range) endsAfter(key []byte) bool { return r.End == nil || bytes.Compare(key, r.End) < 0 }

// IsEmpty reports whether the range contains no key.
func (r Range) IsEmpty() bool { return !r.endsAfter(r.Start) }

// From returns the part of the range from a key on.
func (r Range) From(start []byte) Range {
	if bytes.Compare(start, r.Start) > 0 {
		r.Start = start
	}
	return r
}

// Below returns the part of the range below a key. A nil key means no bound.
func (r Range) Below(end []byte) Range {
	if end != nil && r.endsAfter(end) {
		r.End = end
	}
	return r
}

// Walk encodes or decodes the range, as a field of a message.
func (r *Range) Walk(w *codec.Walker) {
	codec.Bytes(w, &r.Start, "start")
	codec.OptionalBytes(w, &r.End, "end")
}

// Set is a sorted list of ranges that neither overlap nor are empty.
type Set []Range

// Union returns the keys that are in any of the ranges.
func Union(ranges ...Range) (s Set) {
	byStart := func(a, b Range) int { return bytes.Compare(a.Start, b.Start) }
	for _, r := range slices.SortedFunc(slices.Values(ranges), byStart) {
		last := len(s) - 1
		switch {
		case r.IsEmpty():
		case last < 0 || !s[last].endsAfter(r.Start):
			s = append(s, r)
		case s[last].End != nil && r.endsAfter(s[last].End):
			s[last].End = r.End
		}
	}
	return s
}

// Contains reports whether a key is in one of the ranges.
func (s Set) Contains(key []byte) bool {
	i := sort.Search(len(s), func(i int) bool { return s[i].endsAfter(key) })
	return i < len(s) && s[i].Contains(key)
}

// Walk encodes or decodes the set, as a field of a message.
func (s *Set) Walk(w *codec.Walker) {
	var previous *Range
	for r := range codec.List(w, (*[]Range)(s), "ranges") {
		r.Walk(w)
		w.Check(!r.IsEmpty() && (previous == nil || !previous.endsAfter(r.Start)), "order of ranges")
		previous = r
	}
}
