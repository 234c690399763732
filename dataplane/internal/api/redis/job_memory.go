package redis

import (
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/transport/budget"
)

// jobMemory accounts for the values and the reply of one job. Only its methods change the counts.
type jobMemory struct {
	server      *Server
	share       int                 // the job may hold this many bytes without a reservation
	held        int                 // the size of the job's values
	peak        int                 // the largest value of held
	reservation *budget.Reservation // nil while the job stays within its share
}

// reserve makes room for more bytes of values, and for one copy of them. The bytes are not counted until the job
// receives them and calls hold.
func (m *jobMemory) reserve(bytes int, limit timeLimit) error {
	limits := &m.server.requests.Limits
	needed := m.held + bytes
	if needed <= m.share {
		return nil
	}
	// One job may hold values up to half of the budget, because their copy takes the other half. Two of the largest
	// values are allowed regardless of the budget.
	if int64(needed) > max(limits.ResponseMemory/2, 2*limits.MaxValueBytes) {
		return errTooLarge
	}

	if m.reservation == nil {
		m.reservation = m.server.requests.ResponseMemory.NewReservation()
	}
	withCopy := 2 * needed
	if m.reservation.TryGrow(withCopy) {
		return nil
	}
	if limit.mayWait && limit.call.Reserve(m.reservation, withCopy, limit.left()) {
		return nil
	}
	return request.ErrOverloaded
}

// reserveEach returns the size up to which each of many values may be read before their sizes are known. It takes only
// free memory, because the values may all be small. At worst, the first read returns little more than their sizes.
func (m *jobMemory) reserveEach(count int) (size int) {
	const smallestLimit = request.SizeOnly + 1 // SizeOnly itself would mean that the value is not needed
	withinShare := max(smallestLimit, (m.share-m.held)/count)
	for size = minShare; size > withinShare; size /= 4 {
		if m.reserve(count*size, noWait) == nil {
			return size
		}
	}
	return withinShare
}

// hold counts more bytes of values, and reserves what is missing.
func (m *jobMemory) hold(bytes int, limit timeLimit) error {
	if err := m.reserve(bytes, limit); err != nil {
		return err
	}
	m.held += bytes
	m.peak = max(m.peak, m.held)
	return nil
}

// holdReply counts a reply of the given size, which may contain the same value many times. The few bytes of framing
// around a value are free, because readers that had filled the budget would otherwise wait for each other.
func (m *jobMemory) holdReply(size int, limit timeLimit) error {
	return m.hold(m.missingForReply(size), limit)
}

// missingForReply returns how many more bytes the job must hold for a reply of the given size.
func (m *jobMemory) missingForReply(size int) int { return max(0, size-m.held-minShare) }

// shrinkTo releases what a finished job does not need for its reply.
func (m *jobMemory) shrinkTo(reply *resp.Reply) {
	if m.reservation == nil {
		return
	}
	if size := reply.Footprint(); size > minShare {
		m.reservation.Shrink(max(size, m.held)) // values that were read together may share one buffer
		return
	}
	reply.Detach() // a small reply takes copies of its bytes, so that the values can be freed
	m.release()
}

func (m *jobMemory) release() {
	m.reservation.Release()
	m.reservation = nil
	m.held = 0
}

// timeLimit is the time available for one step of a job. It lets the leader of a group (see group.go) run another job
// within the leader's own deadline.
type timeLimit struct {
	call    *request.Call
	kept    time.Duration // the part of the call's time that is kept for later steps
	mayWait bool          // the step may wait for memory
}

// noWait is the limit of a step that takes memory only if it is free.
var noWait timeLimit

// ownTime returns the limit of a job that runs for itself.
func ownTime(call *request.Call) timeLimit { return timeLimit{call: call, mayWait: true} }

// followerTime returns the limit for a job that runs in the call of a leader. Such a follower never waits for memory,
// because the rest of the group would hold theirs in the meantime. It may use only a quarter of the remaining time, so
// that a slow script or transaction leaves enough for the commit.
func followerTime(leader *request.Call) timeLimit {
	forCommit := leader.TimeLeft() * 3 / 4
	return timeLimit{call: leader, kept: forCommit}
}

func (l timeLimit) left() time.Duration { return l.call.TimeLeft() - l.kept }
