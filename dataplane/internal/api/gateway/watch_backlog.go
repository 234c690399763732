package gateway

import "github.com/holdfast-io/holdfast/transport/budget"

// The backlog of a watch is what is read for this watch alone: its initial contents, or the changes that it has missed.
// A backlog takes response memory, and a large one also takes one of a few read slots.

// maxBacklogWithoutSlot is how many bytes of backlog a watch may read before it needs a read slot. Most watches that
// resume after an interruption read less.
const maxBacklogWithoutSlot = 1 << 20

// reserveBacklog sets how much memory is reserved for the backlog, and reports whether that succeeded. Holding mu while
// waiting for memory is harmless, because it can only delay sendBookmark.
func (s *stream) reserveBacklog(bytes int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.backlog.Shrink(bytes)
	return s.backlog.Grow(s.ctx, bytes, budget.MemoryTimeout)
}

// releaseBacklog releases the memory and the read slot of a watch that has ended.
func (s *stream) releaseBacklog() {
	s.reserveBacklog(0)
	s.releaseReadSlot()
}

// readQueueWeight lets one caller fill 15/16 of the queue for read slots, which only smooths out bursts.
const readQueueWeight = 15

// acquireReadSlot waits until the watch may read its backlog, unless it already holds a slot. While other watches
// wait for a slot, Gateway.initialReads aborts the streams of slow clients that hold one.
func (s *stream) acquireReadSlot() error {
	if s.holdsReadSlot() {
		return nil
	}

	queue := s.gateway.watches.readQueue
	if err := queue.AcquireWeighted(s.caller, readQueueWeight); err != nil {
		return endTooBusy
	}
	defer queue.Release(s.caller)

	reads := s.gateway.initialReads
	slot := reads.Add()
	if !reads.Reserve(s.ctx, slot, 1) {
		reads.Remove(slot)
		return endTooBusy
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.readSlot = slot
	return nil
}

// releaseReadSlot releases the read slot, if the watch holds one.
func (s *stream) releaseReadSlot() {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.holdsReadSlot() {
		s.gateway.initialReads.Remove(s.readSlot)
		s.gateway.initialReads.Release(s.readSlot.Reserved())
		s.readSlot = nil
	}
}
