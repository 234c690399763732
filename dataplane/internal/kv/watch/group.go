package watch

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// group contains the watches with the same target, which share one linked list of messages.
type group struct {
	hub     *Hub
	target  Target
	first   partition.ID // the first partition of the target's range
	count   int          // the number of partitions in that range
	watches int
	caller  string // the Request.Caller of all watches so far, or severalCallers
	listed  *listedTarget

	tail        *message  // the newest message
	pending     []Event   // the events that are not in a message yet
	isDirty     bool      // the group is in Hub.dirty
	cursorAt    time.Time // when the last message with a cursor was created
	needsCursor bool      // the newest message lacks a cursor
	probes      probeSchedule
	// isAbandoned means that all watches will run into a dropped message, so the group needs no more events.
	isAbandoned bool
}

// link appends a message to the group's list, and wakes its watches. The caller holds the hub's lock.
func (g *group) link(m *message) {
	g.tail.next = m
	close(g.tail.ready)
	g.tail = m
}

// join adds a watch to the group of its target. The watch must call leave at the end.
func (h *Hub) join(t Target, caller string) *group {
	h.mu.Lock()
	defer h.mu.Unlock()

	g := h.groups[t]
	if g == nil {
		g = &group{hub: h, target: t, caller: caller, tail: newMessage(nil), listed: h.targets.add(t.Digest())}
		g.first, g.count = t.Range(len(h.feeds))
		h.groups[t] = g
		h.index.add(g)
		for i := range g.count {
			h.feeds[int(g.first)+i].groups++
		}
		h.signal()
	}

	if g.caller != caller {
		g.caller = severalCallers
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
	g.listed.groups--
	if len(h.targets.digests) > 2*len(h.groups)+spareTargets {
		h.targets.prune()
	}

	for i := range g.count {
		if f := &h.feeds[int(g.first)+i]; f.groups == 1 {
			*f = feed{} // no other group needs the partition, so its offset would become stale
		} else {
			f.groups--
		}
	}
	h.all = nil // the cached offsets may include partitions that are no longer followed

	// Without watches, nobody will send the remaining messages.
	if len(h.groups) == 0 {
		h.queue = messageQueue{}
		h.dirty = nil
	}
	h.signal()
}

// flushToTail turns the group's pending events into messages. It returns the last message, and the offsets of a watch
// that has sent that message. The offsets are nil while the offset of a partition is not known.
func (g *group) flushToTail(now time.Time) (*message, *Offsets) {
	h := g.hub
	h.mu.Lock()
	defer h.mu.Unlock()

	g.isAbandoned = false // the caller follows from the tail, which is past any dropped message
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

// prefixLength counts the groups whose prefixes are of one length.
type prefixLength struct{ length, groups int }

func compareLength(l prefixLength, length int) int { return l.length - length }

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
	at, found := slices.BinarySearchFunc(x.lengths, len(text), compareLength)
	if !found {
		x.lengths = slices.Insert(x.lengths, at, prefixLength{length: len(text)})
	}
	x.lengths[at].groups++
}

func (x *index) remove(g *group) {
	text := g.target.Text
	byText := x.prefixes
	if g.target.IsKey {
		byText = x.keys
	}

	byText[text] = slices.DeleteFunc(byText[text], func(other *group) bool { return other == g })
	if len(byText[text]) == 0 {
		delete(byText, text)
	}
	if g.target.IsKey {
		return
	}

	at, _ := slices.BinarySearchFunc(x.lengths, len(text), compareLength)
	x.lengths[at].groups--
	if x.lengths[at].groups == 0 {
		x.lengths = slices.Delete(x.lengths, at, at+1)
	}
}

// match calls f for each group that watches the key. It needs one lookup per distinct prefix length, regardless of the
// number of prefixes.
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
