// Package budget bounds the memory that clients make a server hold. A request reserves memory before it allocates any,
// waits briefly if none is free, and is rejected otherwise. While requests wait, a budget stops the transfers of slow
// clients. Data nodes and coordinators use the package, which allocates nothing on behalf of its callers.
//
// This package is not a supported API: it may change in any release.
package budget

import (
	"container/list"
	"context"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

const (
	// SmallBodySize is the largest body, in bytes, whose memory is reserved and allocated at
	// once. For a larger body, memory is reserved as the bytes arrive, so that a stalled upload
	// does not hold all the memory that its header declares.
	SmallBodySize = 16 << 10
	// MemoryTimeout is how long a request waits for memory. The Go client tries another
	// node after the same time.
	MemoryTimeout = 2 * time.Second
	// StopSlowInterval is how often a waiting request looks for slow transfers to stop.
	StopSlowInterval = 250 * time.Millisecond
)

// Budget limits the memory of request bodies, or of responses. A transfer, which is one body or response in progress,
// waits if it finds no free memory. Waiting transfers get memory in the order in which they started, except that
// callers within their equal share go first.
//
// A body grows while its bytes arrive, so bodies that wait for each other could use up the budget
// together. The oldest transfer may therefore grow beyond the budget by oldestExtra bytes, which is
// enough for the largest body. That transfer can always complete, and then the next one is the oldest.
//
// Memory beyond the first SmallBodySize bytes of a body counts as large. largeLimit keeps a
// part of the budget for small bodies.
type Budget struct {
	// IsCongested, if set, reports whether the process is short of CPU time. Clients then look slower than they are, so
	// their transfers are stopped later. Set it before the first use.
	IsCongested func() bool
	// CallerOf, if set, names the caller for the context of a Reserve. Without it, all transfers belong to one caller.
	// Set it before the first use.
	CallerOf func(context.Context) string
	// KeepsSpare keeps a caller from taking the last free units. Set it if units may be held for a long time, because
	// a good place in the queue is then of little use to the other callers.
	KeepsSpare bool

	size        int64 // all amounts are in bytes after NewMemory, and in any unit after New
	largeLimit  int64
	oldestExtra int64
	usedGauge   prometheus.Gauge
	rejected    prometheus.Counter

	mu        sync.Mutex
	used      int64
	usedLarge int64               // a part of used
	transfers list.List           // *Transfer values, the oldest first
	waiting   int                 // the number of transfers waiting for memory
	accounts  map[string]*account // the callers whose transfers have had to wait, or were present when others did
}

// New returns a budget of size units, such as operations. It does not support large transfers.
func New(size int64, used prometheus.Gauge, rejected prometheus.Counter) *Budget {
	return &Budget{size: size, usedGauge: used, rejected: rejected}
}

// NewMemory returns a budget of size bytes. It keeps forSmall of them for the first SmallBodySize bytes of transfers.
// The oldest transfer may exceed the budget by oldestExtra bytes.
func NewMemory(size, forSmall, oldestExtra int64, used prometheus.Gauge, rejected prometheus.Counter) *Budget {
	b := New(size, used, rejected)
	b.largeLimit = size - forSmall
	b.oldestExtra = oldestExtra
	return b
}

// InUse returns how much is reserved.
func (b *Budget) InUse() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used
}

// WaitingTransfers returns how many transfers wait for memory.
func (b *Budget) WaitingTransfers() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.waiting
}

// largeBytes returns how many of a body's n bytes count as large.
func largeBytes(n int64) int64 { return max(0, n-SmallBodySize) }

