package partitionlog

import (
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/history"
)

// WatchSummary counts what CheckWatches has checked.
type WatchSummary struct {
	Streams, Changes int
	Resumed          int             // streams that continued at a cursor
	Restarted        int             // streams whose changes were no longer in memory
	Delays           []time.Duration // from the acknowledgement of a write to its delivery, sorted
}

// watcher is what a client that watches has seen, over all its streams.
type watcher struct {
	log     *Log
	summary *WatchSummary
	stream  *Stream
	at      time.Duration // the time of the present message

	isSynced bool
	hasAll   bool              // the watch began with all keys, so have is complete
	have     map[string]uint64 // the sequence of each key's value
	omitted  map[string]bool   // the initial contents lacked these keys' values, so their next change must show an expiry
	newest   map[int]uint64    // by partition: the last change that the client has seen
	upTo     map[int]uint64    // by partition: all changes up to there were seen in this stream
	shown    map[int][]string  // by partition: keys whose changes at upTo were seen
	last     map[int]uint64    // by partition: the last change of this stream
}

// addStream adds the changes that a watch has shown.
func (l *Log) addStream(s *Stream) {
	isSynced := s.Cursor != ""
	positions, _ := l.positions(s, s.Cursor) // CheckWatches reports errors
	for i := range s.Messages {
		m := &s.Messages[i]
		next, _ := l.positions(s, m.Cursor)
		for j := range m.Events {
			e := &m.Events[j]
			if e.Key != "" {
				l.key(e.Key)
			}
			switch {
			case e.Type == "resync":
				isSynced = false
			case e.Type == "synced":
				isSynced = true
				positions = next
			case e.isChange() && e.Partition < len(l.partitions):
				k := l.key(e.Key)
				k.changes = append(k.changes, e.change())
			case e.Type == "item":
				if _, sequence, ok := history.ParseETag(e.ETag); ok {
					k := l.key(e.Key)
					k.changes = append(k.changes, change{
						sequence: sequence,
						key:      e.Key,
						value:    e.Value,
						hasValue: true,
					})
				}
			}
			if lineage, _, ok := history.ParseETag(e.ETag); ok {
				l.partitions[l.key(e.Key).partition].lineages[lineage] = true
			}
		}

		if !isSynced || next == nil {
			continue
		}
		for id, to := range next {
			if from, ok := positions[id]; ok && s.Prefix == "" && to > from {
				l.partitions[id].followed = append(l.partitions[id].followed, span{from, to})
			}
		}
		positions = next
	}
}

// CheckWatches checks what watches have shown: the committed changes and no others, in order, each once
// after a cursor, and all of them. CheckOrder must have run before. The streams of a client must be in
// order.
func (l *Log) CheckWatches(streams []*Stream) *WatchSummary {
	out := &WatchSummary{}
	others := l.Violations
	l.Violations = nil

	watchers := map[int]*watcher{}
	for _, s := range streams {
		w := watchers[s.Client]
		if w == nil {
			w = &watcher{log: l, summary: out}
			watchers[s.Client] = w
		}
		w.follow(s)
	}

	slices.Sort(out.Delays)
	l.Violations = append(l.Violations, others...) // a watch that misses a delete makes reads look wrong
	return out
}

func (w *watcher) fail(format string, args ...any) {
	w.log.fail("watch of %q by client %d at %s, %.3f s: "+format,
		append([]any{w.stream.Prefix, w.stream.Client, w.stream.Node, w.at.Seconds()}, args...)...)
}

// restart forgets everything: the stream begins with all keys.
func (w *watcher) restart() {
	w.isSynced = false
	w.hasAll = true
	w.have = map[string]uint64{}
	w.omitted = map[string]bool{}
	w.newest = map[int]uint64{}
	w.last = map[int]uint64{}
	w.upTo = map[int]uint64{}
	w.shown = map[int][]string{}
}

// follow checks the messages of a stream.
func (w *watcher) follow(s *Stream) {
	w.stream = s
	w.at = s.Call
	w.last = map[int]uint64{}
	w.summary.Streams++

	if s.Cursor == "" {
		w.restart()
	} else {
		w.upTo = w.positionsOf(s.Cursor)
		w.shown = map[int][]string{}
		if len(s.Messages) > 0 {
			first := &s.Messages[0]
			w.summary.Resumed++
			kind := first.Events[0].Type
			confirmsCursor := kind == "bookmark" && first.Cursor == s.Cursor
			if kind != "resync" && kind != "end" && !confirmsCursor {
				w.at = first.At
				w.fail("it continues at cursor %s, but begins with %q at cursor %q, want a bookmark of the same cursor",
					s.Cursor, first.Events[0].Type, first.Cursor)
			}
		}
	}

	for i := range s.Messages {
		m := &s.Messages[i]
		w.at = m.At
		for j := range m.Events {
			w.take(m, j)
		}
		for id, sequence := range w.last {
			w.newest[id] = max(w.newest[id], sequence)
		}
		if m.Cursor != "" {
			w.bookmark(w.positionsOf(m.Cursor))
		}
	}
}

