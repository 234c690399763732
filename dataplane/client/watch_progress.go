package client

import (
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// watchProgress is how far an application has seen a watch. watchProgress turns messages into events: it leaves
// out changes that a stream replays, and adds an EventResync where a stream starts over.
type watchProgress struct {
	cursor   string // the next stream continues here, or starts over if cursor is ""
	isSynced bool   // cursors are valid, which they are not between EventResync and EventSynced
	hasKeys  bool   // the application has received something that a resync replaces
	// seen has the sequence of the last change of each partition that the application has received.
	seen       map[partition.ID]uint64
	hasStarted bool // the application has received an event
	isFirst    bool // the next message is the first one of its stream
	behind     behindCount
}

func newWatchProgress(cursor string) watchProgress {
	return watchProgress{cursor: cursor, isSynced: cursor != "", seen: map[partition.ID]uint64{}, behind: behindCount{limit: 1}}
}

// take returns the events of a message for the application. end says why the stream must end, or is nil if the
// stream continues.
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
				end = &streamEnd{reason: fmt.Sprintf("the node may lack the newest changes of %d partitions", len(e.Behind))}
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

// isDuplicate reports whether the application has received a change already, and notes the change. Streams replay
// what follows their cursor. before are the events that come before the change in the same message: all changes of
// a transaction in one partition have one sequence, and come together.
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

// maxBehindLimit is the largest behindCount.limit. It is five minutes.
const maxBehindLimit = 32

// behindCount counts the bookmarks in a row that say that the node is behind. Bookmarks come every 10 s.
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
	Reason     string          `json:"reason"` // only "delete" and "end" have a reason
	Partition  partition.ID    `json:"partition"`
	Sequence   uint64          `json:"sequence"`
	Behind     []partition.ID  `json:"behind"`
	Detail     string          `json:"detail"`      // only "end" has a detail
	RetryAfter mapjson.Seconds `json:"retry_after"` // only "end" has this field
}

// event returns the event for the application.
func (e *watchEvent) event(kind EventKind, cursor string) Event {
	return Event{
		Kind: kind, Item: e.item(), Created: e.Created, Refreshed: e.Refreshed, Expired: e.Reason == "expired",
		Partition: e.Partition, Sequence: e.Sequence, Behind: e.Behind, Cursor: cursor,
	}
}

// streamEnd is the error of a stream that should not continue.
type streamEnd struct {
	reason     string
	hasMaxAge  bool          // nothing has failed
	retryAfter time.Duration // the node asks the client to wait this long before the next stream
}

// Error implements error.
func (e *streamEnd) Error() string { return e.reason }

// end returns why the node has ended the stream. A node that rejects the stream at once does not delay an
// attempt at the next node.
func (e *watchEvent) end(isFirst bool) *streamEnd {
	end := &streamEnd{reason: fmt.Sprintf("the node has ended the watch: %s (%s)", e.Detail, e.Reason), hasMaxAge: e.Reason == reasonMaxAge}
	if !isFirst {
		end.retryAfter = time.Duration(e.RetryAfter)
	}
	return end
}
