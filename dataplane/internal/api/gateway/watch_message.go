package gateway

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// watchMessage is a message of a watch.
type watchMessage struct {
	Events []any  `json:"events"`           // the events have the types below
	Cursor string `json:"cursor,omitempty"` // the client has seen everything up to the cursor
}

// markEvent is an event that has only a type: resync or synced.
type markEvent struct {
	Type string `json:"type"`
}

// itemEvent is a key of the initial contents.
type itemEvent struct {
	Type string `json:"type"`
	listItem
}

// putEvent is a new value of a key.
type putEvent struct {
	Type string `json:"type"`
	listItem
	Created   bool         `json:"created,omitempty"`   // the key had no value before
	Refreshed bool         `json:"refreshed,omitempty"` // only the expiry time changes; the value is left out
	Partition partition.ID `json:"partition"`
	Sequence  uint64       `json:"sequence"`
}

// deleteEvent is the deletion or expiry of a value.
type deleteEvent struct {
	Type string `json:"type"`
	mapjson.Key
	Reason    string       `json:"reason"` // "deleted" or "expired"
	Partition partition.ID `json:"partition"`
	Sequence  uint64       `json:"sequence"`
}

// bookmarkEvent says that nothing else has happened.
type bookmarkEvent struct {
	Type   string         `json:"type"`
	Behind []partition.ID `json:"behind,omitempty"` // the node may not know the newest changes of these partitions
}

// endEvent is the last event.
type endEvent struct {
	Type       string          `json:"type"`
	Reason     string          `json:"reason"` // the reason of a watchEnd
	Detail     string          `json:"detail"`
	RetryAfter mapjson.Seconds `json:"retry_after"`
}

// encodeMessage returns the JSON of a message, with a newline at its end.
func encodeMessage(c *watch.Content, withValues bool) []byte {
	m := watchMessage{Events: make([]any, len(c.Events))}
	for i := range c.Events {
		m.Events[i] = encodeEvent(&c.Events[i], withValues)
	}
	if c.Offsets != nil {
		m.Cursor = c.Offsets.Cursor()
	}
	return httpguard.MarshalJSON(m)
}

func encodeEvent(e *watch.Event, withValues bool) any {
	switch e.Kind {
	case watch.Resync:
		return markEvent{"resync"}
	case watch.Synced:
		return markEvent{"synced"}
	case watch.Item:
		item := *e.Item
		if !withValues {
			item.Value = nil
		}
		return itemEvent{"item", newListItem(&item)}
	case watch.Changed:
		return encodeChange(e, withValues)
	default: // the gateway itself ends watches
		return bookmarkEvent{"bookmark", e.Behind}
	}
}

func encodeChange(e *watch.Event, withValues bool) any {
	w := e.Write
	if w.Kind == entry.Delete {
		reason := "deleted"
		if w.Request.IsZero() { // the primary itself has deleted the value
			reason = "expired"
		}
		return deleteEvent{"delete", mapjson.KeyOf(w.Key), reason, e.Partition, w.Sequence}
	}
	item := listing.Item{
		Name: w.Key, ETag: entry.ETag{Lineage: e.Lineage, Sequence: w.Sequence}, Format: w.Format, Size: len(w.Value),
		HasTTL: w.Expires != 0, ExpiresIn: w.Version().TimeLeft(w.LoggedAt),
	}
	item.Value = w.Value
	if !withValues || w.Refreshed {
		item.Value = nil
	} else if w.Value == nil {
		item.Value = []byte{} // the value is empty
	}
	return putEvent{"put", newListItem(&item), !w.Existed, w.Refreshed, e.Partition, w.Sequence}
}