func (w *watcher) positionsOf(cursor string) map[int]uint64 {
	positions, err := w.log.positions(w.stream, cursor)
	if err != nil {
		w.fail("%v", err)
		return map[int]uint64{}
	}
	return positions
}

// take checks an event of a message.
func (w *watcher) take(m *Message, i int) {
	switch e := &m.Events[i]; e.Type {
	case "resync":
		w.summary.Restarted++
		w.restart()
	case "item":
		_, w.have[e.Key], _ = history.ParseETag(e.ETag)
		w.checkValue(e)
	case "put", "delete":
		w.summary.Changes++
		w.checkValue(e)
		w.change(m, e)
	case "synced":
		if m.Cursor == "" {
			w.fail("synced has no cursor")
		}
		w.synced(w.positionsOf(m.Cursor))
	case "bookmark", "end":
	default:
		w.fail("unknown event %q", e.Type)
	}
}

// checkValue checks that a client may have caused what an event shows.
func (w *watcher) checkValue(e *Event) {
	k := w.log.keys[e.Key]
	outcome, wasSent := w.log.ran[e.Key+" "+e.Value]
	mayHaveExpired := e.Reason == "expired" && k.isExpiring
	mayBeDeleted := e.Reason == "deleted" && k.isDeleted

	switch {
	case !strings.HasPrefix(e.Key, w.stream.Prefix):
		w.fail("it shows %q", e.Key)
	case e.Type == "delete" && !mayHaveExpired && !mayBeDeleted:
		w.fail("%s is gone (%q), but no client has done that", e.Key, e.Reason)
	case e.Type == "delete" || e.Refreshed || k.isIncremented || k.isUnrecorded:
	case !wasSent || outcome == history.NotApplied || outcome == history.ConditionFailed:
		w.fail("it shows %s = %q, which was never applied (%s)", e.Key, e.Value, outcome)
	}

	if e.isChange() && e.Partition != k.partition {
		w.fail("it shows %s in partition %d, want %d", e.Key, e.Partition, k.partition)
	}
}

// change checks that a change comes in order, that no earlier change is missing, and that the change is not duplicated.
func (w *watcher) change(m *Message, e *Event) {
	id := e.Partition
	isNew := e.Sequence > w.newest[e.Partition]
	if e.Sequence < w.last[id] {
		w.fail("it shows sequence %d of partition %d after %d", e.Sequence, id, w.last[id])
	}
	w.last[id] = max(w.last[id], e.Sequence)

	if w.isSynced {
		if w.wasShown(id, e.Sequence, e.Key) {
			w.fail("it shows %s at sequence %d of partition %d again", e.Key, e.Sequence, id)
		}
		if e.Sequence > w.upTo[id] {
			w.checkNothingMissed(id, e.Sequence-1)
			w.upTo[id] = e.Sequence
			w.shown[id] = nil
		}
		w.shown[id] = append(w.shown[id], e.Key)
		if isNew {
			w.checkTransaction(m, e)
		}
	}

	_, had := w.have[e.Key]
	isLive := w.isSynced && isNew
	endsOmitted := w.omitted[e.Key] && e.Reason == "expired"
	deletesNothing := e.Type == "delete" && !had && !endsOmitted
	wrongCreated := e.Type == "put" && e.Created == had
	contradictsClient := deletesNothing || wrongCreated
	if isLive && w.hasAll && contradictsClient {
		w.fail("%s of %s (created: %t) at sequence %d of partition %d, but the client had a value: %t",
			e.Type, e.Key, e.Created, e.Sequence, id, had)
	}
	if !isNew && w.isSynced {
		return // a stream replays what follows its cursor
	}

	delete(w.omitted, e.Key)
	w.have[e.Key] = e.Sequence
	if e.Type == "delete" {
		delete(w.have, e.Key)
	}

	// A delay is meaningful only for a write that was acknowledged while the watch was connected.
	c := w.log.find(e)
	isAcknowledged := c != nil && c.acknowledged != nil
	if isLive && isAcknowledged && c.acknowledged.Return > w.stream.Messages[0].At {
		w.summary.Delays = append(w.summary.Delays, max(0, w.at-c.acknowledged.Return))
	}
}

// find returns what is known of the write that an event shows.
func (l *Log) find(e *Event) *change {
	if newest, _ := l.keys[e.Key].at(e.Sequence); newest != nil && newest.sequence == e.Sequence {
		return newest
	}
	return nil
}
