package budget

import (
	"cmp"
	"container/list"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/transport/httpguard"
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

// Client is the other end of a transfer. A transfer with the zero Client is never stopped.
type Client struct {
	// Clock times the transfer. If it is nil, the real time counts.
	Clock *httpguard.ClientClock
	// Stop interrupts the wait for a slow client, so that the transfer's owner releases its memory. It must not block.
	Stop func()
}

// Transfer is a large request body or response. Only the request that added it may call its methods.
type Transfer struct {
	transferred atomic.Int64 // the bytes sent or received so far

	// The budget's lock guards these fields. Other goroutines change reserved and waitTime only while the transfer
	// waits for memory, and client and startedAt never, so the transfer's own request may read those without the lock.
	// All times are those of the client's clock, and have no meaning between pauseClock and resumeClock.
	client      Client // its Stop is called with mu held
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
	stopped bool // the budget has called client.Stop
}

// isWaiting reports whether the transfer waits for memory. The caller holds the budget's lock.
func (t *Transfer) isWaiting() bool { return t.requested != notWaiting }

// isStoppable reports whether the transfer may be stopped now, and holds any memory that this would free. The caller
// holds the budget's lock.
func (t *Transfer) isStoppable() bool { return t.reserved > 0 && t.client.Stop != nil }

// Reserved returns how many bytes of the budget the transfer holds.
func (t *Transfer) Reserved() int64 { return t.reserved }

// Transferred returns the total number of bytes passed to AddProgress.
func (t *Transfer) Transferred() int64 { return t.transferred.Load() }

// ActiveSince returns the real time at which the transfer would have started if it had not had to wait for the server.
func (t *Transfer) ActiveSince() time.Time { return time.Now().Add(-t.activeTime()) }

// activeTime returns the age of the transfer by the client's clock, without its waits for memory.
func (t *Transfer) activeTime() time.Duration { return t.now().Sub(t.startedAt) - t.waitTime }

func (t *Transfer) now() time.Time { return t.client.Clock.Now() }

// AddProgress notes that n bytes were transferred.
func (t *Transfer) AddProgress(n int) { t.transferred.Add(int64(n)) }

// RestartClock starts timing a transfer at the moment when the client can begin to send or read it. From then
// on the transfer may be stopped, unless client is the zero Client.
func (b *Budget) RestartClock(t *Transfer, client Client) {
	b.mu.Lock()
	defer b.mu.Unlock()
	t.client = client
	t.startedAt = t.now()
	t.waitTime = 0
}

// pauseClock protects a transfer from being stopped, and does not count the time until resumeClock.
func (b *Budget) pauseClock(t *Transfer) {
	b.mu.Lock()
	defer b.mu.Unlock()
	t.clientTime = t.activeTime()
	t.client = Client{}
}

// resumeClock undoes pauseClock. It backdates the start, so that the earlier waits for the client still count.
func (b *Budget) resumeClock(t *Transfer, client Client) {
	b.mu.Lock()
	defer b.mu.Unlock()
	t.client = client
	t.startedAt = t.now().Add(-t.clientTime)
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
		t.client.Stop()
	})
}

// rate returns the transfer's average rate in bytes per second of its activeTime. slow reports whether the transfer
// may be stopped.
func (t *Transfer) rate(grace time.Duration) (rate float64, slow bool) {
	active := t.activeTime()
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
	grace := SlowTransferGrace
	if b.IsCongested != nil && b.IsCongested() {
		grace = congestedGrace
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	for element := b.transfers.Front(); element != nil; element = element.Next() {
		t := element.Value.(*Transfer)
		switch {
		case t.isWaiting():
			missing += t.requested
		case t.isStopped():
			missing -= t.reserved // the transfer releases its memory soon
		case t.isStoppable():
			if rate, isSlow := t.rate(grace); isSlow {
				candidates = append(candidates, slow{t, rate})
			}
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
