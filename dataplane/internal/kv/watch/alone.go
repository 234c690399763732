package watch

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// A watch that has caught up usually sends its group's messages as they are. In two cases they do not fit its client:
//
//   - The watch has resumed without some partitions, because they are down. It must not send their newer changes
//     before the missed ones, and its cursor must not advance in them.
//   - The client withholds changes that the group's gate does not know, because they are from the watch's backlog.
//
// The watch then follows its group alone. It still takes the changes from the group's messages, but decides by itself
// which of them to send and to release, and creates its own cursors and bookmarks.

// isAlone reports whether a watch that has just caught up cannot share its group's messages.
func (w *watch) isAlone() bool {
	return len(w.missing) > 0 || (w.gate != nil && !w.gate.isEmpty()) || w.view.withholds
}

// awaitWholeStart waits until the client of a new watch has a whole state (M6). Its initial contents may include some
// parts of a transaction, and nothing tells which transactions those are. But each has committed, so a lock check of
// every partition finds either its lock, or a sequence that includes its part.
func (w *watch) awaitWholeStart() error {
	w.gate = &gate{}
	if w.reader.Map().ClusterVersion < partition.ClusterVersion6 {
		return nil
	}

	began := arrival{round: w.view.round, at: w.reader.Now()}
	w.gate.await(entry.TransactionID{}, nil, began)
	if err := w.awaitRelease(); err != nil {
		return err
	}

	for id, check := range w.view.checks.byPartition {
		for _, l := range check.locks {
			if l.mayWrite(w.request.Text) {
				w.gate.await(l.transaction, []partition.ID{partition.ID(id)}, began)
			}
		}
	}
	if err := w.awaitRelease(); err != nil {
		return err
	}

	// The last parts have now arrived, but may wait for earlier writes of their hash slots.
	return w.awaitRelease()
}

// awaitRelease follows the group until all units so far are released.
func (w *watch) awaitRelease() error {
	for last := w.gate.created; !w.gate.hasReleased(last); {
		if _, err := w.step(); err != nil {
			return err
		}
	}
	return nil
}

// followAlone returns once the client can continue with the group's messages that follow w.view.
func (w *watch) followAlone() error {
	backlog := w.markBacklog()
	bookmarkAt := w.reader.Now()
	checkedAt := bookmarkAt
	needsBookmark := true
	for {
		if len(w.missing) == 0 {
			if hasRejoined, err := w.rejoin(backlog); hasRejoined || err != nil {
				return err
			}
		}

		hasNews, err := w.step()
		if err != nil {
			return err
		}
		needsBookmark = needsBookmark || hasNews

		now := w.reader.Now()
		if len(w.missing) > 0 && now.Sub(checkedAt) >= maxUnknownInterval {
			checkedAt = now
			if w.hasReturned() {
				if err := w.catchUpAgain(); err != nil {
					return err
				}
				backlog = w.markBacklog()
				needsBookmark = true
			}
		}

		if needsBookmark && now.Sub(bookmarkAt) >= cursorInterval {
			bookmarkAt = now
			needsBookmark = false
			if err := w.sendBookmark(); err != nil {
				return err
			}
		}
	}
}

// hasReturned reports whether one of the missing partitions serves again.
func (w *watch) hasReturned() bool {
	return slices.ContainsFunc(w.missing, func(id partition.ID) bool { return len(w.hub.behind(id, 1)) == 0 })
}

// catchUpAgain sends what the client has missed in the partitions that have returned.
func (w *watch) catchUpAgain() error {
	if w.gate != nil {
		w.gate.checks = nil // those of the missing partitions have not counted so far
	}
	w.at = w.position()
	return w.catchUp(false /* isNew */)
}

// backlogMark contains the numbers of the newest units of two gates at the end of a watch's backlog.
type backlogMark struct{ own, group uint64 }

func (w *watch) markBacklog() backlogMark {
	if w.gate == nil {
		return backlogMark{}
	}
	return backlogMark{own: w.gate.created, group: w.view.created}
}

// rejoin hands the client over to the group's gate, if both gates have released the backlog. The watch's gate must
// have done so because the group's may not know those entries, and the group's because its cursors would otherwise lie
// before the client's initial contents.
func (w *watch) rejoin(backlog backlogMark) (hasRejoined bool, _ error) {
	if w.gate == nil {
		return true, w.sendBookmark()
	}
	if !w.gate.hasReleased(backlog.own) {
		return false, nil
	}
	withheld, ok := w.group.withheldAt(w.view.last, backlog.group)
	if !ok {
		return false, nil
	}

	// The group may have released newer units sooner, and will not release them again.
	for _, u := range w.gate.incomplete {
		if !u.isComplete() && !withheld[u.entries[0]] {
			u.awaited = nil
			u.awaitsAll = false
			w.gate.release(u)
		}
	}
	return true, w.sendBookmark()
}

