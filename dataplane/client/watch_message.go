package client

import (
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// watchMessage is the JSON of a message of a watch.
type watchMessage struct {
	Events []watchEvent `json:"events"`
	Cursor string       `json:"cursor"` // Cursor is "" if the message has no position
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

// event returns the event for the program.
func (e *watchEvent) event(kind EventKind, cursor string) Event {
	return Event{
		Kind: kind, Item: e.item(), Created: e.Created, Refreshed: e.Refreshed, Expired: e.Reason == "expired",
		Partition: e.Partition, Sequence: e.Sequence, Behind: e.Behind, Cursor: cursor,
	}
}

// streamEnd is the error of a stream that should not go on.
type streamEnd struct {
	reason     string
	retryAfter time.Duration // the node asks the client to wait this long before the next stream
}

// Error implements error.
func (e *streamEnd) Error() string { return e.reason }

// end returns why the node has ended the stream. A node that refuses the stream at once does not delay an
// attempt at the next node.
func (e *watchEvent) end(isFirst bool) *streamEnd {
	end := &streamEnd{reason: fmt.Sprintf("the node has ended the watch: %s (%s)", e.Detail, e.Reason)}
	if !isFirst {
		end.retryAfter = time.Duration(e.RetryAfter)
	}
	return end
}
