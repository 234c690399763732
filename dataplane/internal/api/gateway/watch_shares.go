package gateway

import (
	"context"
	"maps"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// maxSubjectWatches is how many watches the subject of a signed token may have at a node. A share of the free slots
// would not suffice, because anyone may be able to sign up for a dozen accounts.
const maxSubjectWatches = 32

// A watchOwner is the party against which a watch counts.
type watchOwner struct {
	caller    httpaccess.Share
	client    string // the caller together with its address
	isSubject bool
}

func (e *exchange) watchOwner() watchOwner {
	authorizer := e.gateway.authorizer
	caller := authorizer.Share(e.r)
	return watchOwner{
		caller:    caller,
		client:    caller.Key + " " + authorizer.ClientAddress(e.r),
		isSubject: e.session().IsSubject(),
	}
}

// watchSlots shares the watches of a node. Every watch counts in both limiters, so that an application whose clients
// all use one token can have nearly all watches, although none of those clients gets more than half. watches.mu must be
// held for its methods.
type watchSlots struct {
	limit    int
	byCaller *transport.Limiter
	byClient *transport.Limiter
}

func newWatchSlots(limit int) *watchSlots {
	return &watchSlots{
		limit:    limit,
		byCaller: transport.NewLimiter(limit, limit),
		byClient: transport.NewLimiter(limit, limit),
	}
}

// acquire takes a slot, or returns false if the owner has used up its share.
func (s *watchSlots) acquire(owner watchOwner) bool {
	caller := owner.caller
	if owner.isSubject && s.byCaller.Held(caller.Key) >= maxSubjectWatches {
		return false
	}

	if err := s.byCaller.AcquireWeighted(caller.Key, caller.Weight); err != nil {
		return false
	}
	if err := s.byClient.Acquire(owner.client); err != nil {
		s.byCaller.Release(caller.Key)
		return false
	}
	return true
}

func (s *watchSlots) release(owner watchOwner) {
	s.byCaller.Release(owner.caller.Key)
	s.byClient.Release(owner.client)
}

const (
	// callerSkipRate is how many unrelated changes the watches of one caller may skip per second. That takes about a
	// tenth of a core. nodeSkipRate is the limit for all callers together.
	callerSkipRate = 1_000_000
	nodeSkipRate   = 4 * callerSkipRate
	// skipBurst is how many changes may be skipped without a pause.
	skipBurst = 500_000

	// minSweep is the number of callers up to which a skipPacer forgets none.
	minSweep = 64
)

// A skipPacer limits how fast resuming watches skip the changes of other keys. It is safe for concurrent use.
type skipPacer struct {
	node *rate.Limiter

	mu      sync.Mutex
	callers map[string]*rate.Limiter
	sweepAt int // the number of callers at which those with a full allowance are forgotten
}

func newSkipPacer() *skipPacer {
	return &skipPacer{node: rate.NewLimiter(nodeSkipRate, skipBurst), callers: map[string]*rate.Limiter{}}
}

// pace implements watch.Request.Pace. The work has already been done, so a client that disconnects gets no refund.
// The node is charged only after the caller's own wait, which keeps one caller's debt from delaying the others.
func (p *skipPacer) pace(ctx context.Context, caller string, cost int) error {
	cost = min(cost, skipBurst) // a limiter would never grant more
	if delay := p.chargeCaller(caller, cost); delay > 0 {
		wait.Sleep(ctx, delay)
	}
	if err := ctx.Err(); err != nil {
		return err
	}

	if delay := p.node.ReserveN(time.Now(), cost).Delay(); delay > 0 {
		wait.Sleep(ctx, delay)
	}
	return ctx.Err()
}

// chargeCaller returns how long the caller must wait until its debt is paid.
func (p *skipPacer) chargeCaller(caller string, cost int) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()

	if len(p.callers) >= p.sweepAt {
		maps.DeleteFunc(p.callers, func(_ string, l *rate.Limiter) bool { return l.Tokens() >= skipBurst })
		p.sweepAt = max(minSweep, 2*len(p.callers))
	}

	if p.callers[caller] == nil {
		p.callers[caller] = rate.NewLimiter(callerSkipRate, skipBurst)
	}
	return p.callers[caller].ReserveN(time.Now(), cost).Delay()
}
