package budget

import (
	"context"
	"time"
)

// Reservation is a part of a Budget that grows and shrinks. It manages its own Transfer. One goroutine at a
// time may use it. Release and Bytes may be called on nil.
type Reservation struct {
	budget   *Budget
	bytes    int64
	client   Client    // the argument of BeginClientWait; zero outside such a wait
	transfer *Transfer // nil until the reservation becomes large or must wait
}

// NewReservation returns an empty reservation.
func (b *Budget) NewReservation() *Reservation { return &Reservation{budget: b} }

// Bytes returns how much is reserved.
func (r *Reservation) Bytes() int {
	if r == nil {
		return 0
	}
	return int(r.bytes)
}

// Grow raises the reservation to the given size, capped at the whole budget. It returns false if the memory does
// not become available within the timeout, or within MemoryTimeout if that is shorter.
func (r *Reservation) Grow(ctx context.Context, bytes int, timeout time.Duration) bool {
	more := min(int64(bytes), r.budget.size) - r.bytes
	if more <= 0 {
		return true
	}

	if r.transfer == nil {
		// A small reservation needs no transfer as long as the memory is free.
		isSmall := r.bytes+more <= SmallBodySize
		if isSmall && r.budget.TryReserve(more) {
			r.bytes += more
			return true
		}
		r.transfer = r.budget.addHolding(r.bytes, r.client)
	}

	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if !r.budget.Reserve(ctx, r.transfer, more) {
		return false
	}
	r.bytes += more
	return true
}

// TryGrow is like Grow, for memory that the caller can do without. It takes only memory that is free right now, never
// exceeds the budget, and does not stop slow transfers.
func (r *Reservation) TryGrow(bytes int) bool {
	size := int64(bytes)
	if size <= r.bytes {
		return true
	}
	if !r.budget.tryGrow(r.transfer, r.bytes, size) {
		return false
	}

	if r.transfer == nil && size > SmallBodySize {
		r.transfer = r.budget.addHolding(size, r.client)
	}
	r.bytes = size
	return true
}

// Shrink lowers the reservation to at most the given size.
func (r *Reservation) Shrink(bytes int) {
	size := min(int64(bytes), r.bytes)
	if r.transfer == nil {
		r.budget.Release(r.bytes - size)
		r.bytes = size
		return
	}
	r.budget.Shrink(r.transfer, size)

	// A small reservation needs its transfer only to remember how slow the client has been.
	hasWaitedForClient := r.transfer.clientTime != 0
	isTransferNeeded := size > SmallBodySize || hasWaitedForClient
	if size == 0 || !isTransferNeeded {
		r.budget.Remove(r.transfer)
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

// BeginClientWait notes that the owner now waits for its client. Until EndClientWait, the budget may stop a client
// that is slow while others wait for memory. Only these waits count, so a client is not blamed for a busy server.
func (r *Reservation) BeginClientWait(client Client) {
	r.client = client
	if r.transfer == nil && r.bytes > 0 {
		r.transfer = r.budget.addHolding(r.bytes, Client{})
	}
	if r.transfer != nil {
		r.budget.resumeClock(r.transfer, client)
	}
}

// EndClientWait ends a wait during which the client has sent or received this many bytes.
func (r *Reservation) EndClientWait(bytes int) {
	r.client = Client{}
	if r.transfer != nil {
		r.transfer.AddProgress(bytes)
		r.budget.pauseClock(r.transfer)
	}
}
