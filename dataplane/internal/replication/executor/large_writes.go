package executor

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

const (
	// maxLargeBytes limits the large writes that an executor's replicas handle at the same time. One
	// value of the largest size fits. Other writes wait behind large ones on disks and connections.
	// Without the limit, 16 clients that PUT values of 8 MiB had 128 MiB in flight. Secondaries then
	// took seconds to acknowledge, and their primaries removed them.
	maxLargeBytes = 8 << 20
	// maxReservation limits how long a large write delays others, including its pause. A write that takes longer is
	// waiting for an unresponsive node, and a longer pause would outlast the locks of a waiting transaction.
	maxReservation = time.Second
	// pauseFactor is how long a reservation lasts after its write's response, as a multiple of the write's duration.
	pauseFactor = 1.5
	// smallWriteWindow is the period after a small write during which large ones are followed by a pause.
	smallWriteWindow = time.Second
)

// largeWrites limits the bytes of large writes in flight. A write reserves its bytes when it reaches
// the replica. Writes that do not fit wait here, in the order of arrival, and are in no log yet. Only the
// executor's goroutine uses it.
//
// A small write cannot commit before an earlier large write in the same partition. The large write is slow if it shares
// disks and connections with those of other primaries, which this primary knows nothing about. While small writes are
// arriving, each reservation therefore outlasts its write by a pause. The pause grows with the write's duration, and
// thus with the contention.
type largeWrites struct {
	reservations []*reservation
	waiting      []replica.Operation
	pausesUntil  replica.Time // a write that ends before this time is followed by a pause
}

// reservation is one write's share of maxLargeBytes. It does not refer to the write, so that the write's memory can be
// freed during the pause.
type reservation struct {
	bytes        int
	since, until replica.Time
}

// admit reports whether the operation may go to its replica now. If not, the operation is queued until
// dequeue returns it. A small write is always admitted, and makes large writes pause for the next smallWriteWindow.
func (l *largeWrites) admit(now replica.Time, op *replica.Operation) bool {
	if op.Weight() < replica.LargeValue {
		if op.IsClientWrite() {
			l.pausesUntil = now.Add(smallWriteWindow)
		}
		return true
	}
	return l.reserveOrQueue(now, op)
}

// admitRewrite is admit for an operation that sets new TTLs, and has turned out to log large stored values again.
func (l *largeWrites) admitRewrite(now replica.Time, op *replica.Operation) bool {
	if r := op.Tag.(*request).reservation; r != nil {
		r.bytes = writeSize(op) // the operation has been admitted before, so it does not queue again
		return true
	}
	return l.reserveOrQueue(now, op)
}

// writeSize returns an operation's share of maxLargeBytes.
func writeSize(op *replica.Operation) int { return op.Weight() + op.Tag.(*request).rewritten }

// reserveOrQueue reports whether the operation has received a reservation. Otherwise it is now waiting.
func (l *largeWrites) reserveOrQueue(now replica.Time, op *replica.Operation) bool {
	if len(l.waiting) == 0 && l.tryReserve(now, op) { // a new write must not overtake the waiting ones
		return true
	}
	op.Tag.(*request).queuedAt = now
	l.waiting = append(l.waiting, *op)
	return false
}

// tryReserve drops the reservations that have ended, and adds one for the operation if there is room.
func (l *largeWrites) tryReserve(now replica.Time, op *replica.Operation) bool {
	l.reservations = slices.DeleteFunc(l.reservations, func(r *reservation) bool { return now >= r.until })
	if !l.fits(op) {
		return false
	}

	r := &reservation{bytes: writeSize(op), since: now, until: now.Add(maxReservation)}
	op.Tag.(*request).reservation = r
	l.reservations = append(l.reservations, r)
	return true
}

// fits reports whether the reservations leave room for the operation. A lone write always fits.
func (l *largeWrites) fits(op *replica.Operation) bool {
	bytes := writeSize(op)
	for _, r := range l.reservations {
		bytes += r.bytes
	}
	return len(l.reservations) == 0 || bytes <= maxLargeBytes
}

// release ends a reservation, now or after a pause. It never revives one that has already ended.
func (l *largeWrites) release(now replica.Time, r *reservation) {
	if now >= r.until {
		return
	}
	r.until = now
	if now < l.pausesUntil {
		pause := time.Duration(pauseFactor * float64(now.Sub(r.since)))
		r.until = min(now.Add(pause), r.since.Add(maxReservation))
	}
}

// dequeue removes the first waiting write and reserves its bytes, if it fits.
func (l *largeWrites) dequeue(now replica.Time) (op replica.Operation, ok bool) {
	if len(l.waiting) == 0 || !l.tryReserve(now, &l.waiting[0]) {
		return replica.Operation{}, false
	}
	op = l.waiting[0]
	l.waiting[0] = replica.Operation{} // the array must not keep the large value alive
	l.waiting = l.waiting[1:]
	return op, true
}

// removeLate removes and returns the waiting writes that might not commit before their deadlines any more.
func (l *largeWrites) removeLate(now replica.Time) (late []replica.Operation) {
	l.waiting = slices.DeleteFunc(l.waiting, func(op replica.Operation) bool {
		r := op.Tag.(*request)
		isLate := replica.IsTooLate(int(r.size), now.Sub(r.queuedAt), op.Deadline.Sub(now))
		if isLate {
			late = append(late, op)
		}
		return isLate
	})
	return late
}
