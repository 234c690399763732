package watch

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/holdfast-io/holdfast/partition"
)

// bookmarksIn takes all messages that have arrived, and returns what their bookmarks say is behind.
func bookmarksIn(messages chan *Content) (behind [][]partition.ID) {
	for len(messages) > 0 {
		if e := (<-messages).Events[0]; e.Kind == Bookmark {
			behind = append(behind, e.Behind)
		}
	}
	return behind
}

// The changes of one partition must not hide that the node has lost touch with another one.
func TestBusyWatchLearnsThatItIsBehind(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		w.hub.Behind = func(partition.ID, int) []partition.ID { return []partition.ID{3} }
		messages, _ := w.watch(Request{})
		w.want(messages, "synced")

		var behind [][]partition.ID
		for range (bookmarkInterval + time.Second) / flushInterval {
			w.put("k", "v")
			w.feedFor(flushInterval)
			behind = append(behind, bookmarksIn(messages)...)
		}
		if len(behind) == 0 || !slices.Equal(behind[0], []partition.ID{3}) {
			t.Errorf("got bookmarks with %v, want one that is behind in partition 3", behind)
		}
	})
}

func TestLongCatchUpConfirmsOnlyAtItsEnd(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		q := Request{Target: Target{Text: "{t}a"}}
		others, _ := w.watch(q)
		q.Cursor, _ = ParseCursor(w.want(others, "synced"), 1)
		for range 3 * maxReadCost {
			w.put("{t}unrelated", "")
		}
		w.put("{t}a", "1")
		w.collect(others)

		w.onChanges = func() { <-time.After(2 * cursorInterval) }
		messages, _ := w.watch(q)
		w.feedFor(9 * time.Second)

		var got []string
		for len(messages) > 0 {
			got = append(got, text(<-messages))
		}
		if got := strings.Join(slices.Compact(got), " | "); !strings.HasPrefix(got, "behind | {t}a=1") ||
			!strings.HasSuffix(got, "bookmark") {
			t.Errorf("got %s, want bookmarks that are behind, the change, and then one that is not", got)
		}
	})
}

// A watch that has only skipped other keys must not be confirmed before the changes that have come meanwhile.
func TestChangeDuringCatchUpPrecedesConfirmation(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		q := Request{Target: Target{Text: "{t}a"}}
		others, _ := w.watch(q)
		q.Cursor, _ = ParseCursor(w.want(others, "synced"), 1)
		w.put("{t}unrelated", "")
		w.collect(others)

		w.onChanges = func() { <-time.After(3 * closeBehind) }
		messages, _ := w.watch(q)
		w.feedFor(closeBehind)
		w.put("{t}a", "1")
		w.feedFor(bookmarkInterval)

		for c := <-messages; c.Events[0].Kind != Changed; c = <-messages {
			if len(c.Events[0].Behind) == 0 {
				t.Fatal("got a bookmark without behind before the change")
			}
		}
	})
}

// Bookmarks count towards no limit, so a change that stays in the hub's queue must not keep the later ones in memory.
func TestSentBookmarksAreFreed(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		messages, _ := w.watch(Request{})
		w.want(messages, "synced")
		w.put("k", "v")
		w.feedFor(2*bookmarkInterval + time.Second)

		<-messages // the change
		first := weak.Make(<-messages)
		runtime.GC()
		if first.Value() != nil {
			t.Error("a bookmark is still in memory after the next one was sent")
		}
	})
}

func TestSlowClientGetsNoStaleBookmarks(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		messages := make(chan *Content) // the client reads only when the test does
		go func() {
			_ = w.hub.Run(Request{}, reader{world: w}, func(c *Content) error { messages <- c; return nil })
		}()
		w.feedFor(3*bookmarkInterval + time.Second)
		<-messages

		w.put("k", "v")
		w.feed()
		if got := text(<-messages) + " | " + text(<-messages); got != "bookmark | k=v" {
			t.Errorf("got %s, want only the newest of three bookmarks before the change", got)
		}
	})
}

// The bookmarks of many groups must not coincide, even if the groups begin and change together, or the node stalls.
func TestBookmarksOfManyGroupsStaySpreadOut(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		const groups = 4 * wheelSlots
		var all []chan *Content
		for i := range groups {
			messages, _ := w.watch(Request{Target: Target{Text: fmt.Sprint(i), IsKey: true}})
			all = append(all, messages)
		}
		w.feedFor(time.Second)
		countBookmarks := func() (count int) {
			synctest.Wait()
			for _, messages := range all {
				count += len(bookmarksIn(messages))
			}
			return count
		}

		for i := range groups {
			w.put(fmt.Sprint(i), "v")
		}
		w.feed()
		countBookmarks()
		<-time.After(time.Hour)
		w.feed()
		if got := countBookmarks(); got != groups {
			t.Errorf("got %d bookmarks after a stall, want one for each of %d groups", got, groups)
		}

		total := 0
		for range wheelSlots {
			<-time.After(slotTime)
			w.feed()
			count := countBookmarks()
			total += count
			if count > 2*groups/wheelSlots {
				t.Fatalf("got %d of %d bookmarks at once, want them spread over the interval", count, groups)
			}
		}
		if total != groups {
			t.Errorf("got %d bookmarks in one interval, want %d", total, groups)
		}
	})
}

// A node that is still reading a backlog from a serving replica does not know the newest changes.
func TestOnlyCompleteBatchConfirms(t *testing.T) {
	t.Parallel()
	at := Followed{IsKnown: true, At: Offset{Sequence: 5}}
	for name, test := range map[string]struct {
		batch Batch
		want  bool
	}{
		"nothing new":            {Batch{IsServing: true, Last: 5}, true},
		"all new entries":        {Batch{IsServing: true, Last: 8, Skipped: 3}, true},
		"a part of them":         {Batch{IsServing: true, Last: 8, Skipped: 2}, false},
		"entries were dropped":   {Batch{IsServing: true, Last: 8, IsMissing: true}, false},
		"the replica may be old": {Batch{Last: 5}, false},
	} {
		if got := test.batch.Confirms(&at); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}
