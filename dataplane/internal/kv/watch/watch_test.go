package watch

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

func TestInitialContentsThenChanges(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		for _, k := range []string{"a", "b", "c"} {
			w.put(k, "1")
		}
		messages, _ := w.watch(Request{Initial: true})
		w.want(messages, "item a=1,item b=1 | item c=1 | synced")

		w.put("a", "2")
		if cursor := w.want(messages, "a=2"); cursor == "" {
			t.Error("the first change after a while has no cursor")
		}
		w.put("a", "3")
		if cursor := w.want(messages, "a=3"); cursor != "" {
			t.Error("each message of a watch of several partitions has a cursor")
		}

		<-time.After(2 * cursorInterval)
		if cursor := w.want(messages, "bookmark"); cursor == "" {
			t.Error("the watch gets no cursor after a change")
		}
	})
}

// Changes between two pages come before the next page, if the client has the key already. Otherwise the
// page shows them.
func TestChangesBetweenPages(t *testing.T) {
	run(t, func(_ *testing.T, w *world) {
		for _, k := range []string{"a", "b", "c", "d"} {
			w.put(k, "1")
		}
		w.onPage = func() {
			w.onPage = nil
			w.put("a", "2")
			w.put("d", "2")
			w.put("e", "2")
		}
		messages, _ := w.watch(Request{Initial: true})
		w.want(messages, "item a=1,item b=1 | a=2,item c=1,item d=2 | item e=2 | synced")
	})
}

func TestResumeReplaysNothing(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		messages, _ := w.watch(Request{Target: Target{Text: "{t}"}})
		first := w.want(messages, "synced") // at sequence 0, which is an ordinary offset
		w.put("{t}a", "1")
		w.put("{t}b", "1")
		second := w.want(messages, "{t}a=1,{t}b=1")
		w.put("{t}c", "1")
		for cursor, want := range map[string]string{first: "behind | {t}a=1,{t}b=1,{t}c=1 | bookmark", second: "behind | {t}c=1 | bookmark"} {
			c, err := ParseCursor(cursor, 1)
			if err != nil {
				t.Fatal(err)
			}
			resumed, _ := w.watch(Request{Target: Target{Text: "{t}"}, Cursor: c})
			w.want(resumed, want)
		}
	})
}

// A watch that has missed changes begins again, and says so.
func TestMissingChangesMakeWatchBeginAgain(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		w.put("{t}a", "1")
		q := Request{Target: Target{Text: "{t}"}, Initial: true}
		messages, _ := w.watch(q)
		cursor := w.want(messages, "item {t}a=1 | synced")

		id := partition.Of([]byte("{t}"), partitions)
		w.put("{t}a", "2") // applied, and then the replica is replaced by a snapshot
		w.histories[id] = w.log.Begin(w.histories[id].Last())
		w.want(messages, "resync | item {t}a=2 | synced")

		var err error
		if q.Cursor, err = ParseCursor(cursor, 1); err != nil {
			t.Fatal(err)
		}
		resumed, _ := w.watch(q)
		w.want(resumed, "behind | resync | item {t}a=2 | synced")

		w.lineage++ // an unsafe recovery
		w.want(messages, "resync | item {t}a=2 | synced")
		resumed, _ = w.watch(q)
		w.want(resumed, "resync | item {t}a=2 | synced")
	})
}

// After a restore, clients bring cursors of a cluster with other partitions, or with a later cluster version.
func TestCursorOfAnotherClusterLeadsToResync(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		for _, text := range []string{
			(&Offsets{List: make([]Offset, partitions/2)}).Cursor(),
			(&Offsets{List: make([]Offset, partitions*2)}).Cursor(),
			"Av______________", // version 2
		} {
			c, err := ParseCursor(text, partitions)
			if err != nil {
				t.Fatalf("%s: %v", text, err)
			}
			resumed, _ := w.watch(Request{Cursor: c})
			w.want(resumed, "resync | synced")
		}
	})
}

// A cursor may be ahead of this node, but not of all replicas.
func TestCursorAheadOfHub(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		messages, _ := w.watch(Request{Target: Target{Text: "{t}"}})
		w.want(messages, "synced")

		id := partition.Of([]byte("{t}"), partitions)
		ahead := &Offsets{First: id, List: []Offset{{w.lineage, 2}}}
		c, err := ParseCursor(ahead.Cursor(), 1)
		if err != nil {
			t.Fatal(err)
		}
		resumed, _ := w.watch(Request{Target: Target{Text: "{t}"}, Cursor: c})
		w.put("{t}a", "1")
		w.put("{t}b", "1")
		w.put("{t}c", "1")
		w.want(resumed, "behind | {t}c=1 | bookmark")

		// No replica reaches this cursor, so the watch begins again after a delay.
		ahead = &Offsets{First: id, List: []Offset{{w.lineage, 99}}}
		if c, err = ParseCursor(ahead.Cursor(), 1); err != nil {
			t.Fatal(err)
		}
		resumed, _ = w.watch(Request{Target: Target{Text: "{t}"}, Cursor: c})
		w.want(resumed, "behind")
		<-time.After(maxHubDelay)
		w.want(resumed, "resync | synced")
	})
}

// While a partition has no replica, thousands of watches may wait for its offset. They must not use up the CPUs.
func TestWatchWaitsForUnknownPartition(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		r := &countingReader{reader: reader{w, Target{}}}
		go func() { _ = w.hub.Run(Request{}, r, func(*Content) error { return nil }) }()
		<-time.After(10 * time.Minute)
		if n := r.waits.Load(); n > 1000 {
			t.Errorf("the watch has looked %d times in 10 minutes, want about once a second", n)
		}
		w.feed()
		messages, _ := w.watch(Request{})
		w.want(messages, "synced")
	})
}

