package health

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
	// cooldownTime is how long a server is skipped after it has responded, which amounts to two status rounds. With
	// six servers, that saves 10 of the 18 requests that three gatherers would send per second.
	cooldownTime = 2500 * time.Millisecond
)

// poller sends the same request to the servers in rounds, and keeps their last responses. A round begins only when a
// caller polls. It is safe for concurrent use.
type poller[T any] struct {
	workers   *workers
	client    *httprelay.Client // if this is nil, no server is asked
	interval  time.Duration     // the minimum time between two rounds
	retention time.Duration     // how long responses are kept for a following round
	slots     chan struct{}     // a semaphore that enforces maxRequests
	limiter   *rate.Limiter
	query     func(httprelay.Server) string // if set, returns a server-specific suffix for the path

	mu struct {
		sync.Mutex
		round   *round
		servers map[httprelay.Server]*serverEntry[T]
		forget  *time.Timer // drops the responses when they are too old
	}
}

// round is one request to each server that is due.
type round struct {
	began time.Time
	done  chan struct{} // closed when all requests have ended, except those to servers that timed out last time
}

// response is the result of the last request to a server. Once the first request has ended, either value or err
// is set.
type response[T any] struct {
	value        *T
	err          error
	at           time.Time // when the request ended
	failingSince time.Time // when the current series of failures began; meaningful only if err is set
}

// serverEntry is what a poller remembers about one server. The poller's mu guards it.
type serverEntry[T any] struct {
	last          response[T]
	askedAt       time.Time // when the last request was started
	cooldownUntil time.Time // until then, rounds skip the server if it has responded
	isPending     bool      // a request is in progress
}

func newPoller[T any](w *workers, client *httprelay.Client, interval time.Duration) *poller[T] {
	return &poller[T]{
		workers:   w,
		client:    client,
		interval:  interval,
		retention: interval + requestTimeout,
		slots:     make(chan struct{}, maxRequests),
		limiter:   rate.NewLimiter(requestRate, requestBurst),
	}
}

// poll returns the current round without blocking. If the last round is at least one interval old, it starts a new one
// and calls question to learn what to ask whom. The server with the ID alwaysPolled is exempt from the cooldown.
func (p *poller[T]) poll(
	now time.Time, alwaysPolled string, question func() (servers []httprelay.Server, path string),
) *round {
	p.mu.Lock()
	defer p.mu.Unlock()
	if r := p.mu.round; r != nil && now.Sub(r.began) < p.interval {
		return r
	}

	servers, path := question()
	known := make(map[httprelay.Server]*serverEntry[T], len(servers))
	for _, s := range servers {
		known[s] = p.mu.servers[s] // a server of the last round keeps its response
		if known[s] == nil {
			known[s] = &serverEntry[T]{}
		}
	}

	// The rate limit may not allow asking everyone, so start with the servers that have waited longest.
	slices.SortStableFunc(servers, func(a, b httprelay.Server) int {
		return known[a].askedAt.Compare(known[b].askedAt)
	})

	var awaited sync.WaitGroup
	for _, s := range servers {
		entry := known[s]
		inCooldown := entry.last.value != nil && s.ID != alwaysPolled && now.Before(entry.cooldownUntil)
		if inCooldown || entry.isPending || p.client == nil {
			continue
		}
		if p.limiter.AllowN(now, 1) {
			entry.askedAt = now
			entry.cooldownUntil = now.Add(cooldownTime)
			p.startRequest(s, path, entry, &awaited)
		}
	}

	r := &round{began: now, done: make(chan struct{})}
	started := p.workers.start(func() {
		awaited.Wait()
		close(r.done)
	})
	if !started { // the Gatherer is closed, and callers must not wait for the round
		close(r.done)
	}

	p.mu.round = r
	p.mu.servers = known
	p.forgetAfter(r)
	return r
}

// startRequest asks a server in the background. The round awaits the result unless the server's last request timed
// out. The caller holds mu.
func (p *poller[T]) startRequest(s httprelay.Server, path string, entry *serverEntry[T], awaited *sync.WaitGroup) {
	ended := func() {}
	if !errors.Is(entry.last.err, context.DeadlineExceeded) {
		awaited.Add(1)
		ended = awaited.Done
	}

	entry.isPending = true
	started := p.workers.start(func() {
		defer ended()
		p.ask(s, path, entry)
	})
	if !started {
		ended()
	}
}

// endCooldowns makes all servers due in the next round.
func (p *poller[T]) endCooldowns() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, entry := range p.mu.servers {
		entry.cooldownUntil = time.Time{}
	}
}

// ask sends one request, and stores its result in entry.
func (p *poller[T]) ask(s httprelay.Server, path string, entry *serverEntry[T]) {
	p.slots <- struct{}{} // when the workers stop, all requests fail at once, and free their slots
	p.mu.Lock()
	isWanted := p.mu.servers[s] == entry // the entry may have been dropped during the wait for a slot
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
	entry.isPending = false
	entry.last.update(value, err)
}

// update replaces the response by the outcome of a request that has just ended.
func (r *response[T]) update(value *T, err error) {
	r.at = time.Now()
	wasFailing := r.err != nil
	if !wasFailing {
		r.failingSince = r.at
	}
	r.value = value
	r.err = err
	if err != nil {
		r.value = nil
	}
}

// forgetAfter drops the responses unless another round follows in time. This keeps callers from seeing responses
// from before an idle period, and frees their memory in between. The caller holds mu.
func (p *poller[T]) forgetAfter(r *round) {
	if p.mu.forget != nil {
		p.mu.forget.Stop()
	}

	p.mu.forget = time.AfterFunc(p.retention, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.mu.round != r {
			return
		}
		for s, old := range p.mu.servers {
			p.mu.servers[s] = &serverEntry[T]{askedAt: old.askedAt} // a request in progress still writes to old
		}
	})
}

// responses returns the last response of each server of the current round, by its ID. The values must not be modified.
func (p *poller[T]) responses() map[string]response[T] {
	p.mu.Lock()
	defer p.mu.Unlock()
	out := make(map[string]response[T], len(p.mu.servers))
	for s, entry := range p.mu.servers {
		out[s.ID] = entry.last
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

	// Check again, because select chooses at random if both channels are ready.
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

	mu      sync.Mutex // orders start and stop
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

func (w *workers) stop() {
	w.mu.Lock()
	w.cancel()
	w.mu.Unlock()
	w.running.Wait()
}
