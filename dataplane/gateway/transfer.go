package gateway

import (
	"cmp"
	"container/list"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// When memory runs short, a transfer may be stopped if it is older than minAge, and has moved fewer than
// minRate bytes per second on average. A pause says nothing: the system takes a steady download in bursts.
const (
	minAge  = time.Second
	minRate = 64 << 10
)

// transfer is a large request body or response.
type transfer struct {
	stop        func() // ends the transfer early; called with mu held; nil: it must not be stopped yet
	startedAt   time.Time
	transferred atomic.Int64 // bytes

	// The budget's lock guards these. They change only while the transfer waits for memory.
	element     *list.Element
	reserved    int64 // bytes of the budget
	requested   int64 // more bytes that it waits for; 0: it does not wait
	requestedAt time.Time
	waitTime    time.Duration // total time of waiting for memory
	granted     chan struct{} // receives when the request is granted

	mu      sync.Mutex
	stopped bool // the budget has called stop
}

// addProgress notes that n bytes were transferred.
func (t *transfer) addProgress(n int) { t.transferred.Add(int64(n)) }

// restartClock starts the time of a response when the client can begin to read it. From then
// on the transfer may be stopped.
func (b *memoryBudget) restartClock(t *transfer, stop func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	t.stop, t.startedAt, t.waitTime = stop, time.Now(), 0
}

// isStopped reports whether the budget has stopped the transfer.
func (t *transfer) isStopped() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.stopped
}

// ifNotStopped calls f, unless the transfer is stopped. The budget does not stop it during the
// call.
func (t *transfer) ifNotStopped(f func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.stopped {
		f()
	}
}

// rate returns the transfer's average rate in bytes per second, without the time in which it
// waited for memory. slow reports whether it may be stopped.
func (t *transfer) rate(now time.Time) (rate float64, slow bool) {
	active := now.Sub(t.startedAt) - t.waitTime
	rate = float64(t.transferred.Load()) / active.Seconds()
	return rate, active > minAge && rate < minRate
}

// stopSlowTransfers stops slow transfers, the slowest first, until their memory is enough for
// the waiting ones.
func (b *memoryBudget) stopSlowTransfers() {
	type slow struct {
		*transfer
		rate float64
	}
	var list []slow
	missing, now := int64(0), time.Now()
	b.mu.Lock()
	defer b.mu.Unlock()
	for element := b.transfers.Front(); element != nil; element = element.Next() {
		t := element.Value.(*transfer)
		switch rate, isSlow := t.rate(now); {
		case t.requested > 0:
			missing += t.requested
		case t.isStopped():
			missing -= t.reserved // it releases its memory soon
		case isSlow && t.reserved > 0 && t.stop != nil:
			list = append(list, slow{t, rate})
		}
	}
	slices.SortFunc(list, func(a, b slow) int { return cmp.Compare(a.rate, b.rate) })
	for _, t := range list {
		if missing <= 0 {
			return
		}
		t.ifNotStopped(func() { t.stopped = true; t.stop() })
		missing -= t.reserved
	}
}