// withheldAt returns the entries that the group withholds. ok is false if its gate has not yet released the units up
// to a number, or if last is no longer its newest message.
func (g *group) withheldAt(last *message, number uint64) (withheld map[EntryID]bool, ok bool) {
	g.hub.mu.Lock()
	defer g.hub.mu.Unlock()
	if g.tail != last || !g.gate.hasReleased(number) {
		return nil, false
	}

	withheld = map[EntryID]bool{}
	for u := range g.gate.withheld {
		for _, e := range u.entries {
			withheld[e] = true
		}
	}
	return withheld, true
}

// step waits briefly for the group's next messages, and sends the client what follows from them and from new lock
// checks. hasNews means that there was a message or a release.
func (w *watch) step() (hasNews bool, _ error) {
	last := w.view.last
	isReady, err := w.reader.AwaitFor(last.ready, w.preparePause())
	if err != nil {
		return false, err
	}
	if isReady {
		last.passToken()
	}

	w.view = w.group.flushToTail(w.reader.Now())
	hasNews = last != w.view.last
	for last != w.view.last {
		last = last.next.Load()
		if err := w.relay(last); err != nil {
			return false, err
		}
	}

	if w.gate != nil && len(w.gate.incomplete) > 0 {
		w.gate.applyChecks(w.view.checks, w.missing)
		if len(w.gate.released) > 0 {
			hasNews = true
			err = w.sendOwn(&Content{}, arrival{})
		}
	}
	if hasNews {
		w.newsAt = w.view.at
	}
	return hasNews, err
}

// preparePause requests the lock checks that the watch needs, and returns how long it may wait for a message. No
// message announces a check, so the watch looks for them often at first, and rarely once its units appear to be stuck.
func (w *watch) preparePause() time.Duration {
	if w.gate == nil || len(w.gate.incomplete) == 0 {
		return maxUnknownInterval
	}

	w.hub.mu.Lock()
	defer w.hub.mu.Unlock()
	w.hub.requestChecks(w.gate)
	return pauseAfter(w.reader.Now().Sub(w.newsAt))
}

// relay sends the changes of one of the group's messages, except those of the missing partitions.
func (w *watch) relay(m *message) error {
	c, err := m.load()
	if err != nil {
		return err
	}

	isOmitted := func(e Event) bool { return e.Kind != Changed || slices.Contains(w.missing, e.Partition) }
	events := c.Events
	if slices.ContainsFunc(events, isOmitted) {
		events = slices.DeleteFunc(slices.Clone(events), isOmitted)
	}
	if len(events) == 0 {
		return nil
	}
	return w.sendOwn(&Content{Events: events, dropped: c.dropped}, arrival{round: w.view.round, at: w.view.at})
}

// position returns how far the client has received the changes, once the watch has sent everything up to w.view.
func (w *watch) position() *Offsets {
	if len(w.missing) == 0 {
		return w.view.offsets
	}

	at := w.view.offsets.clone()
	for _, id := range w.missing {
		at.List[id-at.First] = w.at.List[id-at.First]
	}
	return at
}

// sendBookmark sends a bookmark of the watch's own.
func (w *watch) sendBookmark() error {
	bookmark := w.unconfirmed()
	if w.isClose() {
		var overdue []partition.ID
		if w.gate != nil {
			overdue = w.gate.overdue(w.reader.Now())
		}
		bookmark.Behind = union(w.hub.behind(w.group.first, w.group.count), w.missing, overdue)
	}
	return w.sendOwn(&Content{Events: []Event{bookmark}, Offsets: w.position()}, arrival{})
}

// sendOwn sends a message that no other watch shares. It returns ErrNoHistory if the client withholds too much.
func (w *watch) sendOwn(c *Content, a arrival) error {
	if w.gate == nil {
		return w.send(c)
	}

	w.gate.admit(c, a)
	c.Offsets = w.gate.cursor(c.Offsets)
	if !w.countGate(w.gate.usage) {
		return ErrNoHistory
	}
	return w.send(c)
}

// countGate records the size of the watch's own gate, and reports whether the node has room for it. These gates have a
// limit of their own, because they last as long as an outage, and would otherwise crowd out the node's other responses.
func (w *watch) countGate(current usage) (hasRoom bool) {
	if current == w.counted {
		return true
	}

	w.hub.mu.Lock()
	defer w.hub.mu.Unlock()
	w.hub.withheldAlone.add(w.counted, -1)
	w.hub.withheldAlone.add(current, +1)
	isGrowing := current.bytes > max(w.counted.bytes, freeMemory)
	w.counted = current
	return !isGrowing || int64(w.hub.withheldAlone.bytes) <= w.hub.limit
}

// dropGate ends the watch's own gate, if it has one.
func (w *watch) dropGate() {
	w.gate = nil
	w.countGate(usage{})
}
