package gateway

import (
	"context"
	"time"
)

// Reservation is memory of one of the gateway's budgets, for a client of another protocol. One goroutine at a
// time may use it. Release, AddProgress and Bytes may be called on nil.
type Reservation struct {
	budget   *memoryBudget
	bytes    int64
	stop     func()
	transfer *transfer // is nil while the reservation is small, and has not waited
}

// RequestMemory returns an empty reservation for what a client sends.
func (g *Gateway) RequestMemory() *Reservation { return &Reservation{budget: &g.requestMemory} }

// ResponseMemory returns an empty reservation for what a client receives.
func (g *Gateway) ResponseMemory() *Reservation { return &Reservation{budget: &g.responseMemory} }

// Bytes returns how much is reserved.
func (r *Reservation) Bytes() int {
	if r == nil {
		return 0
	}
	return int(r.bytes)
}

// Grow makes sure that so many bytes are reserved, at most the whole budget. It waits up to the timeout.
func (r *Reservation) Grow(ctx context.Context, bytes int, timeout time.Duration) bool {
	more := min(int64(bytes), r.budget.size) - r.bytes
	if more <= 0 {
		return true
	}
	if r.transfer == nil && (r.bytes+more > smallBodySize || !r.budget.tryReserve(more)) {
		r.transfer = r.budget.addHolding(r.bytes, r.stop)
	}
	if r.transfer != nil {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		if !r.budget.reserve(ctx, r.transfer, more) {
			return false
		}
	}
	r.bytes += more
	return true
}

// Shrink releases what is reserved beyond so many bytes.
func (r *Reservation) Shrink(bytes int) {
	size := min(int64(bytes), r.bytes)
	if r.transfer == nil {
		r.budget.release(r.bytes - size)
	} else if r.budget.shrink(r.transfer, size); size <= smallBodySize {
		r.budget.remove(r.transfer)
		r.transfer = nil
	}
	r.bytes = size
}

// Release releases all bytes. The reservation may grow again.
func (r *Reservation) Release() {
	if r != nil {
		r.Shrink(0)
	}
}

// StopIfSlow lets the budget call stop if the client is slow from now on, while others wait for memory. stop must
// not block, and must lead to Release.
func (r *Reservation) StopIfSlow(stop func()) {
	r.stop = stop
	if r.transfer != nil {
		r.budget.restartClock(r.transfer, stop)
	}
}

// AddProgress notes that the client has sent or received so many bytes.
func (r *Reservation) AddProgress(bytes int) {
	if r != nil && r.transfer != nil {
		r.transfer.addProgress(bytes)
	}
}
