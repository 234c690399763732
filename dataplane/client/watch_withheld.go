package client

import "time"

// entryID contains the partition and the sequence of a change. A transaction's changes in one partition share it.
type entryID [2]uint64

// withheldChanges contains the changes that a watch of whole transactions has received, but must not show yet. They
// outlast their stream, because the next one replays them as duplicates, and releases them in its turn.
type withheldChanges map[entryID]withheldEntry

type withheldEntry struct {
	changes    []Event
	receivedAt time.Time
}

// filter takes a message and its new events, and returns those that the application gets now: the changes that the
// message releases, and all other kinds of events. cursor is the watch's cursor before the message.
func (w withheldChanges) filter(events []Event, m *watchMessage, cursor string) (shown []Event) {
	now := time.Now()
	var confirmations []Event // they cover the changes, so they come last
	for _, e := range events {
		switch e.Kind {
		case EventPut, EventDelete:
			id := entryID{uint64(e.Partition), e.Sequence}
			w[id] = withheldEntry{changes: append(w[id].changes, e), receivedAt: now}
		case EventResync:
			clear(w)
			shown = append(shown, e)
		case EventItem:
			shown = append(shown, e)
		default:
			confirmations = append(confirmations, e)
		}
	}

	for _, id := range m.released() {
		entry := w[id]
		delete(w, id)
		for _, e := range entry.changes {
			e.Item = e.aged(entry.receivedAt)
			e.Cursor = cursor
			e.More = true
			shown = append(shown, e)
		}
	}
	if len(shown) > 0 {
		shown[len(shown)-1].More = false
	}
	return append(shown, confirmations...)
}

// released returns the entries that a message releases. Unless it lists them, they are its own, even the duplicates.
func (m *watchMessage) released() []entryID {
	if m.Released != nil {
		return m.Released
	}

	var own []entryID
	for i := range m.Events {
		if e := &m.Events[i]; e.Sequence != 0 {
			own = append(own, entryID{uint64(e.Partition), e.Sequence})
		}
	}
	return own
}
