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

// notWaiting is transfer.requested while the transfer waits for no memory.
const notWaiting = 0

// transfer is a large request body or response.
type transfer struct {
	stop        func() // ends the transfer early, with mu held; is nil while the transfer must not be stopped
	startedAt   time.Time
	transferred atomic.Int64 // counts bytes

	// The budget's lock guards these fields, which change only while the transfer waits for memory.
	element     *list.Element
	reserved    int64 // the transfer holds these bytes of the budget
	requested   int64 // is how many more bytes the transfer waits for, or notWaiting
	requestedAt time.Time
	waitTime    time.Duration // the transfer has waited this long for memory
	granted     chan struct{} // receives when the request is granted

	mu      sync.Mutex
	stopped bool // the budget has called stop
}

// addProgress notes that n bytes were transferred.
func (t *transfer) addProgress(n int) { t.transferred.Add(int64(n)) }

// restartClock starts the time of a response when the client can begin to read. From then
// on the transfer may be stopped.
func (b *memoryBudget) restartClock(t *transfer, stop func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	t.stop = stop
	t.startedAt = time.Now()
	t.waitTime = 0
}

// isStopped reports whether the budget has stopped the transfer.
func (t *transfer) isStopped() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.stopped
}

// ifNotStopped calls f, unless the transfer is stopped. The budget does not stop the transfer during the
// call.
func (t *transfer) ifNotStopped(f func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.stopped {
		f()
	}
}

// rate returns the transfer's average rate in bytes per second, without the time of its
// waits for memory. slow reports whether the transfer may be stopped.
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
	missing := int64(0)
	now := time.Now()
	b.mu.Lock()
	defer b.mu.Unlock()
	for element := b.transfers.Front(); element != nil; element = element.Next() {
		t := element.Value.(*transfer)
		switch rate, isSlow := t.rate(now); {
		case t.requested != notWaiting:
			missing += t.requested
		case t.isStopped():
			missing -= t.reserved // the transfer releases its memory soon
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

// smallValueSize is the largest value, in bytes, that needs no reserved memory. Such a value fits into the
// socket's send buffer, so a slow client does not hold the value in the gateway's memory.
const smallValueSize = 64 << 10

// unreservedSize returns the largest value that the response may have without reserved memory. Over HTTP/2, a
// response waits in memory until the client asks for it, so the size is that of net/http's own buffer.
func (e *exchange) unreservedSize() int {
	if e.w.isHTTP2 {
		return 4 << 10
	}
	return smallValueSize
}

// reserveResponse reserves memory for a large response before a replica reads the values. The reservation never
// shrinks.
func (e *exchange) reserveResponse(size int) bool {
	e.w.expectLongWait()
	budget := &e.gateway.responseMemory
	if e.memory == nil {
		e.memory = budget.add(nil)
	}
	more := min(int64(size), e.gateway.limits.ResponseMemory) - e.memory.reserved
	return more <= 0 || budget.reserve(e.r.Context(), e.memory, more)
}

// releaseResponse releases the memory of reserveResponse, if there is any.
func (e *exchange) releaseResponse() {
	if e.memory != nil {
		e.gateway.responseMemory.remove(e.memory)
		e.gateway.responseMemory.release(e.memory.reserved)
		e.memory = nil
	}
}

// sendReserved writes bytes for which reserveResponse has reserved memory. If the client is slow while other
// transfers wait for memory, the budget stops the response.
func (e *exchange) sendReserved(data []byte) (err error) {
	e.gateway.responseMemory.restartClock(e.memory, e.w.stop)
	for n := 0; err == nil && len(data) > 0; data = data[n:] {
		n, err = e.w.Write(data[:min(len(data), writeChunkSize)])
		e.memory.addProgress(n)
	}
	return err
}
