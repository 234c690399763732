package executor

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
)

func newTestQueue(readers int) *ColdQueue {
	return newColdQueue(readers, maxColdWaiters, metrics.NewCounters(metrics.NewRegistry(nil), nil))
}

// Each read takes 2 s, and each request has 8 s. So four rounds begin in time, in the order of arrival.
func TestColdQueueServesInOrderUntilTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const readers = 3
		q := newTestQueue(readers)
		start := time.Now()

		var requests sync.WaitGroup
		for i := range 5 * readers {
			requests.Go(func() {
				round := i / readers
				isServed := q.Do(nil, 8*time.Second, func() { <-time.After(2 * time.Second) })
				want := []time.Duration{2, 4, 6, 8, 7}[round] * time.Second
				if took := time.Since(start); took != want || isServed != (round < 4) {
					t.Errorf("request %d: served %t after %v, want an end after %v", i, isServed, took, want)
				}
			})
			synctest.Wait()
		}
		requests.Wait()
	})
}

func TestFullColdQueueRejectsAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		q := newTestQueue(1)
		cancel := make(chan struct{})
		defer close(cancel)
		for range 1 + maxColdWaiters {
			go q.Do(cancel, time.Hour, func() { <-cancel })
		}
		synctest.Wait()
		start := time.Now()
		if q.Do(nil, time.Hour, func() {}) || time.Since(start) > 0 {
			t.Errorf("the request has ended after %v, want a rejection at once", time.Since(start))
		}
	})
}
