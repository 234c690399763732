package partitionfile

import (
	"context"

	"golang.org/x/sync/semaphore"
	"golang.org/x/time/rate"
)

// Pacer limits the disk traffic and the page cache usage of all snapshots and compactions on a node. It is safe for
// concurrent use.
type Pacer struct {
	// Memory limits the heap that snapshots and compactions use for their commits. It must be set before the first use.
	Memory *PageMemory

	limiter *rate.Limiter
	cache   *semaphore.Weighted // the bytes of whole files that may be preloaded
	// sweepSlot lets one file at a time be read into the page cache, so that one is sent while the next is read.
	// Otherwise all files would be read first, and then the disk would sit idle.
	sweepSlot *semaphore.Weighted
}

// pacerBurst is the burst size in bytes, which compensates for timers that fire late.
const pacerBurst = 2 * maxReadBytes

// NewPacer returns a pacer for reads and writes together.
func NewPacer(bytesPerSecond, cacheBytes int64) *Pacer {
	return &Pacer{
		limiter:   rate.NewLimiter(rate.Limit(bytesPerSecond), pacerBurst),
		cache:     semaphore.NewWeighted(cacheBytes),
		sweepSlot: semaphore.NewWeighted(1),
	}
}

// wait blocks until the rate allows the given number of disk requests with the given total size.
func (p *Pacer) wait(requests, bytes int) {
	for cost := max(bytes, requests*minRequestBytes); cost > 0; cost -= pacerBurst {
		_ = p.limiter.WaitN(context.Background(), min(cost, pacerBurst)) // WaitN fails only beyond the burst
	}
}
