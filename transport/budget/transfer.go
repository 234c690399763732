package budget

import (
	"cmp"
	"container/list"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// SlowTransferGrace and minRate define a slow transfer.
// When memory runs short, a transfer may be stopped if it is older than SlowTransferGrace, and has moved
// fewer than minRate bytes per second on average.
// A pause alone does not make a transfer slow, because the kernel accepts even a steady download in bursts.
const (
	SlowTransferGrace = time.Second
	congestedGrace    = 5 * time.Second // replaces SlowTransferGrace while Budget.IsCongested reports true
	minRate           = 64 << 10
)

// notWaiting is the value of Transfer.requested while the transfer is not waiting for memory.
const notWaiting = 0

// Transfer is a large request body or response. Only the request that added it may call its methods.
type Transfer struct {
	transferred atomic.Int64 // the bytes sent or received so far

	// The budget's lock guards these fields. Other goroutines change reserved and waitTime only while the transfer
	// waits for memory, and startedAt never, so the transfer's own request may read those three without the lock.
	stop        func() // ends the transfer early, with mu held; nil while the transfer must not be stopped
	startedAt   time.Time
	element     *list.Element
	caller      string
	account     *account // nil until transfers compete
	reserved    int64    // the bytes of the budget that the transfer holds
	requested   int64    // how many more bytes the transfer waits for, or notWaiting
	requestedAt time.Time
	waitTime    time.Duration // the total time spent waiting for memory
	clientTime  time.Duration // the time spent waiting for the client, as of the last pauseClock
	granted     chan struct{} // receives when the request is granted

	mu      sync.Mutex
	stopped bool // the budget has called stop
}

// isWaiting reports whether the transfer waits for memory. The caller holds the budget's lock.
func (t *Transfer) isWaiting() bool { return t.requested != notWaiting }

// isStoppable reports whether the transfer may be stopped now, and holds any memory that this would free. The caller
// holds the budget's lock.
func (t *Transfer) isStoppable() bool { return t.reserved > 0 && t.stop != nil }

// Reserved returns how many bytes of the budget the transfer holds.
func (t *Transfer) Reserved() int64 { return t.reserved }

// Transferred returns the total number of bytes passed to AddProgress.
func (t *Transfer) Transferred() int64 { return t.transferred.Load() }

// ActiveSince returns the start of the transfer, plus the time that it has waited for memory.
func (t *Transfer) ActiveSince() time.Time { return t.startedAt.Add(t.waitTime) }

// AddProgress notes that n bytes were transferred.
func (t *Transfer) AddProgress(n int) { t.transferred.Add(int64(n)) }

// RestartClock starts timing a response at the moment when the client can begin to read it. From then
// on the transfer may be stopped.
func (b *Budget) RestartClock(t *Transfer, stop func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	t.stop = stop
	t.startedAt = time.Now()
	t.waitTime = 0
}

// pauseClock protects a transfer from being stopped, and does not count the time until resumeClock.
func (b *Budget) pauseClock(t *Transfer) {
	b.mu.Lock()
	defer b.mu.Unlock()
	t.stop = nil
	t.clientTime = time.Since(t.ActiveSince())
}

// resumeClock undoes pauseClock. It backdates the start, so that the earlier waits for the client still count.
func (b *Budget) resumeClock(t *Transfer, stop func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	t.stop = stop
	t.startedAt = time.Now().Add(-t.clientTime)
	t.waitTime = 0
}

// isStopped reports whether the budget has stopped the transfer.
func (t *Transfer) isStopped() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.stopped
}

// IfNotStopped calls f, unless the transfer is stopped. The budget does not stop the transfer during the
// call.
func (t *Transfer) IfNotStopped(f func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.stopped {
		f()
	}
}

// stopOnce stops the transfer, unless it is stopped already. The caller holds the budget's lock.
func (t *Transfer) stopOnce() {
	t.IfNotStopped(func() {
		t.stopped = true
		t.stop()
	})
}

// rate returns the transfer's average rate in bytes per second, without the time of its
// waits for memory. slow reports whether the transfer may be stopped.
func (t *Transfer) rate(now time.Time, grace time.Duration) (rate float64, slow bool) {
	active := now.Sub(t.startedAt) - t.waitTime
	rate = float64(t.transferred.Load()) / active.Seconds()
	return rate, active > grace && rate < minRate
}

// stopSlowTransfers stops slow transfers, the slowest first, until their memory is enough for
// the waiting ones.
func (b *Budget) stopSlowTransfers() {
	type slow struct {
		*Transfer
		rate float64
	}
	var candidates []slow
	missing := int64(0) // the bytes that must be freed for the waiting transfers
	now := time.Now()
	grace := SlowTransferGrace
	if b.IsCongested != nil && b.IsCongested() {
		grace = congestedGrace
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	for element := b.transfers.Front(); element != nil; element = element.Next() {
		t := element.Value.(*Transfer)
		switch rate, isSlow := t.rate(now, grace); {
		case t.isWaiting():
			missing += t.requested
		case t.isStopped():
			missing -= t.reserved // the transfer releases its memory soon
		case isSlow && t.isStoppable():
			candidates = append(candidates, slow{t, rate})
		}
	}

	slices.SortFunc(candidates, func(a, b slow) int { return cmp.Compare(a.rate, b.rate) })
	for _, t := range candidates {
		if missing <= 0 {
			return
		}
		t.stopOnce()
		missing -= t.reserved
	}
}

// StopOldestForTest calls before, and then stops the oldest transfer. The transfer cannot be removed in between.
// The tests of a protocol use this to stop a transfer just after its last byte.
func (b *Budget) StopOldestForTest(before func(*Transfer)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	t := b.transfers.Front().Value.(*Transfer)
	before(t)
	t.stopOnce()
}
