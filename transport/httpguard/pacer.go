package httpguard

import (
	"runtime"
	"sync/atomic"
	"time"
)

const (
	// maxSchedulingDelay is how long a goroutine may wait for a CPU before the process counts as congested.
	maxSchedulingDelay = 20 * time.Millisecond
	// probeInterval is the shortest time between two measurements of that wait.
	probeInterval = 10 * time.Millisecond
	// turnsPerCPU is how many client connections may be in the run queue of a congested process.
	turnsPerCPU = 2
	// maxNewConns is how many new connections may wait for a turn at a time.
	maxNewConns = 32
	// maxNewConnWait is how long a further one waits to become one of them.
	maxNewConnWait = 10 * time.Second
	// congestionHoldTime is how long a process counts as congested after the last late probe or turn.
	congestionHoldTime = time.Second
)

// pacer keeps clients from filling Go's run queue. The scheduler has no priorities, and lets each goroutine run for
// 10 ms, so a hundred busy connections would delay heartbeats and replication until the node is failed over.
//
// A probe goroutine measures the wait in the run queue. While that is long, connections take turns after each read and
// write: a few go to the end of the run queue, and the others sleep in FIFO order. No CPU is left idle.
type pacer struct {
	turns    chan struct{} // holds a token for each connection that waits in the run queue
	newConns chan struct{} // holds a token for each connection that waits for its first turn
	created  time.Time

	// The times are durations since created.
	probedAt       atomic.Int64
	isProbing      atomic.Bool
	congestedUntil atomic.Int64
}

func newPacer() *pacer {
	return &pacer{
		created:  time.Now(),
		turns:    make(chan struct{}, turnsPerCPU*runtime.GOMAXPROCS(0)),
		newConns: make(chan struct{}, maxNewConns),
	}
}

func (p *pacer) now() time.Duration { return time.Since(p.created) }

// pace returns when the caller's connection may continue. The connection's clock slows down in the meantime.
func (p *pacer) pace(now time.Duration, clock *ClientClock) {
	// A punctual probe proves nothing while all turns are taken, because pacing itself keeps the run queue short.
	isProbeLate := p.pollProbe(now)
	if !isProbeLate && len(p.turns) < cap(p.turns) {
		return
	}

	clock.BeginCPUWait()
	defer clock.EndCPUWait()
	p.congestedUntil.Store(int64(now + congestionHoldTime))
	p.turns <- struct{}{}
	runtime.Gosched()
	<-p.turns
}

// paceNew is like pace, for the first turn of a connection. Only a few new connections queue among the others, so that
// begun work is finished first. When thousands connect at once, each step of a TLS handshake would otherwise wait for
// that step of all the others, and every handshake would time out after most of its work was done.
//
// paceNew returns false if the connection is evicted or has waited for maxNewConnWait, before it has cost anything.
func (p *pacer) paceNew(clock *ClientClock, evicted <-chan struct{}) bool {
	timeout := time.NewTimer(maxNewConnWait)
	defer timeout.Stop()
	select {
	case p.newConns <- struct{}{}:
	case <-evicted:
		return false
	case <-timeout.C:
		return false
	}

	defer func() { <-p.newConns }()
	p.pace(p.now(), clock)
	return true
}

// pollProbe reports whether the current probe has waited too long. It starts the next probe if one is due.
func (p *pacer) pollProbe(now time.Duration) (isLate bool) {
	isProbing := p.isProbing.Load()
	probedAt := p.probedAt.Load()
	age := now - time.Duration(probedAt)
	if isProbing {
		return age > maxSchedulingDelay
	}

	// Of several concurrent callers, only the one that updates probedAt starts a probe.
	if age > probeInterval && p.probedAt.CompareAndSwap(probedAt, int64(now)) {
		p.isProbing.Store(true)
		go func() {
			runtime.Gosched() // a new goroutine skips the queue
			if endedAt := p.now(); endedAt-now > maxSchedulingDelay {
				p.congestedUntil.Store(int64(endedAt + congestionHoldTime))
			}
			p.isProbing.Store(false)
		}()
	}
	return false
}

// IsCongested reports whether goroutines have had to wait for the CPUs within the last second. Each call also keeps the
// measurement going, because a process can be busy while its clients send nothing.
func (s *ConnLimiter) IsCongested() bool {
	now := s.pacer.now()
	s.pacer.pollProbe(now)
	return int64(now) < s.pacer.congestedUntil.Load()
}
