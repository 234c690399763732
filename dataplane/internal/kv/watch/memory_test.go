package watch

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
)

// A watch that resumes reserves memory for the changes that it has missed, and holds none afterwards.
func TestMissedChangesAreReserved(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		target := Target{Text: "k", IsKey: true}
		messages, _ := w.watch(Request{Target: target})
		cursor, err := ParseCursor(w.want(messages, "synced"), 1)
		if err != nil {
			t.Fatal(err)
		}
		large := strings.Repeat("v", 100<<10)
		w.put("k", "1")
		w.put("k", large)
		w.put("k", "2")
		w.feed()

		var most, now atomic.Int64
		messages, _ = w.watch(Request{Target: target, Cursor: cursor, Memory: NewMemory(func(bytes int) bool {
			now.Store(int64(bytes))
			most.Store(max(most.Load(), int64(bytes)))
			return true
		})})
		w.want(messages, "behind | k=1,k="+large+",k=2 | bookmark")
		if most.Load() < int64(len(large)) || now.Load() != 0 {
			t.Errorf("reserved %d bytes at most and %d now, want the value's size and 0", most.Load(), now.Load())
		}

		messages, end := w.watch(Request{Target: target, Cursor: cursor, Memory: NewMemory(func(bytes int) bool { return bytes == 0 })})
		w.want(messages, "behind")
		if err := <-end; !errors.Is(err, listing.ErrNoMemory) {
			t.Errorf("without memory: got %v, want %v", err, listing.ErrNoMemory)
		}
	})
}

// Each of many nested prefixes needs an event for the same change. Their watches end before the events exceed the limit,
// and no watch continues with a gap.
func TestNestedPrefixesAreLimited(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		key := strings.Repeat("k", 50)
		var ends []chan error
		for i := range key {
			_, end := w.watch(Request{Target: Target{Text: key[:i+1]}})
			ends = append(ends, end)
		}
		other, _ := w.watch(Request{Target: Target{Text: "other"}})
		w.want(other, "synced")

		for range 1000 {
			w.put(key, "")
		}
		w.put("other", "v")
		w.want(other, "other=v")
		for _, end := range ends {
			if len(end) == 0 || !errors.Is(<-end, ErrSlow) {
				t.Fatal("a watch of a nested prefix has not ended as too slow")
			}
		}
	})
}

func TestSharedEncodingsAreLimited(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		key := strings.Repeat("k", 20)
		var all []chan *Content
		for i := range 2 * len(key) {
			messages, _ := w.watch(Request{Target: Target{Text: key[:i/2+1]}})
			w.want(messages, "synced")
			all = append(all, messages)
		}

		w.put(key, strings.Repeat("v", 50<<10))
		w.feed()
		total := 0
		for _, messages := range all {
			(<-messages).Encoded(1, func(room int) []byte {
				total += room
				return nil
			})
		}
		if total == 0 || int64(total) > w.hub.limit {
			t.Errorf("got room for %d bytes, want some, and at most %d", total, w.hub.limit)
		}
	})
}
