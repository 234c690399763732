package client

import (
	"iter"
	"strings"
	"time"

	"github.com/tidwall/btree"
)

// View is the contents of a Mirror between two changes. It never changes, and is safe for concurrent use.
// The values are shared by all readers and must not be modified.
type View struct {
	keys     *btree.Map[string, *mirrorItem]
	replaced chan struct{} // closed when the mirror has a newer view
}

// A mirrorItem is an immutable Item with its time of arrival, from which its TTL counts.
type mirrorItem struct {
	Item
	receivedAt time.Time
}

// Get returns the key with its value. ok is false if the key has no value.
func (v *View) Get(key string) (item Item, ok bool) {
	i, ok := v.keys.Get(key)
	if !ok {
		return Item{}, false
	}
	return i.aged(i.receivedAt), true
}

// List returns the keys with a prefix, in the order of their bytes; "" means all keys of the mirror.
func (v *View) List(prefix string) iter.Seq[Item] {
	return func(yield func(Item) bool) {
		v.keys.Ascend(prefix, func(key string, i *mirrorItem) bool {
			return strings.HasPrefix(key, prefix) && yield(i.aged(i.receivedAt))
		})
	}
}

// Len returns the number of keys.
func (v *View) Len() int { return v.keys.Len() }

// viewBuilder holds the newest contents of a mirror. Only one goroutine may use it.
type viewBuilder struct {
	keys       btree.Map[string, *mirrorItem]
	isComplete bool // all initial items have arrived since the start, or since the last EventResync
}

// apply applies an event to the contents, and reports whether a new view is needed.
func (b *viewBuilder) apply(e *Event, now time.Time) (hasChanged bool) {
	switch e.Kind {
	case EventResync:
		*b = viewBuilder{}
	case EventSynced:
		b.isComplete = true
	case EventItem, EventPut:
		item := e.Item
		if e.Refreshed {
			// Only the TTL has changed, so the event carries no value.
			old, ok := b.keys.Get(e.Key)
			if !ok {
				return false
			}
			item.Value = old.Value
		}
		b.keys.Set(e.Key, &mirrorItem{Item: item, receivedAt: now})
	case EventDelete:
		b.keys.Delete(e.Key)
	case EventBookmark:
		return false
	}
	return true
}

// view returns the contents. Later changes do not affect the view.
func (b *viewBuilder) view() *View { return &View{keys: b.keys.Copy(), replaced: make(chan struct{})} }
