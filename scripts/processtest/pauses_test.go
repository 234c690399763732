package processtest

import (
	"slices"
	"sync"
	"time"
)

// shortestPause is longer than a process waits for a CPU while other tests run.
const shortestPause = 300 * time.Millisecond

// pauses has the times at which this process did not run. A promised time holds only while the machine runs, and a
// virtual machine can stop for half a second. PAUSES=1 causes such pauses.
var pauses pauseLog

type pauseLog struct {
	mu      sync.Mutex
	lastRan time.Time
	all     []pause
}

type pause struct{ from, to time.Time }

// watch records pauses until the process exits.
func (l *pauseLog) watch() {
	for range time.Tick(20 * time.Millisecond) {
		l.update()
	}
}

// update notes that the process runs, and returns all pauses so far.
func (l *pauseLog) update() []pause {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	if !l.lastRan.IsZero() && now.Sub(l.lastRan) >= shortestPause {
		l.all = append(l.all, pause{l.lastRan, now})
	}
	l.lastRan = now
	return l.all
}

// runningBetween returns the longest time without a pause between two moments. It is not enough to subtract the
// pauses: each can cost the coordinators their leader, and restarts the timeouts that detect a failed node.
func runningBetween(from, to time.Time) time.Duration {
	var longest time.Duration
	for _, p := range pauses.update() {
		if p.to.After(from) && p.from.Before(to) {
			longest = max(longest, p.from.Sub(from))
			from = p.to
		}
	}
	return max(longest, to.Sub(from))
}

// runningSince is runningBetween until now. A test compares this time with a promised one.
func runningSince(from time.Time) time.Duration { return runningBetween(from, time.Now()) }

// hasPausedSince reports whether a pause has ended after a moment.
func hasPausedSince(from time.Time) bool {
	return slices.ContainsFunc(pauses.update(), func(p pause) bool { return p.to.After(from) })
}
