package partitionfile

import (
	"context"

	"golang.org/x/sync/semaphore"
	"golang.org/x/time/rate"
)

// Pacer limits the disk traffic and the page cache of all snapshots and compactions of a node. It is safe for concurrent use.
type Pacer struct {
	// Memory limits the commits of the files that they write. It must be set before the first use.
	Memory *PageMemory

	limiter *rate.Limiter
	cache   *semaphore.Weighted // the bytes of whole files that may be preloaded
	// turn admits one sweep at a time. So one file is sent while the next is read. Otherwise all would be read first,
	// and then the disk would be idle.
	turn *semaphore.Weighted
}

// pacerBurst makes up for timers that fire late, in bytes.
const pacerBurst = 2 * maxReadBytes

// NewPacer returns a pacer for reads and writes together.
func NewPacer(bytesPerSecond, cacheBytes int64) *Pacer {
	return &Pacer{limiter: rate.NewLimiter(rate.Limit(bytesPerSecond), pacerBurst), cache: semaphore.NewWeighted(cacheBytes), turn: semaphore.NewWeighted(1)}
}

// wait waits until the rate allows some disk requests, which have this many bytes together.
func (p *Pacer) wait(requests, bytes int) {
	for cost := max(bytes, requests*minRequestBytes); cost > 0; cost -= pacerBurst {
		_ = p.limiter.WaitN(context.Background(), min(cost, pacerBurst)) // WaitN fails only beyond the burst
	}
}