// fits reports whether n more bytes are free. large is how many of them count as large, and mayExceed allows the use
// of oldestExtra. The caller holds mu.
func (b *Budget) fits(n, large int64, mayExceed bool) bool {
	// Small bytes fit if there is room in the budget as a whole, or in the part that is kept for them.
	small := n - large
	fitsWhole := b.used+small <= b.size
	fitsSmallPart := b.used-b.usedLarge+small <= b.size-b.largeLimit
	if small > 0 && !fitsWhole && !fitsSmallPart {
		return false
	}

	// Large bytes must fit into both largeLimit and the whole budget, unless oldestExtra applies.
	if mayExceed && b.oldestExtra > 0 {
		return b.usedLarge+large <= b.largeLimit+b.oldestExtra
	}
	return large == 0 || (b.usedLarge+large <= b.largeLimit && b.used+n <= b.size)
}

// TryReserve reserves n bytes for a small body without waiting, and reports whether it succeeded.
func (b *Budget) TryReserve(n int64) bool {
	b.mu.Lock()
	const large = 0
	ok := b.fits(n, large, false /* mayExceed */)
	if ok {
		b.used += n
	}
	b.mu.Unlock()

	if ok {
		b.usedGauge.Add(float64(n))
	}
	return ok
}

// tryGrow raises a reservation from one size to another if the memory is free. It takes no large memory while other
// transfers wait. t is nil if the reservation has no transfer yet.
func (b *Budget) tryGrow(t *Transfer, from, to int64) bool {
	large := largeBytes(to) - largeBytes(from)
	b.mu.Lock()
	defer b.mu.Unlock()
	wouldOvertake := large > 0 && b.waiting > 0
	if wouldOvertake || !b.fits(to-from, large, false /* mayExceed */) {
		return false
	}

	b.used += to - from
	b.usedLarge += large
	if t != nil {
		t.reserved = to
	}
	b.usedGauge.Add(float64(to - from))
	return true
}

// Release releases all n bytes of a body or a response.
func (b *Budget) Release(n int64) {
	if n == 0 {
		return
	}

	b.mu.Lock()
	b.used -= n
	b.usedLarge -= largeBytes(n)
	b.grantWaiting()
	b.mu.Unlock()
	b.usedGauge.Sub(float64(n))
}

// Shrink releases what a transfer has reserved beyond size bytes. size must not exceed t.Reserved(), or the
// reservation would grow without regard to the limits.
func (b *Budget) Shrink(t *Transfer, size int64) {
	b.mu.Lock()
	freed := t.reserved - size
	b.used -= freed
	b.usedLarge -= largeBytes(t.reserved) - largeBytes(size)
	t.reserved = size
	b.grantWaiting()
	b.mu.Unlock()
	b.usedGauge.Sub(float64(freed))
}

// Add registers a transfer, which is not stopped before RestartClock.
func (b *Budget) Add() *Transfer { return b.addHolding(0, Client{}) }

// addHolding is like Add, for a transfer that already holds some bytes from TryReserve.
func (b *Budget) addHolding(reserved int64, client Client) *Transfer {
	t := &Transfer{reserved: reserved, client: client, startedAt: client.Clock.Now()}
	b.mu.Lock()
	defer b.mu.Unlock()
	t.element = b.transfers.PushBack(t)
	return t
}

// Remove unregisters a transfer and reports whether the budget has stopped that transfer. The memory of
// the transfer stays reserved until Release.
func (b *Budget) Remove(t *Transfer) (stopped bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.transfers.Remove(t.element)
	b.leaveAccount(t)
	b.grantWaiting() // another transfer may be the oldest now
	return t.isStopped()
}

// Reserve reserves n more bytes for a transfer, and reports whether it succeeded. It waits for up to
// MemoryTimeout, stopping slow transfers in the meantime.
func (b *Budget) Reserve(ctx context.Context, t *Transfer, n int64) bool {
	if !b.tryGrant(t, b.caller(ctx), n) && !b.awaitGrant(ctx, t) {
		b.rejected.Inc()
		return false
	}
	b.usedGauge.Add(float64(n))
	return true
}

// caller returns the name of the caller that a context belongs to.
func (b *Budget) caller(ctx context.Context) string {
	if b.CallerOf == nil {
		return unknownCaller
	}
	return b.CallerOf(ctx)
}

