package watch

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// group has the watches with the same target.
type group struct {
	hub         *Hub
	target      Target
	first       partition.ID
	count       int // the number of partitions
	watches     int
	tail        *message
	pending     []Event
	isDirty     bool
	cursorAt    time.Time // when the last message with a cursor was made
	needsCursor bool      // the last messages have no cursor
	probes      probeSchedule
	// isAbandoned means that the list has a dropped message that no watch has passed, so the group needs no events.
	isAbandoned bool
}

// link appends a message to the group's list, and wakes its watches. The caller holds the hub's lock.
func (g *group) link(m *message) {
	g.tail.next = m
	close(g.tail.ready)
	g.tail = m
}

// join adds a watch to the group of its target. The watch must call leave at the end.
func (h *Hub) join(t Target) *group {
	h.mu.Lock()
	defer h.mu.Unlock()
	g := h.groups[t]
	if g == nil {
		g = &group{hub: h, target: t, tail: newMessage(nil)}
		g.first, g.count = t.Range(len(h.feeds))
		h.groups[t] = g
		h.index.add(g)
		for i := range g.count {
			h.feeds[int(g.first)+i].groups++
		}
		h.signal()
	}
	g.watches++
	return g
}

// leave removes a watch from its group.
func (g *group) leave() {
	h := g.hub
	h.mu.Lock()
	defer h.mu.Unlock()
	g.watches--
	if g.watches > 0 {
		return
	}
	delete(h.groups, g.target)
	h.index.remove(g)
	for i := range g.count {
		if f := &h.feeds[int(g.first)+i]; f.groups == 1 {
			*f = feed{}
		} else {
			f.groups--
		}
	}
	h.all = nil
	if len(h.groups) == 0 {
		h.bytes = 0
		h.queue = nil
		h.unread = 0
		h.dirty = nil
	}
	h.signal()
}

// end returns the last message of the group, and the offsets of a watch that has sent that message. The
// offsets are nil while the offset of a partition is not known.
func (g *group) end(now time.Time) (*message, *Offsets) {
	h := g.hub
	h.mu.Lock()
	defer h.mu.Unlock()
	g.isAbandoned = false
	if len(g.pending) > 0 {
		h.flush(g, now)
	}
	return g.tail, h.offsetsOf(g)
}

// index finds the groups that a key belongs to.
type index struct {
	keys     map[string][]*group
	prefixes map[string][]*group
	lengths  []prefixLength // the lengths of the prefixes, in ascending order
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
	text := g.target.Text
	in := x.prefixes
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
	x.lengths[at].groups--
	if x.lengths[at].groups == 0 {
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
