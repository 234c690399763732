package snapshot

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

const tick = burst / 2 // executor.TickInterval

func TestThrottleLimitsSnapshots(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		throttle := NewThrottle()
		throttle.SetRate(1 << 20)
		began := time.Now()
		send := func(bytes int) time.Duration {
			if err := throttle.wait(context.Background(), bytes); err != nil {
				t.Fatal(err)
			}
			return time.Since(began).Round(time.Second)
		}

		send(burstBytes(1 << 20)) // at once
		if took := send(10 << 20); took != 10*time.Second {
			t.Errorf("10 MiB at 1 MiB/s: got %v, want 10s", took)
		}

		throttle.SetRate(0)
		if took := send(100 << 20); took != 10*time.Second {
			t.Errorf("100 MiB without a limit: got %v, want 0s", took-10*time.Second)
		}
	})
}

// After a pause of any length, the node sends one burst at most.
func TestPauseAllowsOneBurst(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		throttle := NewThrottle()
		throttle.SetRate(1 << 20)
		<-time.After(time.Hour)
		began := time.Now()
		if err := throttle.wait(t.Context(), 10<<20); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took < 9*time.Second {
			t.Errorf("10 MiB at 1 MiB/s after a pause: got %v, want at least 9s", took)
		}
	})
}

func TestEntriesAndSnapshotsShareThrottle(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const second = 8 << 20
		throttle := NewThrottle()
		if got := throttle.TakeEntries(1); got >= 0 {
			t.Errorf("without a limit: got %d, want a negative number", got)
		}

		throttle.SetRate(second)
		ctx, cancel := context.WithCancel(t.Context())
		snapshots := 0
		done := make(chan struct{})
		go func() {
			defer close(done)
			for throttle.wait(ctx, 256<<10) == nil {
				snapshots += 256 << 10
			}
		}()

		entries := 0
		ticks := time.NewTicker(tick)
		defer ticks.Stop()
		run := func(d time.Duration, want int) {
			for end := time.Now().Add(d); time.Now().Before(end); <-ticks.C {
				for range replica.ExecutorGroups {
					entries += throttle.TakeEntries(want)
				}
			}
		}

		run(10*time.Second, 1<<30)
		margin := 3 * burstBytes(second)
		if entries > 10*second+margin || entries < 8*second { // a snapshot gets the pieces that it has reserved
			t.Errorf("10 s at %d bytes/s: got %d bytes of entries, want nearly all", second, entries)
		}

		before := entries
		run(10*time.Second, 0)
		cancel()
		<-done
		if entries > before {
			t.Errorf("got %d more bytes of entries although none were asked for", entries-before)
		}
		if snapshots < 9*second {
			t.Errorf("20 s at %d bytes/s: got %d bytes of snapshots, want at least %d", second, snapshots, 9*second)
		}
		if most := 20*second + margin; entries+snapshots > most {
			t.Errorf("20 s at %d bytes/s: got %d bytes in all, want at most %d", second, entries+snapshots, most)
		}
	})
}

// At any rate, entries get most of it, and snapshots the rest.
func TestEntriesGoFirstAtAnyRate(t *testing.T) {
	t.Parallel()
	for _, second := range []int{1 << 10, 100 << 10, 512 << 10, 1 << 20, 2 << 20, 16 << 20} {
		t.Run(fmt.Sprintf("%d KiB", second>>10), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				throttle := NewThrottle()
				throttle.SetRate(int64(second))
				ctx, cancel := context.WithCancel(t.Context())
				var snapshots atomic.Int64
				var senders sync.WaitGroup
				for range maxSenders + maxResumed {
					senders.Go(func() {
						for size := min(256<<10, second); throttle.wait(ctx, size) == nil; {
							snapshots.Add(int64(size))
						}
					})
				}

				const seconds = 20
				entries := 0
				ticks := time.NewTicker(tick)
				defer ticks.Stop()
				for range seconds * int(time.Second/tick) {
					<-ticks.C
					entries += throttle.TakeEntries(1 << 30)
				}
				cancel()
				senders.Wait()

				all := seconds * second
				snapshotBytes := int(snapshots.Load())
				if entries < all/2 {
					t.Errorf("got %d bytes of entries, want at least half of %d", entries, all)
				}
				if snapshotBytes < all/10 {
					t.Errorf("got %d bytes of snapshots, want at least a tenth of %d", snapshotBytes, all)
				}
				if most := all + 2*burstBytes(int64(second)) + maxPiece; entries+snapshotBytes > most {
					t.Errorf("got %d bytes in %d s, want at most %d", entries+snapshotBytes, seconds, most)
				}
			})
		})
	}
}
