package budget

import (
	"context"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// unregistered takes the place of the metrics of a Budget that exports none.
var unregistered = prometheus.NewGauge(prometheus.GaugeOpts{Name: "unregistered"})

// Slots is a semaphore that callers share by the rules of a Budget with KeepsSpare. It never stops the holder of a
// slot, and is safe for concurrent use.
type Slots struct{ budget *Budget }

// NewSlots returns count free slots. callerOf may be nil; see Budget.CallerOf.
func NewSlots(count int64, callerOf func(context.Context) string) *Slots {
	b := New(count, unregistered, unregistered)
	b.CallerOf = callerOf
	b.KeepsSpare = true
	return &Slots{b}
}

// Acquire waits for a slot until the timeout expires or ctx is done. release may be called more than once.
func (s *Slots) Acquire(ctx context.Context, timeout time.Duration) (release func(), ok bool) {
	b := s.budget
	t := b.Add()
	if !b.tryGrant(t, b.caller(ctx), 1) && !s.awaitGrant(ctx, t, timeout) {
		b.Remove(t)
		return nil, false
	}

	return sync.OnceFunc(func() {
		b.Remove(t)
		b.Release(1)
	}), true
}

func (s *Slots) awaitGrant(ctx context.Context, t *Transfer, timeout time.Duration) (granted bool) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	select {
	case <-t.granted:
		return true
	case <-ctx.Done():
		return s.budget.cancelRequest(t)
	}
}
