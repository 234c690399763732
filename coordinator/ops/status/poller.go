package status

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/holdfast-io/holdfast/coordinator/ops/httprelay"
)

const (
	// requestTimeout limits a request to another server.
	requestTimeout = 2 * time.Second
	// maxRequests limits the requests that one poller has under way.
	maxRequests = 64
	// requestRate is how many requests one poller sends in a second, after the first requestBurst.
	requestRate  = 100
	requestBurst = 1000
	// cooldownTime is how long a server that has responded is skipped: for two rounds of a status. With six servers, that
	// saves 10 of the 18 requests that three gatherers would send in a second.
	cooldownTime = 2500 * time.Millisecond
)

// poller sends the same request to the servers in rounds, and keeps their last responses. A round begins only when a
// caller polls. It is safe for concurrent use.
type poller[T any] struct {
	workers  *workers
	client   *httprelay.Client
	interval time.Duration // the minimum time between two rounds
	slots    chan struct{}
	limiter  *rate.Limiter
	query    func(httprelay.Server) string // if set, it returns the end of the path for a server

	mu struct {
		sync.Mutex
		round   *round
		servers map[httprelay.Server]*response[T]
		forget  *time.Timer // forget drops the responses when they are too old
	}
}

// round is one request to each server that is due.
type round struct {
	began time.Time
	done  chan struct{} // done is closed when all servers have responded or failed, except those that were stuck before
}

// response is the result of the last request to a server. It has a value or an error, or neither before the
// first request has ended.
type response[T any] struct {
	value         *T
	err           error
	at            time.Time // the request ended at this time
	failingSince  time.Time
	askedAt       time.Time
	cooldownUntil time.Time
	isPending     bool
}

func newPoller[T any](w *workers, client *httprelay.Client, interval time.Duration) *poller[T] {
	return &poller[T]{
		workers: w, client: client, interval: interval,
		slots: make(chan struct{}, maxRequests), limiter: rate.NewLimiter(requestRate, requestBurst),
	}
}

// poll returns the current round. It begins one if the last began an interval before now, or earlier. It
// calls question only then, and does not block. The server with the ID alwaysPolled is asked in every round.
func (p *poller[T]) poll(now time.Time, alwaysPolled string, question func() (servers []httprelay.Server, path string)) *round {
	p.mu.Lock()
	defer p.mu.Unlock()
	if r := p.mu.round; r != nil && now.Sub(r.began) < p.interval {
		return r
	}
	servers, path := question()
	known := make(map[httprelay.Server]*response[T], len(servers))
	for _, s := range servers {
		if known[s] = p.mu.servers[s]; known[s] == nil {
			known[s] = &response[T]{}
		}
	}
	slices.SortStableFunc(servers, func(a, b httprelay.Server) int { return known[a].askedAt.Compare(known[b].askedAt) })
	r := &round{began: now, done: make(chan struct{})}
	var awaited sync.WaitGroup
	for _, s := range servers {
		a := known[s]
		ended := func() {}
		inCooldown := a.value != nil && s.ID != alwaysPolled && now.Before(a.cooldownUntil)
		if inCooldown || a.isPending || p.client == nil || !p.limiter.AllowN(now, 1) {
			continue
		}
		if !errors.Is(a.err, context.DeadlineExceeded) {
			awaited.Add(1)
			ended = awaited.Done
		}
		a.askedAt = now
		a.cooldownUntil = now.Add(cooldownTime)
		a.isPending = true
		if !p.workers.start(func() { defer ended(); p.ask(s, path, a) }) {
			ended()
		}
	}
	if !p.workers.start(func() { awaited.Wait(); close(r.done) }) {
		close(r.done)
	}
	p.mu.round = r
	p.mu.servers = known
	p.forgetAfter(r)
	return r
}

// endCooldowns makes all servers due in the next round.
func (p *poller[T]) endCooldowns() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, a := range p.mu.servers {
		a.cooldownUntil = time.Time{}
	}
}

// ask sends one request, and stores its result.
func (p *poller[T]) ask(s httprelay.Server, path string, a *response[T]) {
	p.slots <- struct{}{} // when the workers stop, all requests fail at once, and free their slots
	p.mu.Lock()
	isWanted := p.mu.servers[s] == a
	p.mu.Unlock()
	if !isWanted { // without this, requests to stuck servers would queue up faster than they time out
		<-p.slots
		return
	}
	if p.query != nil {
		path += p.query(s)
	}
	ctx, cancel := context.WithTimeout(p.workers.ctx, requestTimeout)
	value := new(T)
	err := p.client.GetJSON(ctx, s, path, value)
	cancel()
	<-p.slots

	p.mu.Lock()
	defer p.mu.Unlock()
	a.at = time.Now()
	if a.err == nil {
		a.failingSince = a.at
	}
	a.value = value
	a.err = err
	a.isPending = false
	if err != nil {
		a.value = nil
	}
}

// forgetAfter drops the responses if no round follows this one in time. So no caller gets a response from
// before a pause, and the responses take no memory between callers. The caller holds mu.
func (p *poller[T]) forgetAfter(r *round) {
	if p.mu.forget != nil {
		p.mu.forget.Stop()
	}
	p.mu.forget = time.AfterFunc(p.interval+requestTimeout, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.mu.round != r {
			return
		}
		for s, a := range p.mu.servers {
			p.mu.servers[s] = &response[T]{askedAt: a.askedAt} // a request under way writes to the old one
		}
	})
}

// responses returns the last response of each server of the current round, by its ID. The values must not be modified.
func (p *poller[T]) responses() map[string]response[T] {
	p.mu.Lock()
	defer p.mu.Unlock()
	out := make(map[string]response[T], len(p.mu.servers))
	for s, a := range p.mu.servers {
		out[s.ID] = *a
	}
	return out
}

// wait waits until the round is done, or has lasted for timeout, or ctx is done. It reports whether the round is done.
func (r *round) wait(ctx context.Context, timeout time.Duration) (isDone bool) {
	ctx, cancel := context.WithDeadline(ctx, r.began.Add(timeout))
	defer cancel()
	select {
	case <-r.done:
	case <-ctx.Done():
	}
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// workers are the goroutines of a Gatherer.
type workers struct {
	ctx    context.Context
	cancel context.CancelFunc

	mu      sync.Mutex // mu orders start and stop
	running sync.WaitGroup
}

// start runs work on a goroutine. It returns false after stop.
func (w *workers) start(work func()) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ctx.Err() != nil {
		return false
	}
	w.running.Go(work)
	return true
}

// stop cancels ctx, and waits for the goroutines.
func (w *workers) stop() {
	w.mu.Lock()
	w.cancel()
	w.mu.Unlock()
	w.running.Wait()
}
