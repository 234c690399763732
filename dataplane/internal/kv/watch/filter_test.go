package watch

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/history"
)

// A resumed watch pays for unrelated changes, or gets its contents again if the client accepts them and they are few.
func TestResumeAfterUnrelatedChanges(t *testing.T) {
	t.Parallel()
	const many = 2 * maxReplayCost
	for name, test := range map[string]struct {
		initial         bool
		keys, unrelated int
		want            string
		cost            int64
	}{
		"few changes":      {true, 1, 100, "behind | a0=2 | bookmark", 100},
		"without contents": {false, 1, many, "behind | a0=2 | bookmark", many},
		"small contents":   {true, 1, many, "behind | resync | item a0=2 | synced", maxReadCost},
		"cheap replay":     {true, 1, 2 * maxReadCost, "behind | a0=2 | bookmark", 2 * maxReadCost},
		"large contents":   {true, 3, many, "behind | a0=2 | bookmark", many},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, w *world) {
				for i := range w.histories {
					w.histories[i] = history.NewLog(8 << 20).Begin(0)
				}
				for i := range test.keys {
					w.put(fmt.Sprint("a", i), "1")
				}

				q := Request{Target: Target{Text: "a"}}
				messages, _ := w.watch(q)
				cursor, err := ParseCursor(w.want(messages, "synced"), partitions)
				if err != nil {
					t.Fatal(err)
				}

				for i := range test.unrelated {
					w.put(fmt.Sprint("b", i%20), "")
				}
				w.put("a0", "2")
				w.want(messages, "a0=2")

				var cost atomic.Int64
				q.Cursor = cursor
				q.Initial = test.initial
				q.Pace = func(n int) error { cost.Add(int64(n)); return nil }
				messages, _ = w.watch(q)
				w.want(messages, test.want)
				if most := test.cost/maxReadCost + 2; cost.Load() != test.cost || w.polls.Load() > most {
					t.Errorf("got cost %d in %d polls, want %d in at most %d", cost.Load(), w.polls.Load(), test.cost, most)
				}
			})
		})
	}
}

// beginPoll returns a filtered poll for all followed partitions.
func (w *world) beginPoll(s *Sources) *Poll {
	p := &Poll{Partitions: w.hub.Followed(nil)}
	s.BeginPoll(w.hub, "n2", p)
	return p
}

func TestPollsNameOnlyNewTargets(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		sources := NewSources()
		var subscriber Subscriber
		want := func(when string, added int, isAccepted bool) {
			t.Helper()
			p := w.beginPoll(sources)
			ok := subscriber.Accept(p)
			if ok != isAccepted || len(p.Added) != added {
				t.Errorf("%s: got %d targets, accepted: %t; want %d, %t", when, len(p.Added), ok, added, isAccepted)
			}
			sources.EndPoll(w.hub, "n2", p, ok)
		}

		defer w.hub.join(Target{Text: "a", IsKey: true}, severalCallers, time.Now()).leave()
		want("at first", 1, true)
		second := w.hub.join(Target{Text: "b"}, severalCallers, time.Now())
		want("after a new watch", 1, true)
		want("without a change", 0, true)
		subscriber = Subscriber{}
		want("on a new connection", 0, false)
		want("after the rejection", 2, true)
		second.leave()
		w.hub.PruneTargets()
		want("after pruning", 1, true)
		for key, isWatched := range map[string]bool{"a": true, "ab": false, "b": false} {
			if got := subscriber.filter.matches([]byte(key)); got != isWatched {
				t.Errorf("the filter matches the key %s: %t, want %t", key, got, isWatched)
			}
		}

		for i := range 10 * spareTargets {
			w.hub.join(Target{Text: fmt.Sprint(i)}, severalCallers, time.Now()).leave()
		}
		if n := len(w.hub.targets.listed); n > 2*spareTargets {
			t.Errorf("%d targets are listed for one watch", n)
		}
	})
}

// The history may drop unrelated entries while a poll waits. That must not look like missing changes.
func TestWaitingPollRemembersSkippedEntries(t *testing.T) {
	run(t, func(t *testing.T, w *world) {
		defer w.hub.join(Target{Text: "{t}a"}, severalCallers, time.Now()).leave()
		w.feed()
		p := w.beginPoll(NewSources())
		new(Subscriber).Accept(p)
		for range 5 {
			w.put("{t}b", string(make([]byte, 600<<10)))
			if _, isDue := p.Read(w.read, MaxBatchBytes); isDue {
				t.Fatal("an unrelated change ends the poll")
			}
		}

		w.put("{t}a", "1")
		r, isDue := p.Read(w.read, MaxBatchBytes)
		if !isDue {
			t.Error("the poll is not due after a related change")
		}
		if got := r.Batches[0].Skipped; got != 5 {
			t.Errorf("got %d skipped entries, want 5", got)
		}
		if got := len(r.Batches[0].Entries); got != 1 {
			t.Errorf("got %d entries, want only the related change", got)
		}
	})
}

// When its last watch ends, the hub forgets a partition along with its poll, whose reply may still arrive.
func TestReplyToForgottenPollIsIgnored(t *testing.T) {
	run(t, func(_ *testing.T, w *world) {
		first := w.hub.join(Target{Text: "{t}a"}, severalCallers, time.Now())
		w.feed()
		p := w.beginPoll(NewSources())
		new(Subscriber).Accept(p)
		first.leave()

		messages, _ := w.watch(Request{Target: Target{Text: "{t}b"}})
		w.want(messages, "synced")
		w.put("{t}b", "1")
		r, _ := p.Read(w.read, MaxBatchBytes)
		w.hub.Take(p.Partitions[0], &r.Batches[0])
		w.want(messages, "{t}b=1")
	})
}

func TestEntriesSentInVainAreCharged(t *testing.T) {
	t.Parallel()
	w := &watch{request: Request{Target: Target{Text: "a"}}}
	value := make([]byte, 100*sentBytesPerCost)
	work := w.discardWork([]*entry.Entry{
		{Kind: entry.Put, Key: []byte("a1"), Value: value},
		{Kind: entry.Put, Key: []byte("b1"), Value: value},
	})
	if work.entries != 1 {
		t.Errorf("got %d entries sent in vain, want 1", work.entries)
	}
	if work.cost <= 100 || work.cost >= 200 {
		t.Errorf("got cost %d, want that of one value, above 100 and below 200", work.cost)
	}
}
