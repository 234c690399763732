package gateway

import (
	"context"
	"maps"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/holdfast-io/holdfast/transport/budget"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	// callerSkipRate is how many unrelated changes the watches of one caller may skip per second. That takes about a
	// tenth of a core. nodeSkipRate is the limit for all callers together.
	callerSkipRate = 1_000_000
	nodeSkipRate   = 4 * callerSkipRate
	// skipBurst is how many changes may be skipped without a pause.
	skipBurst = 500_000

	// minSweep is the number of shares up to which idle ones are kept.
	minSweep = 64
)

// unreported takes the place of a gauge for the turns of a single caller, which the node's turns already include.
var unreported = prometheus.NewGauge(prometheus.GaugeOpts{Name: "unreported"})

// A watchShare is one caller's part of the limits for watches.
type watchShare struct {
	watches int            // guarded by watches.mu
	reads   *budget.Budget // the caller's part of Gateway.initialReads
	// skips contains the caller's rate limit, followed by that of the node.
	skips [2]*rate.Limiter
}

func (g *Gateway) newWatchShare() *watchShare {
	reads := budget.New(int64(max(1, g.limits.MaxInitialReads/2)), unreported, g.metrics.readsRejected)
	reads.IsCongested = g.initialReads.IsCongested
	own := rate.NewLimiter(callerSkipRate, skipBurst)
	return &watchShare{reads: reads, skips: [2]*rate.Limiter{own, g.watches.skips}}
}

// shareOf returns the share of a caller. A share outlives its watches until its debt is paid. The caller holds mu.
func (s *watches) shareOf(caller string) *watchShare {
	if share := s.shares[caller]; share != nil {
		return share
	}

	if len(s.shares) >= s.sweepAt {
		maps.DeleteFunc(s.shares, func(_ string, share *watchShare) bool {
			return share.watches == 0 && share.skips[0].Tokens() >= 0
		})
		s.sweepAt = max(minSweep, 2*len(s.shares))
	}
	s.shares[caller] = s.newShare()
	return s.shares[caller]
}

// pace implements watch.Request.Pace. The work has already been done, so a client that disconnects gets no refund.
// The node is charged only after the caller's own wait, which keeps one caller's debt from delaying the others.
func (s *watchShare) pace(ctx context.Context, cost int) error {
	for _, limiter := range s.skips {
		delay := limiter.ReserveN(time.Now(), min(cost, skipBurst)).Delay()
		if delay > 0 && !wait.Sleep(ctx, delay) {
			return ctx.Err()
		}
	}
	return nil
}

// maxWaitingReads is how many watches may wait for their turn to read initial contents or missed changes.
const maxWaitingReads = 256

// A readTurn is one unit of a budget of initial reads.
type readTurn struct {
	reads    *budget.Budget
	transfer *budget.Transfer
}

// awaitTurn waits for a turn. Meanwhile, the budget stops reads whose clients are slow.
func awaitTurn(ctx context.Context, reads *budget.Budget) (_ readTurn, ok bool) {
	t := reads.Add(nil)
	if reads.WaitingTransfers() >= maxWaitingReads || !reads.Reserve(ctx, t, 1) {
		reads.Remove(t)
		return readTurn{}, false
	}
	return readTurn{reads: reads, transfer: t}, true
}

func (t readTurn) release() {
	t.reads.Remove(t.transfer)
	t.reads.Release(t.transfer.Reserved())
}
