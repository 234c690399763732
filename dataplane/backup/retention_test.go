package backup

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/transport/wait"
)

func TestRetention(t *testing.T) {
	t.Parallel()
	const names = "01T06 08T06 08T23 09T00 10T06 10T18 13T06 13T18" // March 9 is a Monday
	var all []Summary
	for name := range strings.FieldsSeq(names) {
		at, _ := time.Parse("2006-01-02T15", "2026-03-"+name)
		all = append(all, Summary{Name: name, Time: at})
	}

	for keep, want := range map[Retention]string{
		{}:                             names,
		{Last: 99}:                     names,
		{Last: 2}:                      "13T06 13T18",
		{Daily: 3}:                     "09T00 10T18 13T18",
		{Weekly: 2}:                    "08T23 13T18",
		{Last: 2, Daily: 2, Weekly: 9}: "01T06 08T23 10T18 13T06 13T18",
	} {
		kept := strings.Fields(names)
		for _, b := range keep.expired(all) {
			kept = slices.DeleteFunc(kept, func(name string) bool { return name == b.Name })
		}
		if got := strings.Join(kept, " "); got != want {
			t.Errorf("%+v keeps %s, want %s", keep, got, want)
		}
	}
}

func createScheduled(t *testing.T, r Repository, c *fakeCluster, names ...string) {
	t.Helper()
	for _, name := range names {
		wait.Sleep(t.Context(), time.Second)
		if _, err := r.Create(t.Context(), c, Options{Name: name, IsScheduled: true, IsFull: true}); err != nil {
			t.Fatal(err)
		}
	}
}

func TestPruningSparesPinsAndReaders(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r Repository, b *memoryBucket, c *fakeCluster) {
		createScheduled(t, r, c, "pinned", "read.1", "read", "failed", "new")

		pruneAfter := func(d time.Duration, files int, names ...string) {
			t.Helper()
			wait.Sleep(t.Context(), d+time.Second) // no renewal runs at that time
			_, err := r.Prune(t.Context(), "shop", "new", Retention{Last: 1}, time.Now())
			for _, name := range names {
				err = errors.Join(err, check(t, r, name))
			}
			if left, _ := b.List(t.Context(), ""); err != nil || len(left) != files {
				t.Fatalf("got %v and %v, want the %d files of %v", err, left, files, names)
			}
		}

		r.Pin(t.Context(), "pinned")
		end, _ := r.BeginReading(t.Context(), "read.1")
		fail, _ := r.BeginReading(t.Context(), "failed")
		fail(true)
		pruneAfter(time.Hour, 11, "pinned", "read.1", "failed", "new")
		for _, name := range []string{"pinned", "read.1"} {
			if _, err := r.Delete(t.Context(), "new", name); !errors.Is(err, ErrProtected) {
				t.Errorf("delete %s: got %v, want ErrProtected", name, err)
			}
		}

		pruneAfter(readerGrace, 8, "pinned", "read.1", "new")
		end(false)
		r.Unpin(t.Context(), "pinned")
		pruneAfter(0, 2, "new")
	})
}

// A whole pin comes between any two steps of a pruning, and a whole pruning between any two steps of a pin.
func TestSuccessfulPinSurvivesConcurrentPruning(t *testing.T) {
	t.Parallel()
	for _, isPinOuter := range []bool{true, false} {
		for step, hasRun := 0, true; hasRun; step++ {
			inBubble(t, func(t *testing.T, r Repository, b *memoryBucket, c *fakeCluster) {
				createScheduled(t, r, c, "old", "new")
				var errPin, errPrune error
				inner := func() { errPin = r.Pin(t.Context(), "old") }
				outer := func() { _, errPrune = r.Prune(t.Context(), "shop", "new", Retention{Last: 1}, time.Now()) }
				if isPinOuter {
					inner, outer = outer, inner
				}

				left := step
				b.before = func(string, string) error {
					left--
					if left == -1 {
						inner()
					}
					return nil
				}

				outer()
				b.before = nil
				hasRun = left < 0
				if err := check(t, r, "old"); errPrune != nil || (hasRun && errPin == nil && err != nil) {
					t.Errorf("step %d: pruning: %v; the pinned backup: %v", step, errPrune, err)
				}
			})
		}
	}
}
