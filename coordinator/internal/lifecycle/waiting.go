package lifecycle

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
)

// Sleep waits for d, or until the coordinator stops.
func (s *Scope) Sleep(d time.Duration) {
	select {
	case <-s.ctx.Done():
	case <-time.After(d):
	}
}

// Ticks returns a sequence that has an element after each interval, until the coordinator stops.
func (s *Scope) Ticks(interval time.Duration) func(yield func() bool) {
	return func(yield func() bool) {
		ticks := time.NewTicker(interval)
		defer ticks.Stop()
		for {
			select {
			case <-s.ctx.Done():
				return
			case <-ticks.C:
			}
			if !yield() {
				return
			}
		}
	}
}

// TimeLeft returns the time until the deadline of ctx, at most limit. The result is above zero,
// because Raft takes zero for no limit.
func TimeLeft(ctx context.Context, limit time.Duration) time.Duration {
	if deadline, bounded := ctx.Deadline(); bounded {
		limit = min(limit, time.Until(deadline))
	}
	return max(limit, time.Millisecond)
}

// ShareOf returns how long one step of several may take: limit, or half of the time that ctx has left.
func ShareOf(ctx context.Context, limit time.Duration) time.Duration {
	if deadline, bounded := ctx.Deadline(); bounded {
		limit = min(limit, time.Until(deadline)/2)
	}
	return max(limit, time.Millisecond)
}

// pendingSteps names the steps under way that use the disk. If one of them hangs, the errors of Start
// and Close say so.
type pendingSteps struct {
	mu struct {
		sync.Mutex
		steps map[*pendingStep]struct{}
	}
}

type pendingStep struct {
	name  string
	since time.Time
}

// Step runs a step that uses the disk or waits for others. PendingSteps names the step meanwhile.
func (s *Scope) Step(name string, do func() error) error {
	w := &s.steps
	step := &pendingStep{name, time.Now()}
	w.mu.Lock()
	if w.mu.steps == nil {
		w.mu.steps = make(map[*pendingStep]struct{})
	}
	w.mu.steps[step] = struct{}{}
	w.mu.Unlock()
	defer func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.mu.steps, step)
	}()
	return do()
}

// PendingSteps returns the steps under way with their durations, or "".
func (s *Scope) PendingSteps() string {
	w, now := &s.steps, time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	var steps []string
	for step := range w.mu.steps {
		steps = append(steps, fmt.Sprintf("%s (%v)", step.name, now.Sub(step.since).Round(time.Millisecond)))
	}
	slices.Sort(steps)
	return strings.Join(steps, ", ")
}
