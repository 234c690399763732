package simulation

import (
	"bytes"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// watchHistory is what a watching client knows, and what the checks remember of that client.
type watchHistory struct {
	values     map[string]uint64 // the sequence of each key's value
	isSynced   bool              // the client has received the initial contents and now follows changes
	partitions []seenChanges     // indexed by partition
	notBefore  []uint64          // what another client had seen of each partition when the watch was asked for
	shown      shownChanges
}

// seenChanges is how far a client has seen a partition's changes.
type seenChanges struct {
	upTo       uint64
	shown      []string // the keys whose changes at upTo were delivered; more may follow
	isComplete bool     // the client has been told that no more keys follow
}

// connect resets the history for a new connection: to the client's cursor, or to an empty history if there is none.
func (h *watchHistory) connect(t *watcher) {
	w := t.w
	h.notBefore = make([]uint64, w.settings.Partitions)
	for id := range h.notBefore {
		h.notBefore[id] = w.truth[id].lastSeen
	}

	if !t.hasCursor() {
		*h = watchHistory{
			values:     map[string]uint64{},
			partitions: make([]seenChanges, w.settings.Partitions),
			notBefore:  h.notBefore,
			shown:      newShownChanges(w.settings.Partitions),
		}
		return
	}
	for i, at := range t.at.List { // the changes after the cursor are replayed
		h.partitions[t.at.First+partition.ID(i)] = seenChanges{upTo: at.Sequence, isComplete: true}
	}
}

// receive checks a message of the watch.
func (t *watcher) receive(c *watch.Content) error {
	if t.p == nil {
		return errStopped
	}

	h := &t.seen
	for i := range c.Events {
		e := &c.Events[i]
		switch e.Kind {
		case watch.Resync:
			t.w.coverage[watchesRestarted]++
			t.cursor = ""
			h.connect(t)
		case watch.Item:
			h.values[string(e.Item.Name)] = e.Item.ETag.Sequence
		case watch.Changed:
			t.checkChange(e)
		case watch.Synced:
			t.w.coverage[watchesSynced]++
			t.checkSynced(c.Offsets)
		default: // a bookmark only moves the cursor
			if c.Offsets != nil && len(e.Behind) > 0 && len(e.Behind) < len(c.Offsets.List) {
				t.w.coverage[watchesLagged]++
			}
		}
	}
	if c.IsGated && !t.target.IsWhole {
		t.w.fail(violation.Watch, "a watch at %s is told to withhold changes, but has not asked for that", t.p.n.id)
	}
	if hasChanged := h.shown.receive(c); hasChanged {
		t.checkShown()
	}

	if c.Offsets != nil {
		t.checkLineages(c.Offsets)
		t.checkOffsets(c.Offsets)
		t.cursor = c.Offsets.Cursor()
		t.at = c.Offsets
	}
	return nil
}

// isChecked reports whether a partition's history is known. An unsafe recovery discards some of the history.
func (t *watcher) isChecked(id partition.ID) bool { return !t.w.truth[id].wasUnsafelyRecovered() }

// checkChange applies a change to the client's values. It checks that the change is committed, and arrives in order.
func (t *watcher) checkChange(e *watch.Event) {
	w := t.w
	h := &t.seen
	sequence := e.Write.Sequence
	w.coverage[changesWatched]++
	h.values[string(e.Write.Key)] = sequence
	if e.Write.Kind == entry.Delete {
		delete(h.values, string(e.Write.Key))
	}

	if !t.isChecked(e.Partition) {
		return
	}
	truth := w.truth[e.Partition]
	if sequence > uint64(len(truth.log)) || !hasWrite(truth.log[sequence-1], e.Write) {
		w.fail(violation.Watch, "a watch at %s shows a change of %q at sequence %d of %s that is not committed",
			t.p.n.id, e.Write.Key, sequence, e.Partition)
		return
	}

	if h.isSynced {
		t.advanceSeen(e)
	}
}

// advanceSeen records a change as seen. It checks that the change is new, and that no earlier one is missing.
func (t *watcher) advanceSeen(e *watch.Event) {
	s := &t.seen.partitions[e.Partition]
	sequence := e.Write.Sequence
	key := string(e.Write.Key)
	isRepeated := sequence == s.upTo && (s.isComplete || slices.Contains(s.shown, key))
	if sequence < s.upTo || isRepeated {
		t.w.fail(violation.Watch, "a watch at %s shows %q at sequence %d of %s again: the client has seen sequence %d",
			t.p.n.id, key, sequence, e.Partition, s.upTo)
	}
	if sequence > s.upTo {
		t.checkNothingMissed(e.Partition, sequence-1)
		*s = seenChanges{upTo: sequence}
	}
	s.shown = append(s.shown, key)
}

func hasWrite(e, write *entry.Entry) bool {
	for i := range e.WriteCount() {
		if w := e.Write(i); w.Kind == write.Kind && bytes.Equal(w.Key, write.Key) && bytes.Equal(w.Value, write.Value) {
			return true
		}
	}
	return false
}

// checkNothingMissed checks that no change of the watched keys lies between what the client has seen and a
// sequence.
func (t *watcher) checkNothingMissed(id partition.ID, upTo uint64) {
	truth := t.w.truth[id]
	seen := &t.seen.partitions[id]

	// Start at seen.upTo itself, because the client may have received only some writes of that entry.
	for s := max(1, seen.upTo); s <= min(upTo, uint64(len(truth.log))); s++ {
		e := truth.log[s-1]
		for i := range e.WriteCount() {
			isSeen := s == seen.upTo && (seen.isComplete || slices.Contains(seen.shown, string(e.Write(i).Key)))
			if t.isWatched(e.Write(i)) && !isSeen {
				t.w.fail(violation.Watch, "a watch of %q at %s misses the change of %q at sequence %d of %s",
					t.target.Text, t.p.n.id, e.Write(i).Key, s, id)
				return
			}
		}
	}
}

// isWatched reports whether the watch must deliver a write. It deliberately shares no code with the product.
func (t *watcher) isWatched(w *entry.Entry) bool {
	if t.target.IsKey && string(w.Key) != t.target.Text {
		return false
	}
	if w.Refreshed && t.target.IgnoreTTL {
		return false
	}
	return w.Kind == entry.Put || w.Existed
}

// checkLineages checks that a client is told to begin again before it gets changes of another lineage.
func (t *watcher) checkLineages(offsets *watch.Offsets) {
	for i := range offsets.List {
		if t.hasCursor() && t.at.List[i].Lineage != offsets.List[i].Lineage {
			t.w.fail(violation.Watch, "a watch at %s continues in another lineage of %s", t.p.n.id, offsets.First+partition.ID(i))
		}
	}
}

// checkOffsets checks a cursor: the client must have seen every change up to the cursor.
func (t *watcher) checkOffsets(offsets *watch.Offsets) {
	if !t.seen.isSynced {
		return
	}

	for i, at := range offsets.List {
		id := offsets.First + partition.ID(i)
		if !t.isChecked(id) {
			continue
		}
		if at.Sequence < t.seen.partitions[id].upTo {
			continue // a watch that is continued there replays some changes
		}
		t.checkNothingMissed(id, at.Sequence)
		t.seen.partitions[id] = seenChanges{upTo: at.Sequence, isComplete: true}
	}
}

// checkSynced checks that the client holds exactly the keys that the partitions had at the offsets, and
// that these include what any client had seen before the watch was asked for.
func (t *watcher) checkSynced(offsets *watch.Offsets) {
	w := t.w
	h := &t.seen
	h.isSynced = true

	for i, at := range offsets.List {
		id := offsets.First + partition.ID(i)
		at.Sequence = max(at.Sequence, h.shown.received[id]) // the cursor does not include withheld changes
		h.partitions[id] = seenChanges{upTo: at.Sequence, isComplete: true}
		if !t.isChecked(id) {
			continue
		}
		if at.Sequence < h.notBefore[id] {
			w.fail(violation.Watch, "a watch at %s begins at sequence %d of %s, but a client had seen sequence %d before",
				t.p.n.id, at.Sequence, id, h.notBefore[id])
		}

		if t.initial {
			t.checkInitialContents(id, at.Sequence)
		}
	}
}

// checkInitialContents checks the client's values of the watched keys against a partition's state at a sequence.
func (t *watcher) checkInitialContents(id partition.ID, sequence uint64) {
	w := t.w
	for k := range w.keys {
		name := string(w.keys[k].name)
		if w.keys[k].partition != id || (t.target.IsKey && name != t.target.Text) {
			continue
		}

		want := uint64(noValue)
		if v := w.truth[id].versionAt([]byte(name), sequence); v.present {
			want = v.sequence
		}
		mayLackRefresh := t.target.IgnoreTTL && want != noValue // a new TTL changes the sequence without an event
		if got := t.seen.values[name]; got != want && !mayLackRefresh {
			w.fail(violation.Watch, "a watch at %s is synced at sequence %d of %s with %s from sequence %d, want %d",
				t.p.n.id, sequence, id, name, got, want)
		}
	}
}

// watchGrace is how long after the end of all faults a change may take to reach a watch.
const watchGrace = 3 * time.Second

// isBlocked reports whether a watched partition has lost its data, or can never serve. A watch that must begin
// again, or that withholds a part of a transaction, then waits until an operator recovers the partition.
func (t *watcher) isBlocked() bool {
	first, count := t.target.Range(t.w.settings.Partitions)
	for i := range count {
		if id := first + partition.ID(i); t.w.dataLossExpected(id) || t.w.staysBelowMinInSync(id) {
			return true
		}
	}
	return false
}

// checkWatchersFollow checks at the end of the schedule that the watches still get changes.
func (w *world) checkWatchersFollow() {
	for _, t := range w.watchers {
		if t.p == nil || !t.seen.isSynced || t.isBlocked() {
			continue
		}

		for _, truth := range w.truth {
			if t.isChecked(truth.id) {
				t.checkFollows(truth)
			}
		}
	}
}

// checkFollows checks that the client has seen the last change of each watched key of a partition within watchGrace.
func (t *watcher) checkFollows(truth *groundTruth) {
	w := t.w
	for name, k := range truth.keys {
		latest := k.latest()
		if latest == nil {
			continue
		}

		isReceived := latest.sequence <= t.seen.partitions[truth.id].upTo
		isWithheld := t.seen.shown.withheld[watch.EntryID{Partition: truth.id, Sequence: latest.sequence}]
		isMissing := t.isWatched(latest.write) && (!isReceived || isWithheld)
		if isMissing && w.now > latest.at.add(watchGrace) {
			w.fail(violation.Watch, "NOT FOLLOWING: a watch of %q at %s has not seen the change of %q at sequence %d of %s after %v",
				t.target.Text, t.p.n.id, name, latest.sequence, truth.id, time.Duration(w.now-latest.at))
			return
		}
	}
}
