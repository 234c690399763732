package watch

import "slices"

// index finds the groups that a key belongs to.
type index struct {
	keys     map[string][]*group
	prefixes map[string][]*group
	lengths  []prefixLength // of the prefixes, in ascending order
}

// prefixLength is a length that some prefixes have.
type prefixLength struct{ length, groups int }

func newIndex() index {
	return index{keys: map[string][]*group{}, prefixes: map[string][]*group{}}
}

func (x *index) add(g *group) {
	text := g.target.Text
	if g.target.IsKey {
		x.keys[text] = append(x.keys[text], g)
		return
	}
	x.prefixes[text] = append(x.prefixes[text], g)
	at, found := slices.BinarySearchFunc(x.lengths, len(text), func(l prefixLength, n int) int { return l.length - n })
	if !found {
		x.lengths = slices.Insert(x.lengths, at, prefixLength{length: len(text)})
	}
	x.lengths[at].groups++
}

func (x *index) remove(g *group) {
	text, in := g.target.Text, x.prefixes
	if g.target.IsKey {
		in = x.keys
	}
	if in[text] = slices.DeleteFunc(in[text], func(other *group) bool { return other == g }); len(in[text]) == 0 {
		delete(in, text)
	}
	if g.target.IsKey {
		return
	}
	at, _ := slices.BinarySearchFunc(x.lengths, len(text), func(l prefixLength, n int) int { return l.length - n })
	if x.lengths[at].groups--; x.lengths[at].groups == 0 {
		x.lengths = slices.Delete(x.lengths, at, at+1)
	}
}

// match calls f with the groups of a key. It looks once for each length that prefixes have, however many
// prefixes there are.
func (x *index) match(key []byte, f func(*group)) {
	for _, g := range x.keys[string(key)] {
		f(g)
	}
	for _, l := range x.lengths {
		if l.length > len(key) {
			return
		}
		for _, g := range x.prefixes[string(key[:l.length])] {
			f(g)
		}
	}
}
