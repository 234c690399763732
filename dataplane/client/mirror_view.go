package client

import (
	"iter"
	"strings"
	"time"

	"github.com/tidwall/btree"
)

// View is the contents of a Mirror between two changes. It never changes, and is safe for concurrent use.
// Values belong to all its readers: do not change the values.
type View struct {
	keys     *btree.Map[string, *mirrorItem]
	replaced chan struct{} // the mirror closes replaced when it has a newer view
}

// mirrorItem is immutable.
type mirrorItem struct {
	Item
	receivedAt time.Time
}

// present returns the item as it is now.
func (i *mirrorItem) present() Item {
	item := i.Item
	if item.HasTTL {
		item.ExpiresIn = max(item.ExpiresIn-elapsed(i.receivedAt), 0).Truncate(time.Millisecond)
	}
	return item
}

// Get returns the key with its value. ok is false if the key has no value.
func (v *View) Get(key string) (item Item, ok bool) {
	i, ok := v.keys.Get(key)
	if !ok {
		return Item{}, false
	}
	return i.present(), true
}

// List returns the keys with a prefix, in the order of their bytes; "" means all keys of the mirror.
func (v *View) List(prefix string) iter.Seq[Item] {
	return func(yield func(Item) bool) {
		v.keys.Ascend(prefix, func(key string, i *mirrorItem) bool {
			return strings.HasPrefix(key, prefix) && yield(i.present())
		})
	}
}

// Len returns the number of keys.
func (v *View) Len() int { return v.keys.Len() }

// viewBuilder has the newest contents of a mirror. One goroutine uses it.
type viewBuilder struct {
	keys       btree.Map[string, *mirrorItem]
	isComplete bool
}

// apply changes the contents as an event says, and reports whether there is a new view.
func (b *viewBuilder) apply(e *Event, now time.Time) (hasChanged bool) {
	switch e.Kind {
	case EventResync:
		*b = viewBuilder{}
	case EventSynced:
		b.isComplete = true
	case EventItem, EventPut:
		item := e.Item
		if e.Refreshed {
			old, ok := b.keys.Get(e.Key)
			if !ok {
				return false
			}
			item.Value = old.Value
		}
		b.keys.Set(e.Key, &mirrorItem{item, now})
	case EventDelete:
		b.keys.Delete(e.Key)
	case EventBookmark:
		return false
	}
	return true
}

// view returns the contents. Later changes do not affect the view.
func (b *viewBuilder) view() *View { return &View{keys: b.keys.Copy(), replaced: make(chan struct{})} }
