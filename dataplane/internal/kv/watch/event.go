// Package watch lets clients follow the committed changes of keys. A Hub passes the changes of a node's
// partitions to groups of watches, and Run is one watch, from its start to its end. The package does no
// I/O: package dataplane feeds the hub and reads for the watches, package gateway encodes events, and the
// simulator drives both. DESIGN.md lists the guarantees.
package watch

import (
	"bytes"
	"context"
	"sync"
	"sync/atomic"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/partition"
)

// Kind says what an Event tells the client.
type Kind uint8

const (
	// Resync means that the client must replace what it has. The contents follow if the client asked
	// for initial contents.
	Resync Kind = iota + 1
	// Item is a key of the initial contents.
	Item
	// Synced means that the initial contents are complete. From now on no change is missed.
	Synced
	// Changed is a change of a key.
	Changed
	// Bookmark only has a cursor: nothing else has happened.
	Bookmark
	// End is the last event of a watch.
	End
)

// Event is a part of a watch. It is immutable.
type Event struct {
	Kind      Kind
	Item      *listing.Item  // Item
	Partition partition.ID   // Changed
	Lineage   uint32         // Changed
	Write     *entry.Entry   // Changed: a Put or a Delete
	Behind    []partition.ID // Bookmark: these partitions may have changes that this node does not know yet
	Reason    string         // End
}

// eventSize is roughly the size of an Event without its data, in bytes.
const eventSize = 100

// size returns roughly the memory of an event, in bytes.
func (e *Event) size() int {
	switch {
	case e.Write != nil:
		return eventSize + e.Write.Size()
	case e.Item != nil:
		return 200 + len(e.Item.Name) + len(e.Item.Value)
	}
	return eventSize
}

func sizeOf(events []Event) (size int) {
	for i := range events {
		size += events[i].size()
	}
	return size
}

// Content is what a message tells all watches of a group. It is immutable.
type Content struct {
	Events []Event
	// Offsets is how far a client has seen everything after this message; nil: the message has no
	// cursor.
	Offsets *Offsets
	// Backlog is how many bytes were read for this watch alone, up to this message: initial contents,
	// or changes that the watch has missed. More means that more such bytes follow.
	Backlog int
	More    bool

	isBroken bool // changes are missing: the watches must begin again
	// dropped is cancelled when the hub drops the message; nil: the message is small, or not the hub's.
	dropped context.Context
	drop    context.CancelFunc

	encodings struct {
		sync.Mutex
		room   int // the hub has counted this many further bytes for encodings
		isDone [2]bool
		data   [2][]byte
	}
}

// Size returns roughly the memory of the message without its encodings, in bytes.
func (c *Content) Size() int {
	size := sizeOf(c.Events)
	if c.Offsets != nil {
		size += offsetSize * len(c.Offsets.List)
	}
	return size
}

// Encoded returns what encode returned at the first call for this variant, 0 or 1, so that all watches of a group share
// one encoding. encode must return nil instead of more than room bytes. Encoded also returns nil if the hub has no
// room for an encoding.
func (c *Content) Encoded(variant int, encode func(room int) []byte) []byte {
	c.encodings.Lock()
	defer c.encodings.Unlock()
	e := &c.encodings
	if !e.isDone[variant] && e.room > 0 {
		e.isDone[variant] = true
		e.data[variant] = encode(e.room)
		e.room -= len(e.data[variant])
	}
	return e.data[variant]
}

// IsDropped reports whether the hub has dropped the message.
func (c *Content) IsDropped() bool { return c.dropped != nil && c.dropped.Err() != nil }

// AfterDrop calls f on a goroutine of its own if the hub drops the message, because the hub needs the
// memory. Clients that are still reading the message are too slow. stop cancels the call of f.
func (c *Content) AfterDrop(f func()) (stop func() bool) {
	if c.dropped == nil {
		return func() bool { return true }
	}
	return context.AfterFunc(c.dropped, f)
}

// message is a link in the list of a group's messages. Each watch points to the last message that it
// has sent.
type message struct {
	content atomic.Pointer[Content] // nil: the hub dropped the message, because too many bytes were waiting
	size    int64
	ready   chan struct{} // the hub closes the channel when it has set next
	next    *message
}

func newMessage(c *Content) *message {
	m := &message{ready: make(chan struct{})}
	m.content.Store(c)
	return m
}

// Target is what a watch follows.
type Target struct {
	Text  string // the key, or the prefix of the keys
	IsKey bool
	// IgnoreTTL leaves out changes that only say when a value expires.
	IgnoreTTL bool
}

// Range returns the partitions that may have keys of the target, in a cluster with that many.
func (t *Target) Range(all int) (first partition.ID, count int) {
	if t.IsKey {
		return partition.Of([]byte(t.Text), all), 1
	}
	if id, ok := partition.OfPrefix([]byte(t.Text), all); ok {
		return id, 1
	}
	return 0, all
}

// Partitions returns how many partitions may have keys of the target, in a cluster with that many.
func (t *Target) Partitions(all int) int {
	_, count := t.Range(all)
	return count
}

// matches reports whether a watch of the target gets a write.
func (t *Target) matches(w *entry.Entry) bool {
	if (t.IgnoreTTL && w.Refreshed) || (w.Kind == entry.Delete && !w.Existed) {
		return false
	}
	if t.IsKey {
		return string(w.Key) == t.Text
	}
	return bytes.HasPrefix(w.Key, []byte(t.Text))
}

// maxMessageBytes is the size of the largest message, unless one entry is larger.
const maxMessageBytes = 1 << 20

// split returns the events in parts of at most about maxMessageBytes. The changes of one entry stay
// together, because a transaction's changes in one partition are atomic.
func split(events []Event) (parts [][]Event) {
	size := 0
	start := 0
	entryStart := 0
	for i := range events {
		e := &events[i]
		if i == 0 || e.Write == nil || events[i-1].Write == nil || e.Partition != events[i-1].Partition || e.Write.Sequence != events[i-1].Write.Sequence {
			entryStart = i
		}
		size += e.size()
		if size > maxMessageBytes && entryStart > start {
			parts = append(parts, events[start:entryStart])
			start = entryStart
			size = 0
			for j := start; j <= i; j++ {
				size += events[j].size()
			}
		}
	}
	return append(parts, events[start:])
}
