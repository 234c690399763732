package client

import (
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// watchProgress tracks how much of a watch the application has seen. It turns messages into events, dropping
// the changes that a stream replays and adding an EventResync where a stream starts over.
type watchProgress struct {
	cursor   string // the next stream continues here, or starts over if cursor is ""
	isSynced bool   // cursors are valid, which they are not between EventResync and EventSynced
	hasKeys  bool   // the application has received something that a resync replaces
	// seen holds, for each partition, the sequence of the last change that the application has received.
	seen       map[partition.ID]uint64
	hasStarted bool // the application has received an event
	isFirst    bool // the next message is the first one of its stream
	behind     behindCount
}

func newWatchProgress(cursor string) watchProgress {
	return watchProgress{
		cursor:   cursor,
		isSynced: cursor != "",
		seen:     map[partition.ID]uint64{},
		behind:   behindCount{limit: 1},
	}
}

// take returns a message's events for the application. If the stream must end, it also returns the reason.
func (p *watchProgress) take(m *watchMessage) (events []Event, end *streamEnd) {
	if p.isFirst && p.cursor == "" && p.hasKeys {
		events = append(events, p.resync())
	}

	for i := range m.Events {
		e := &m.Events[i]
		kind := eventKinds[e.Type]
		switch kind {
		case EventPut, EventDelete:
			if p.isDuplicate(e, events) {
				continue
			}
		case EventResync:
			events = append(events, p.resync())
			continue
		case EventSynced:
			p.isSynced = true
		case EventBookmark:
			if !p.isFirst && p.behind.isTooLong(len(e.Behind) > 0) {
				reason := fmt.Sprintf("the node may lack the newest changes of %d partitions", len(e.Behind))
				end = &streamEnd{reason: reason}
			}
		case EventItem:
		default:
			if e.Type == "end" {
				end = e.end(p.isFirst)
			}
			continue // the event may come from a later version
		}

		p.hasKeys = p.hasKeys || kind != EventBookmark
		events = append(events, e.event(kind, p.cursor))
	}

	if p.isSynced && m.Cursor != "" {
		p.cursor = m.Cursor
		if len(events) > 0 {
			events[len(events)-1].Cursor = m.Cursor
		}
	}

	p.hasStarted = p.hasStarted || len(events) > 0
	p.isFirst = false
	return events, end
}

// resync forgets what the application has seen.
func (p *watchProgress) resync() Event {
	p.cursor = ""
	p.isSynced = false
	p.hasKeys = false
	clear(p.seen)
	return Event{Kind: EventResync}
}

// isDuplicate reports whether the application has already received a change, and records it otherwise. Duplicates
// arise because a stream replays everything after its cursor. before holds the preceding events of the same message,
// which are needed because a transaction's changes in one partition share a sequence.
func (p *watchProgress) isDuplicate(e *watchEvent, before []Event) bool {
	if n := len(before); n > 0 && before[n-1].Partition == e.Partition && before[n-1].Sequence == e.Sequence {
		return false
	}
	if e.Sequence <= p.seen[e.Partition] {
		return true
	}
	p.seen[e.Partition] = e.Sequence
	return false
}

// maxBehindLimit caps behindCount.limit at about five minutes' worth of bookmarks.
const maxBehindLimit = 32

// behindCount counts the consecutive bookmarks that report the node as behind. Bookmarks arrive every 10 s.
type behindCount struct {
	bookmarks int
	// limit is how many there may be before the watch tries another node. It doubles each time: if all
	// nodes are behind, another one does not help.
	limit int
}

// isTooLong counts a bookmark, and reports whether the watch should try another node.
func (b *behindCount) isTooLong(isBehind bool) bool {
	if !isBehind {
		*b = behindCount{limit: 1}
		return false
	}

	b.bookmarks++
	if b.bookmarks <= b.limit {
		return false
	}
	*b = behindCount{limit: min(2*b.limit, maxBehindLimit)}
	return true
}

// watchMessage is the JSON of a message of a watch.
type watchMessage struct {
	Events []watchEvent `json:"events"`
	Cursor string       `json:"cursor"` // "" if the message has no position
}

// watchEvent is the JSON of an event.
type watchEvent struct {
	Type string `json:"type"`
	listItem
	Created    bool            `json:"created"`
	Refreshed  bool            `json:"refreshed"`
	Reason     string          `json:"reason"` // only for "delete" and "end"
	Partition  partition.ID    `json:"partition"`
	Sequence   uint64          `json:"sequence"`
	Behind     []partition.ID  `json:"behind"`
	Detail     string          `json:"detail"`      // only for "end"
	RetryAfter mapjson.Seconds `json:"retry_after"` // only for "end"
}

// event returns the event for the application.
func (e *watchEvent) event(kind EventKind, cursor string) Event {
	return Event{
		Kind:      kind,
		Item:      e.item(),
		Created:   e.Created,
		Refreshed: e.Refreshed,
		Expired:   e.Reason == "expired",
		Partition: e.Partition,
		Sequence:  e.Sequence,
		Behind:    e.Behind,
		Cursor:    cursor,
	}
}

// streamEnd is the error of a stream that should not continue.
type streamEnd struct {
	reason     string
	hasMaxAge  bool          // the stream ended because of its age, not because of a failure
	retryAfter time.Duration // how long the node asked the client to wait before the next stream
}

// Error implements error.
func (e *streamEnd) Error() string { return e.reason }

// end returns why the node has ended the stream. A node that rejects the stream at once does not delay an
// attempt at the next node.
func (e *watchEvent) end(isFirst bool) *streamEnd {
	end := &streamEnd{
		reason:    fmt.Sprintf("the node has ended the watch: %s (%s)", e.Detail, e.Reason),
		hasMaxAge: e.Reason == reasonMaxAge,
	}
	if !isFirst {
		end.retryAfter = time.Duration(e.RetryAfter)
	}
	return end
}
