package gateway

import (
	"context"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// startStalled queues watches that never catch up. It returns the number that have got a slot so far.
func startStalled(
	ctx context.Context, q *startQueue, all *sync.WaitGroup, count int, clientOf func(number int) string,
) *atomic.Int64 {
	var started atomic.Int64
	for number := range count {
		all.Go(func() {
			if release, err := q.acquire(ctx, clientOf(number)); err == nil {
				started.Add(1)
				context.AfterFunc(ctx, release)
			}
		})
	}
	synctest.Wait()
	return &started
}

func TestFewWatchesStartAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		q := newStartQueue(func() bool { return false })
		var all sync.WaitGroup
		defer all.Wait()
		release, err := q.acquire(t.Context(), "app")
		if err != nil {
			t.Fatal(err)
		}

		started := startStalled(t.Context(), q, &all, 3*startSlots, strconv.Itoa)
		if got := started.Load(); got != startSlots-1 {
			t.Errorf("%d more watches have started, want %d", got, startSlots-1)
		}

		release()
		release()
		synctest.Wait()
		if got := started.Load(); got != startSlots {
			t.Errorf("%d have started after one was released twice, want %d", got, startSlots)
		}

		synctest.Sleep(maxStartTime)
		if got := started.Load(); got != 2*startSlots {
			t.Errorf("%d have started after the slots have expired, want %d", got, 2*startSlots)
		}
	})
}

// If slots expired while their watches waited for a CPU, more and more would start, and each would be slower.
func TestStartSlotsLastLongerOnCongestedNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		q := newStartQueue(func() bool { return true })
		var all sync.WaitGroup
		defer all.Wait()
		started := startStalled(t.Context(), q, &all, 2*startSlots, strconv.Itoa)

		advance(maxCongestedStartTime - maxStartTime/2)
		if got := started.Load(); got != startSlots {
			t.Errorf("%d watches have started, want %d", got, startSlots)
		}

		advance(maxStartTime)
		if got := started.Load(); got != 2*startSlots {
			t.Errorf("%d have started after %v, want %d", got, maxCongestedStartTime, 2*startSlots)
		}
	})
}

func TestStalledClientDoesNotDelayStartsOfOthers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		q := newStartQueue(func() bool { return false })
		var all sync.WaitGroup
		ctx, disconnect := context.WithCancel(t.Context())
		startStalled(ctx, q, &all, 50*startSlots, func(int) string { return "greedy" })

		began := time.Now()
		if _, err := q.acquire(t.Context(), "modest"); err != nil {
			t.Fatal(err)
		}
		if waited := time.Since(began); waited > 0 {
			t.Errorf("another client has waited %v, want no wait", waited)
		}

		disconnect()
		all.Wait()
		advance(2 * maxStartTime)
		q.mu.Lock()
		defer q.mu.Unlock()
		if len(q.clients) > 0 {
			t.Errorf("the queue remembers %d clients after all have left, want none", len(q.clients))
		}
	})
}

func TestQueuedWatchGetsBookmarksAndThenStarts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newBubbleGateway(t, newFakeBackend("n2"), Limits{})
		slots := g.watches.starts.slots
		for range startSlots {
			slots <- struct{}{}
		}

		w := startWatch(t, g, "?prefix=&initial=true")
		advance(25 * time.Second)
		for range startSlots {
			<-slots
		}

		advance(maxStartTime / 2)
		if len(slots) > 0 {
			t.Error("the watch has kept its slot after it has caught up")
		}

		w.end()
		<-w.done
		whileQueued, _, hasStarted := strings.Cut(w.Body.String(), `"synced"`)
		if !hasStarted {
			t.Errorf("got %s, want a synced event", w.Body)
		}
		if got := strings.Count(whileQueued, `"bookmark"`); got != 2 {
			t.Errorf("got %d bookmarks in 25 s of waiting, want 2: %s", got, w.Body)
		}
	})
}

func TestWatchInCrowdGetsBookmarkAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newBubbleGateway(t, newFakeBackend("n2"), Limits{})
		g.watches.starts.isCongested = func() bool { return true }
		for range startSlots {
			g.watches.starts.slots <- struct{}{}
		}

		w := startWatch(t, g, "?prefix=&initial=true")
		synctest.Wait()
		w.end()
		<-w.done

		if got := strings.Count(w.Body.String(), `"bookmark"`); got != 1 {
			t.Errorf("got %d bookmarks before any time has passed, want 1: %s", got, w.Body)
		}
	})
}

func TestCrowdOfOneClientIsBackloggedOnlyForThatClient(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		q := newStartQueue(func() bool { return true })
		var all sync.WaitGroup
		defer all.Wait()

		startStalled(t.Context(), q, &all, clientStartSlots, func(int) string { return "greedy" })

		if !q.isBacklogged("greedy") {
			t.Error("a client without a free slot is not backlogged")
		}
		if q.isBacklogged("modest") {
			t.Error("another client is backlogged, although there are free slots")
		}
	})
}
