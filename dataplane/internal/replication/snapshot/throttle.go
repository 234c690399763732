package snapshot

import (
	"context"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

const (
	// burst limits what the node sends at once, expressed as a duration at the current rate. Bursts occur after an
	// idle period, and when log entries take priority over snapshots. A burst delays all other requests on a busy
	// machine: 3 MiB delayed them by 40 ms on two CPUs.
	burst = 50 * time.Millisecond
	// maxPiece is the largest number of bytes that a snapshot reserves at once. A new rate applies
	// from the next piece on.
	maxPiece = 64 << 10
)

// noLimit is the rate of a throttle that limits nothing.
const noLimit = 0

// pieceBytes returns how many bytes a snapshot reserves from the limiter at once.
// All snapshots together must reserve at most half a burst, so that entries always get their share.
func pieceBytes(rate int64) int {
	if rate <= noLimit {
		return maxPiece
	}
	const maxSnapshots = maxSenders + maxResumed
	share := burstBytes(rate) / 2 / maxSnapshots
	return min(maxPiece, max(1, share))
}

// burstBytes returns the size of a burst at a rate in bytes per second.
func burstBytes(rate int64) int { return int(float64(rate) * burst.Seconds()) }

// Throttle limits the bytes per second that a node sends for new replicas: snapshots, and the
// entries that the incoming replica of a move lacks. It is safe for concurrent use.
type Throttle struct {
	limiter *rate.Limiter
	rate    atomic.Int64 // bytes per second, or noLimit
}

// NewThrottle returns a throttle without a limit.
func NewThrottle() *Throttle {
	return &Throttle{limiter: rate.NewLimiter(rate.Inf, maxPiece)}
}

// Rate returns the limit in bytes per second. Zero means no limit.
func (t *Throttle) Rate() int64 { return t.rate.Load() }

// SetRate sets the limit in bytes per second. Zero means no limit.
func (t *Throttle) SetRate(bytesPerSecond int64) {
	if previous := t.rate.Swap(bytesPerSecond); previous == bytesPerSecond {
		return
	}

	limit := rate.Inf
	if bytesPerSecond > noLimit {
		limit = rate.Limit(bytesPerSecond)
	}
	t.limiter.SetLimit(limit)
	// The limiter rejects a request above its burst, so the burst must cover a piece that was sized for the old rate.
	t.limiter.SetBurst(max(maxPiece, burstBytes(bytesPerSecond)))
}

// wait waits until the node may send the given bytes of a snapshot.
func (t *Throttle) wait(ctx context.Context, bytes int) error {
	for bytes > 0 {
		n := min(bytes, pieceBytes(t.rate.Load()))
		if err := t.limiter.WaitN(ctx, n); err != nil {
			return err
		}
		bytes -= n
	}
	return nil
}

// TakeEntries returns how many of the given bytes of entries the node may send now, and counts these
// bytes. Without a limit it returns replica.Unlimited. It does not wait. Entries go before snapshots,
// because unsent entries stay in memory.
func (t *Throttle) TakeEntries(bytes int) int {
	limit := t.rate.Load()
	if limit <= noLimit {
		return replica.Unlimited
	}

	// Entries get their priority by overdrawing the limiter by up to one burst, which the snapshots then wait out.
	now := time.Now()
	available := int(t.limiter.TokensAt(now)) + burstBytes(limit)
	allowed := min(bytes, available, t.limiter.Burst())
	if allowed <= 0 {
		return 0
	}
	if reservation := t.limiter.ReserveN(now, allowed); !reservation.OK() {
		return 0
	}
	return allowed
}