// countingReader counts how often a watch waits.
type countingReader struct {
	reader
	waits atomic.Int64
}

func (r *countingReader) AwaitFor(ready <-chan struct{}, d time.Duration) (bool, error) {
	r.waits.Add(1)
	return r.reader.AwaitFor(ready, d)
}

// A watch that has missed many changes also gets those that come meanwhile, although the messages with them
// are dropped. Now and then it gets a cursor, so that it need not start over after another disconnect.
func TestWatchCatchesUpWhileKeysChange(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		w.hub.limit = 500
		q := Request{Target: Target{Text: "{t}"}}
		others, _ := w.watch(q)
		c, err := ParseCursor(w.want(others, "synced"), 1)
		if err != nil {
			t.Fatal(err)
		}

		const missed, late = 4, 20
		for i := range missed {
			w.put(fmt.Sprintf("{t}%d", i), strings.Repeat("x", 100))
		}
		w.collect(others)

		// More keys change each time that the resumed watch asks for what it has missed.
		next := missed
		w.onChanges = func() {
			<-time.After(cursorInterval / 2)
			for range 2 {
				if next < missed+late {
					w.put(fmt.Sprintf("{t}%d", next), strings.Repeat("x", 100))
					next++
				}
			}
			w.feed()
		}

		q.Cursor = c
		got := 0
		cursors := 0
		err = w.hub.Run(q, reader{w, q.Target}, func(c *Content) error {
			for _, e := range c.Events {
				if e.Kind == Changed {
					if want := fmt.Sprintf("{t}%d", got); string(e.Write.Key) != want {
						t.Errorf("got a change of %s, want %s", e.Write.Key, want)
					}
					got++
				}
			}
			if c.Offsets != nil {
				cursors++
			}
			if got == missed+late {
				return errDone
			}
			return nil
		})

		if !errors.Is(err, errDone) || cursors < 4 {
			t.Errorf("got %d changes, %d cursors and error %v, want %d changes and several cursors", got, cursors, err, missed+late)
		}
	})
}

func TestSlowWatchEnds(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		w.hub.limit = 1000
		block := make(chan struct{})
		end := make(chan error, 1)
		go func() {
			end <- w.hub.Run(Request{}, reader{w, Target{}}, func(c *Content) error {
				if text(c) != "synced" {
					<-block
				}
				return nil
			})
		}()

		fast, _ := w.watch(Request{})
		w.want(fast, "synced")
		for range 20 {
			w.put("a", strings.Repeat("x", 100))
			w.want(fast, "a="+strings.Repeat("x", 100))
		}

		close(block)
		synctest.Wait()
		if err := <-end; !errors.Is(err, ErrSlow) {
			t.Errorf("got error %v, want %v", err, ErrSlow)
		}
	})
}

func TestTargets(t *testing.T) {
	run(t, func(_ *testing.T, w *world) {
		key, _ := w.watch(Request{Target: Target{Text: "ab", IsKey: true}})
		prefix, _ := w.watch(Request{Target: Target{Text: "ab"}})
		ignoring, _ := w.watch(Request{Target: Target{Text: "a", IgnoreTTL: true}})
		for _, m := range []chan *Content{key, prefix, ignoring} {
			w.want(m, "synced")
		}

		w.put("ab", "1")
		w.put("abc", "1")
		w.put("b", "1")
		w.apply(&entry.Entry{Kind: entry.Put, Existed: true, Refreshed: true, Key: []byte("ab"), Value: []byte("1")})
		w.apply(&entry.Entry{Kind: entry.Delete, Key: []byte("abd")}) // the key does not exist
		w.apply(&entry.Entry{Kind: entry.Delete, Existed: true, Key: []byte("abc")})

		for _, test := range []struct {
			messages chan *Content
			want     int
		}{{key, 2}, {prefix, 4}, {ignoring, 3}} {
			got, _ := w.collect(test.messages)
			if n := strings.Count(strings.Join(got, ","), "="); n != test.want {
				w.t.Errorf("got %q, want %d changes", got, test.want)
			}
		}
	})
}

// The changes of one entry stay in one message.
func TestSplitKeepsEntriesWhole(t *testing.T) {
	t.Parallel()
	var events []Event
	for sequence, writes := range []int{1, 3, 1, 2} {
		for range writes {
			events = append(events, Event{Kind: Changed, Write: &entry.Entry{
				Position: entry.Position{Sequence: uint64(sequence)},
				Value:    make([]byte, maxMessageBytes/3),
			}})
		}
	}

	var got []int
	for _, part := range split(events) {
		got = append(got, len(part))
	}
	if fmt.Sprint(got) != "[1 3 2 1]" && fmt.Sprint(got) != "[1 3 1 2]" {
		t.Errorf("got parts of %v events, want whole entries", got)
	}
}

func FuzzParseCursor(f *testing.F) {
	f.Add((&Offsets{List: []Offset{{7, 0}, {7, 300}}}).Cursor(), 2)
	f.Add("", 1)
	f.Fuzz(func(t *testing.T, text string, partitions int) {
		partitions = min(max(partitions, 0), 1<<14) // as in a map
		c, err := ParseCursor(text, partitions)
		if err == nil && len(c.sequences) > 0 && len(c.sequences) != partitions {
			t.Fatalf("got %d offsets, want %d", len(c.sequences), partitions)
		}
	})
}
