package watch

import (
	"context"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// offsetSize is roughly what an offset takes in a message with its cursor, in bytes.
const offsetSize = 40

// cursorInterval is how often a watch of several partitions gets a cursor while there are changes. The
// cursor is long, so not every message has one.
const cursorInterval = time.Second

// largeMessage is the size from which a dropped message is taken from the clients that are still getting it,
// in bytes. Each of them may keep a smaller one.
const largeMessage = 16 << 10

// Hub passes committed entries to the watches of a node. Its driver calls Followed, gets the entries of
// these partitions, and calls Begin, Advance and Flush. All methods are safe for concurrent use.
type Hub struct {
	// Behind returns those of some partitions whose newest changes this node may not know. It is set
	// before the first watch; nil: there are none. It must not call the hub.
	Behind func(first partition.ID, count int) []partition.ID

	limit int64         // bytes of all messages
	wake  chan struct{} // has a token if Followed has changed

	mu     sync.Mutex
	feeds  []feed // by partition
	groups map[Target]*group
	index  index
	dirty  []*group // have events that are in no message yet
	all    *Offsets
	// unknown is the partition whose offset was missing last. Watches that wait ask for it again and again.
	unknown int
	bytes   int64
	queue   []*message // whose content counts for bytes, the oldest first
	unread  int        // messages at the end of queue that no watch can have sent yet
}

// feed is the state of one partition.
type feed struct {
	groups  int // that need it
	isKnown bool
	at      Offset
}

// group has the watches with the same target.
type group struct {
	hub      *Hub
	target   Target
	first    partition.ID
	count    int // of partitions
	watches  int
	tail     *message
	pending  []Event
	isDirty  bool
	cursorAt time.Time // when the last message with a cursor was made
	owes     bool      // the last messages have no cursor
}

// NewHub returns a hub for a cluster with that many partitions. limit is the size of all messages that
// wait for slow watches, in bytes.
func NewHub(partitions int, limit int64) *Hub {
	return &Hub{limit: limit, wake: make(chan struct{}, 1), feeds: make([]feed, partitions), groups: map[Target]*group{}, index: newIndex()}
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
	if g.watches--; g.watches > 0 {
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
	if h.all = nil; len(h.groups) == 0 {
		h.bytes, h.queue, h.unread, h.dirty = 0, nil, 0, nil
	}
	h.signal()
}

func (h *Hub) signal() {
	select {
	case h.wake <- struct{}{}:
	default: // it has a token already
	}
}

// Wake returns a channel with a token after changes of Followed.
func (h *Hub) Wake() <-chan struct{} { return h.wake }

// Followed is a partition whose entries the hub needs.
type Followed struct {
	Partition partition.ID
	IsKnown   bool // At is set. Otherwise the hub needs any offset to begin with.
	At        Offset
}

// Followed appends the partitions that watches need, in order.
func (h *Hub) Followed(out []Followed) []Followed {
	h.mu.Lock()
	defer h.mu.Unlock()
	for id := range h.feeds {
		if f := &h.feeds[id]; f.groups > 0 {
			out = append(out, Followed{partition.ID(id), f.isKnown, f.at})
		}
	}
	return out
}

// Watches returns the number of watches.
func (h *Hub) Watches() (n int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, g := range h.groups {
		n += g.watches
	}
	return n
}

// Begin sets the offset from which a partition is followed: that of any replica. It has no effect if the
// hub has an offset. If the partition has a new lineage, all its watches begin again.
func (h *Hub) Begin(id partition.ID, at Offset) {
	h.mu.Lock()
	defer h.mu.Unlock()
	f := &h.feeds[id]
	if f.groups == 0 || f.isKnown && f.at.Lineage == at.Lineage {
		return
	}
	if f.isKnown {
		h.breakWatches(id)
	}
	f.isKnown, f.at, h.all = true, at, nil
}

// Restart forgets the offset of a partition whose next entries no replica has any more. All its watches
// begin again.
func (h *Hub) Restart(id partition.ID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if f := &h.feeds[id]; f.isKnown {
		f.isKnown, h.all = false, nil
		h.breakWatches(id)
	}
}

// breakWatches tells the watches of a partition that changes are missing. The caller holds mu.
func (h *Hub) breakWatches(id partition.ID) {
	for _, g := range h.groups {
		if id >= g.first && int(id) < int(g.first)+g.count {
			g.pending = nil
			g.owes = false
			h.append(g, &Content{isBroken: true})
		}
	}
}

// Advance passes on committed entries of a partition. They must have the lineage of the hub's offset.
// Entries that the hub has had are ignored, and so are entries after a gap.
func (h *Hub) Advance(id partition.ID, lineage uint32, entries []*entry.Entry) {
	h.mu.Lock()
	defer h.mu.Unlock()
	f := &h.feeds[id]
	if f.groups == 0 || !f.isKnown || f.at.Lineage != lineage {
		return
	}
	for _, e := range entries {
		if e.Sequence == f.at.Sequence+1 {
			f.at.Sequence, h.all = e.Sequence, nil
			h.dispatch(id, lineage, e)
		}
	}
}

// dispatch gives the changes of an entry to their groups. The caller holds mu.
func (h *Hub) dispatch(id partition.ID, lineage uint32, e *entry.Entry) {
	for i := range e.WriteCount() {
		w, isCopy := e.Write(i), false
		h.index.match(w.Key, func(g *group) {
			if !g.target.matches(w) {
				return
			}
			if !isCopy { // so that the message does not keep the memory of the entries around it
				w, isCopy = w.Clone(), true
			}
			g.pending = append(g.pending, Event{Kind: Changed, Partition: id, Lineage: lineage, Write: w})
			if !g.isDirty {
				g.isDirty = true
				h.dirty = append(h.dirty, g)
			}
		})
	}
}

// Flush makes messages of all changes since the last call, and gives cursors to groups that wait for one.
// It reports whether there were changes.
func (h *Hub) Flush(now time.Time) (hadChanges bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.unread = 0
	dirty := h.dirty
	h.dirty = nil
	for _, g := range dirty {
		if g.isDirty = false; g.watches == 0 {
			continue
		}
		if len(g.pending) > 0 {
			h.flush(g, now)
			hadChanges = true
		}
		if g.owes {
			g.isDirty = true
			h.dirty = append(h.dirty, g)
			if now.Sub(g.cursorAt) >= cursorInterval {
				h.append(g, &Content{Events: []Event{{Kind: Bookmark, Behind: h.behind(g)}}, Offsets: h.offsetsOf(g)})
				g.cursorAt, g.owes = now, false
			}
		}
	}
	return hadChanges
}

func (h *Hub) behind(g *group) []partition.ID {
	if h.Behind == nil {
		return nil
	}
	return h.Behind(g.first, g.count)
}

// flush makes messages of a group's changes. The caller holds mu.
func (h *Hub) flush(g *group, now time.Time) {
	parts := split(g.pending)
	g.pending = nil
	for i, events := range parts {
		c := &Content{Events: events}
		if i == len(parts)-1 && (g.count == 1 || now.Sub(g.cursorAt) >= cursorInterval) {
			c.Offsets = h.offsetsOf(g)
		}
		if g.owes = c.Offsets == nil; !g.owes {
			g.cursorAt = now
		}
		h.append(g, c)
	}
}

// append adds a message to a group. If all messages together are too large, it drops the oldest ones: the
// watches that still need them, or are still sending them, are too slow. The caller holds mu.
func (h *Hub) append(g *group, c *Content) {
	m := newMessage(c)
	for i := range c.Events {
		m.size += int64(c.Events[i].size())
	}
	if c.Offsets != nil {
		m.size += int64(offsetSize * len(c.Offsets.List))
	}
	if m.size >= largeMessage {
		c.dropped, c.drop = context.WithCancel(context.Background())
	}
	g.tail.next = m
	close(g.tail.ready)
	g.tail = m
	h.bytes += m.size
	h.queue = append(h.queue, m)
	h.unread++
	n := 0
	for ; h.bytes > h.limit && n < len(h.queue)-h.unread; n++ {
		h.bytes -= h.queue[n].size
		if c := h.queue[n].content.Swap(nil); c.drop != nil {
			c.drop()
		}
	}
	clear(h.queue[:n])
	h.queue = h.queue[n:]
}

// offsetsOf returns the present offsets of a group's partitions; nil if one is not known. The caller
// holds mu.
func (h *Hub) offsetsOf(g *group) *Offsets {
	if g.count == 1 {
		f := &h.feeds[g.first]
		if !f.isKnown {
			return nil
		}
		return &Offsets{First: g.first, List: []Offset{f.at}}
	}
	if h.all == nil {
		if !h.feeds[h.unknown].isKnown {
			return nil
		}
		list := make([]Offset, len(h.feeds))
		for i := range h.feeds {
			if !h.feeds[i].isKnown {
				h.unknown = i
				return nil
			}
			list[i] = h.feeds[i].at
		}
		h.all = &Offsets{List: list}
	}
	return h.all
}

// end returns the last message of the group, and the offsets of a watch that has all messages up to it.
// The offsets are nil while one is not known.
func (g *group) end(now time.Time) (*message, *Offsets) {
	h := g.hub
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(g.pending) > 0 {
		h.flush(g, now)
	}
	return g.tail, h.offsetsOf(g)
}
