package budget

import (
	"context"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

func newBudget(size, oldestExtra int64) *Budget {
	return &Budget{size: size, largeLimit: size, oldestExtra: oldestExtra,
		usedGauge: prometheus.NewGauge(prometheus.GaugeOpts{}), rejected: prometheus.NewCounter(prometheus.CounterOpts{})}
}

func TestGrowingBodiesDoNotDeadlock(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const value = 1 << 20
		b := newBudget(2*value, value)

		done := make(chan bool)
		for range 40 {
			go func() {
				tr := b.Add()
				b.RestartClock(tr, Client{Stop: func() { t.Error("the budget stopped a transfer") }})
				ok := true
				held := int64(0)
				for size := int64(SmallBodySize); ok && held < value; size *= 4 {
					ok = b.Reserve(t.Context(), tr, min(size, value)-held)
					held = tr.reserved
					<-time.After(time.Millisecond)
				}
				b.Remove(tr)
				b.Release(tr.reserved)
				done <- ok
			}()
		}

		for range 40 {
			if !<-done {
				t.Error("a body got no memory in time")
			}
		}

		if b.InUse() != 0 || b.usedLarge != 0 {
			t.Errorf("%d bytes are reserved at the end, %d of them large, want 0", b.used, b.usedLarge)
		}
	})
}

// The oldest transfer gets memory first. Small bodies do not wait behind large ones.
func TestMemoryIsGrantedInOrder(t *testing.T) {
	t.Parallel()
	const value = 1 << 20
	b := newBudget(2*value, 0)
	b.largeLimit = value
	begin := func() *Transfer { return b.Add() }
	holder := begin()
	first := begin()
	second := begin()

	if !b.tryGrant(holder, "", value) {
		t.Fatal("holder got no memory, want all of the limit for large bodies")
	}
	if b.tryGrant(second, "", value/8) {
		t.Fatal("second got memory, want it to wait for holder")
	}
	if b.tryGrant(first, "", value) {
		t.Fatal("first got memory, want it to wait for holder")
	}

	small := begin() // a body of unknown length
	if !b.TryReserve(SmallBodySize) || !b.tryGrant(small, "", SmallBodySize) {
		t.Error("a small body waits behind large ones")
	}

	b.Remove(small)
	b.Release(SmallBodySize)
	b.Release(SmallBodySize)
	b.Remove(holder)
	b.Release(value)
	if first.requested != 0 || second.requested == 0 {
		t.Errorf("first waits for %d bytes and second for %d, want only second to wait", first.requested, second.requested)
	}
}

func TestOnlySlowTransfersAreStopped(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const minute, part = 60, 1 << 20
		b := newBudget(5*part, 0)
		stopped := map[string]bool{}
		begin := func(name string, age time.Duration, moved int) *Transfer {
			tr := b.Add()
			b.RestartClock(tr, Client{Stop: func() { stopped[name] = true }})
			if !b.Reserve(t.Context(), tr, part) {
				t.Fatalf("%s: no memory, want %d bytes", name, part)
			}
			tr.startedAt = tr.startedAt.Add(-age)
			tr.AddProgress(moved)
			return tr
		}

		begin("fast", minute*time.Second, 2*minute*minRate)
		begin("new", SlowTransferGrace/4, 0)
		begin("paused", minute*time.Second, 2*minute*minRate) // the system has taken its last bytes long ago
		begin("slow", minute*time.Second, minute*minRate/2)
		slower := begin("slower", minute*time.Second, minute*minRate/4)

		request := func(n int64, want string) {
			t.Helper()
			late := b.Add()
			defer b.Remove(late)
			if b.tryGrant(late, "", n) {
				t.Fatalf("%d bytes were granted, want a full budget", n)
			}
			b.stopSlowTransfers()
			b.cancelRequest(late)
			if strings.Join(slices.Sorted(maps.Keys(stopped)), " ") != want {
				t.Errorf("request for %d bytes: stopped %v, want %s", n, stopped, want)
			}
		}

		request(part, "slower")
		request(part, "slower") // the stopped transfer's memory will be enough
		request(100*part, "slow slower")
		if !b.Remove(slower) {
			t.Error("remove returned false for a stopped transfer")
		}
	})
}

func TestCongestedServerGivesClientsMoreTime(t *testing.T) {
	t.Parallel()
	for age, want := range map[time.Duration]bool{2 * SlowTransferGrace: false, 2 * congestedGrace: true} {
		synctest.Test(t, func(t *testing.T) {
			b := newBudget(1<<20, 0)
			b.IsCongested = func() bool { return true }
			stalled := b.Add()
			b.RestartClock(stalled, Client{Stop: func() {}})
			b.Reserve(t.Context(), stalled, 1<<20)
			stalled.startedAt = stalled.startedAt.Add(-age)

			b.Reserve(t.Context(), b.Add(), 1<<20)
			if got := stalled.isStopped(); got != want {
				t.Errorf("stalled for %v: stopped %t, want %t", age, got, want)
			}
		})
	}
}

func TestFailedWaitForMemoryDoesNotMakeClientSlow(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const part = 1 << 20
		b := newBudget(2*part, 0)
		b.Reserve(t.Context(), b.Add(), part)
		upload := b.Add()
		b.RestartClock(upload, Client{Stop: func() {}})
		if !b.Reserve(t.Context(), upload, part) || b.Reserve(t.Context(), upload, part) {
			t.Fatal("want memory for the first part only")
		}

		b.tryGrant(b.Add(), "", part)
		b.stopSlowTransfers()
		if b.Remove(upload) {
			t.Error("the upload was stopped, although it has waited only for memory")
		}
	})
}

func TestCallerWithinItsShareGoesFirst(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const value = 1 << 20
		type callerKey struct{}
		b := newBudget(value, 0)
		b.CallerOf = func(ctx context.Context) string { return ctx.Value(callerKey{}).(string) }

		callers := []string{"eve", "eve", "eve", "eve", "ada"}
		served := make(chan string)
		for _, caller := range callers {
			go func() {
				r := b.NewReservation()
				defer r.Release()
				if r.Grow(context.WithValue(t.Context(), callerKey{}, caller), value, MemoryTimeout) {
					served <- caller
				}
			}()
			synctest.Wait()
		}

		var got []string
		for range callers {
			got = append(got, <-served)
		}
		synctest.Wait()
		if got[1] != "ada" || len(b.accounts) != 0 {
			t.Errorf("served %v and kept %d accounts, want ada second, and none", got, len(b.accounts))
		}
	})
}

func TestCallersShareSlots(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var caller string
		slots := NewSlots(64, func(context.Context) string { return caller })
		var releases []func()
		wantSlots := func(name string, want int) {
			t.Helper()
			caller = name
			before := len(releases)
			for {
				release, ok := slots.Acquire(t.Context(), MemoryTimeout)
				if !ok {
					break
				}
				releases = append(releases, release)
			}
			if got := len(releases) - before; got != want {
				t.Errorf("caller %q got %d slots, want %d", name, got, want)
			}
		}

		wantSlots("eve", 56)
		wantSlots("mallory", 7)
		wantSlots("ada", 1)
		wantSlots("bob", 0)

		for _, release := range releases {
			release()
			release()
		}
		wantSlots(unknownCaller, 64)
	})
}
