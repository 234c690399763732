package watch

import (
	"container/list"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// A bookmark tells a client that it is up to date, or for which partitions it may not be. Busy groups need bookmarks
// as much as quiet ones, because the changes of one partition do not show that the node still receives those of the
// others. The hub sends them, because timers of the individual watches would wake thousands at once.

const (
	// bookmarkInterval is how often each group gets a bookmark.
	bookmarkInterval = 10 * time.Second
	// wheelSlots is the number of slots in a bookmarkWheel, and slotTime the time between two of them.
	wheelSlots = 40
	slotTime   = bookmarkInterval / wheelSlots
)

// A bookmarkWheel is a timing wheel (Varghese and Lauck, 1987) that turns once in bookmarkInterval. New groups take
// its slots in turn and stay there, so their bookmarks are spread out even if they begin or change together.
type bookmarkWheel struct {
	slots   [wheelSlots]list.List // *group values
	current int                   // the slot that was due last
	vacant  int                   // the slot of the next new group
	nextAt  time.Time             // when the following slot is due
}

// scheduleBookmarks adds a new group to the wheel. The caller holds mu.
func (h *Hub) scheduleBookmarks(g *group, now time.Time) {
	wheel := &h.wheel
	if len(h.groups) == 0 { // the wheel has not turned while there were no watches
		wheel.nextAt = now.Add(slotTime)
		wheel.vacant = wheel.current
	}

	slot := &wheel.slots[wheel.vacant]
	wheel.vacant = (wheel.vacant + wheelSlots - 1) % wheelSlots
	element := slot.PushBack(g)
	g.unschedule = func() { slot.Remove(element) }
}

// sendDueBookmarks turns the wheel, by at most one round. The caller holds mu.
func (h *Hub) sendDueBookmarks(now time.Time) {
	wheel := &h.wheel
	if earliest := now.Add(slotTime - bookmarkInterval); wheel.nextAt.Before(earliest) {
		wheel.nextAt = earliest
	}

	for !now.Before(wheel.nextAt) {
		wheel.nextAt = wheel.nextAt.Add(slotTime)
		wheel.current = (wheel.current + 1) % wheelSlots
		for e := wheel.slots[wheel.current].Front(); e != nil; e = e.Next() {
			h.sendBookmark(e.Value.(*group), now)
		}
	}
}

// sendBookmark sends a group its pending changes, and then a bookmark. The caller holds mu.
//
// Bookmarks are small and usually share their offsets. They bypass the queue, because those of many quiet groups would
// otherwise displace changes that slower clients still need.
func (h *Hub) sendBookmark(g *group, now time.Time) {
	if len(g.pending) > 0 {
		h.flush(g, now)
	}

	behind := h.behind(g.first, g.count)
	if g.gate != nil && !g.gate.isEmpty() {
		behind = union(behind, g.gate.overdue(now))
	}

	c := &Content{Events: []Event{{Kind: Bookmark, Behind: behind}}, Offsets: h.cursorOf(g), bookmarkAt: now}
	if g.watches > 1 {
		c.encodings.room = encodingFactor * c.Size()
	}
	g.link(newMessage(c))
	g.cursorAt = now
	g.needsCursor = false
}

func (h *Hub) behind(first partition.ID, count int) []partition.ID {
	if h.Behind == nil {
		return nil
	}
	return h.Behind(first, count)
}

// isStaleBookmark reports whether a message is a bookmark that has waited so long for a slow client that it no longer
// describes the present.
func (c *Content) isStaleBookmark(now time.Time) bool {
	return !c.bookmarkAt.IsZero() && now.Sub(c.bookmarkAt) > bookmarkInterval
}
