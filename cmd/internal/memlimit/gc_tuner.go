package memlimit

import (
	"context"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

const (
	// minHeap is the size that the heap may reach before a collection, and maxGarbage limits the garbage. By
	// default the runtime leaves as much garbage as there is live memory. A node with full memtables would
	// then take twice its budgets, and one with empty memtables would run the collector all the time.
	minHeap    = 96 << 20
	maxGarbage = 128 << 20

	// minGOGC and maxGOGC bound GOGC, in percent of live memory.
	minGOGC = 25
	maxGOGC = 400

	// tuneInterval is the time between two changes of GOGC.
	tuneInterval = time.Second
)

// TuneGC adjusts GOGC to the live memory of the process until ctx is done. Between two collections, a small heap may
// grow to 96 MiB, and a larger one by half of its live memory. That growth is capped at 128 MiB, or at a quarter of
// the live memory if that is more. TuneGC does nothing if the GOGC environment variable is set.
func TuneGC(ctx context.Context) {
	if os.Getenv("GOGC") != "" {
		return
	}

	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	tick := time.NewTicker(tuneInterval)
	defer tick.Stop()
	current := 0 // the value of GOGC that was set last
	for {
		metrics.Read(live)
		percent := gogcFor(live[0].Value.Uint64())
		tolerance := current / 10 // changing GOGC stops the world, so ignore small differences
		if percent < current-tolerance || percent > current+tolerance {
			current = percent
			debug.SetGCPercent(percent)
		}

		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// gogcFor returns the allowed garbage as a percentage of the live memory.
func gogcFor(live uint64) int {
	untilMinHeap := minHeap - min(live, minHeap)
	garbage := min(max(live/2, untilMinHeap), maxGarbage)
	percent := 100 * garbage / max(live, 1)
	return int(min(max(percent, minGOGC), maxGOGC))
}
