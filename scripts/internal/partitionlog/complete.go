package partitionlog

import (
	"cmp"
	"slices"
	"strings"
)

// between returns the known changes of the watched keys in a range of sequences, both ends included.
func (w *watcher) between(id int, from, to uint64) (out []change) {
	p := &w.log.partitions[id]
	if !p.isKnown() {
		return nil
	}

	first, _ := slices.BinarySearchFunc(p.changes, from, func(c change, s uint64) int {
		return cmp.Compare(c.sequence, s)
	})
	for _, c := range p.changes[first:] {
		if c.sequence > to {
			break
		}
		if strings.HasPrefix(c.key, w.stream.Prefix) {
			out = append(out, c)
		}
	}
	return out
}

// checkNothingMissed checks that the stream has shown all known changes up to a sequence.
func (w *watcher) checkNothingMissed(id int, upTo uint64) {
	for _, c := range w.between(id, w.upTo[id], upTo) {
		if !w.wasShown(id, c.sequence, c.key) {
			w.fail("it misses the change of %s at sequence %d of partition %d (%s)", c.key, c.sequence, id, c.content())
			return
		}
	}
}

// wasShown reports whether the stream has already delivered the change of a key at a sequence. An empty list of shown
// keys means that a cursor has confirmed the whole sequence.
func (w *watcher) wasShown(id int, sequence uint64, key string) bool {
	if sequence != w.upTo[id] {
		return sequence < w.upTo[id]
	}
	return len(w.shown[id]) == 0 || slices.Contains(w.shown[id], key)
}

// checkTransaction checks that all changes of a transaction are in one message.
func (w *watcher) checkTransaction(m *Message, e *Event) {
	for _, c := range w.between(e.Partition, e.Sequence, e.Sequence) {
		isSame := func(o Event) bool { return o.isChange() && o.Key == c.key && o.Sequence == c.sequence }
		if !slices.ContainsFunc(m.Events, isSame) {
			w.fail("a message has the change of %s at sequence %d of partition %d, "+
				"but not that of %s, which is part of the same transaction", e.Key, e.Sequence, e.Partition, c.key)
			return
		}
	}
}

// bookmark checks that the client has seen every change up to the positions of a cursor.
func (w *watcher) bookmark(positions map[int]uint64) {
	if !w.isSynced {
		return
	}
	for id, at := range positions {
		if at >= w.upTo[id] {
			w.checkNothingMissed(id, at)
			w.upTo[id] = at
			w.shown[id] = nil
		}
		w.newest[id] = max(w.newest[id], at)
	}
}

// synced checks that the client has exactly the keys that the partitions had at the positions, and that
// these are not older than what clients had seen before the stream was asked for.
func (w *watcher) synced(positions map[int]uint64) {
	w.isSynced = true
	w.upTo = positions
	w.shown = map[int][]string{}
	for id, at := range positions {
		w.newest[id] = max(w.newest[id], at)
		if before := w.log.partitions[id].seenBefore(w.stream.Call); w.log.partitions[id].isKnown() && at < before {
			w.fail("it begins at sequence %d of partition %d, but a client had seen sequence %d before it was asked for",
				at, id, before)
		}
	}

	first, _ := slices.BinarySearch(w.log.sorted, w.stream.Prefix)
	for _, name := range w.log.sorted[first:] {
		if !strings.HasPrefix(name, w.stream.Prefix) {
			break
		}
		k := w.log.keys[name]
		at, ok := positions[k.partition]
		if !ok || !w.log.partitions[k.partition].isKnown() {
			continue
		}

		want, _ := k.at(at)
		got, has := w.have[name]
		wantsValue := want != nil && !want.isRemoval
		switch {
		case !wantsValue && !has:
		case wantsValue && has && got == want.sequence:
		case wantsValue && !has && k.mayHaveExpired(want): // it may also be removed, but its expiry can still follow
			w.omitted[name] = true
		case want != nil && !has && w.log.mayBeRemoved(k, span{want.sequence, at}):
		case want == nil:
			w.fail("it is synced at sequence %d of partition %d with %s from sequence %d", at, k.partition, name, got)
		default:
			w.fail("it is synced at sequence %d of partition %d with %s from sequence %d (0: none), want %s from sequence %d",
				at, k.partition, name, got, want.content(), want.sequence)
		}
	}
}