// tryGrant requests n bytes and reports whether the bytes were granted at once. Otherwise the
// transfer waits for the grant.
func (b *Budget) tryGrant(t *Transfer, caller string, n int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()

	if t.granted == nil { // allocated lazily, because many transfers never request memory
		t.granted = make(chan struct{}, 1)
	}
	if t.caller != caller {
		b.leaveAccount(t)
		t.caller = caller
	}
	t.requested = n
	t.requestedAt = t.now()
	b.waiting++
	b.grantWaiting()

	if t.isWaiting() {
		return false
	}
	<-t.granted // consume the signal, which would otherwise satisfy the next request
	return true
}

// awaitGrant waits for the memory that tryGrant has requested, and reports whether it was granted in time.
func (b *Budget) awaitGrant(ctx context.Context, t *Transfer) bool {
	ctx, cancel := context.WithTimeout(ctx, MemoryTimeout)
	defer cancel()
	ticker := time.NewTicker(StopSlowInterval)
	defer ticker.Stop()

	for {
		b.stopSlowTransfers()
		select {
		case <-t.granted:
			return true
		case <-ticker.C:
		case <-ctx.Done():
			return b.cancelRequest(t)
		}
	}
}

// cancelRequest withdraws a transfer's request, and reports whether the memory has just been
// granted.
func (b *Budget) cancelRequest(t *Transfer) (granted bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !t.isWaiting() {
		<-t.granted // consume the signal, as in tryGrant
		return true
	}

	b.endWait(t)
	b.grantWaiting() // smaller requests behind this one may fit
	return false
}

// endWait ends a transfer's wait for memory. Granted or not, the wait is not the client's fault. The caller holds mu.
func (b *Budget) endWait(t *Transfer) {
	b.waiting--
	t.requested = notWaiting
	t.waitTime += t.now().Sub(t.requestedAt)
}

// grantWaiting grants memory to waiting transfers, the oldest first. The caller holds mu.
//
// The first pass serves only callers within their equal share, so that one busy caller cannot starve the others. The
// second pass offers the rest to everyone. A lone waiter needs no first pass, unless KeepsSpare needs the accounts.
func (b *Budget) grantWaiting() {
	round := grantRound{budget: b}
	if b.waiting > 1 || b.KeepsSpare {
		b.sumDemands()
		round.offerTo(b.isWithinShare)
	}
	round.offerTo(anyTransfer)
}

func anyTransfer(*Transfer) bool { return true }

// grantRound is the state that the passes of one grantWaiting share.
type grantRound struct {
	budget             *Budget
	earlierAwaitsLarge bool // a transfer that had its turn still waits for large memory
}

// offerTo grants memory to the waiting transfers that isEligible accepts, the oldest first. Small bodies do not wait
// behind large ones. Nor does the oldest transfer, on which all others may depend.
func (r *grantRound) offerTo(isEligible func(*Transfer) bool) {
	b := r.budget
	for element := b.transfers.Front(); element != nil && b.waiting > 0; element = element.Next() {
		t := element.Value.(*Transfer)
		if !t.isWaiting() || !isEligible(t) {
			continue
		}

		large := largeBytes(t.reserved+t.requested) - largeBytes(t.reserved)
		// oldestExtra only breaks deadlocks between growing bodies, so a transfer that holds nothing does not get it.
		mayExceed := element == b.transfers.Front() && t.reserved > 0
		wouldOvertake := large > 0 && r.earlierAwaitsLarge && !mayExceed
		if wouldOvertake || !b.fits(t.requested, large, mayExceed) || b.wouldTakeSpare(t) {
			r.earlierAwaitsLarge = r.earlierAwaitsLarge || large > 0
			continue
		}

		b.used += t.requested
		b.usedLarge += large
		if t.account != nil {
			t.account.held += t.requested
		}
		t.reserved += t.requested
		b.endWait(t)
		t.granted <- struct{}{} // this never blocks, because every request consumes its signal
	}
}
