package executor

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// An operation of a few bytes can make a primary copy megabytes of stored values: a get copies a value into its
// response, and a touch, which sets a new TTL, copies it into the log. This file accounts for that memory.

// maxCopiedPerBatch is the number of bytes after which a batch copies no more stored values, so that beacons and small
// operations do not wait for a burst of large reads.
const maxCopiedPerBatch = 4 << 20

// Reserve implements replica.Config.Reserve for the executor's groups. It charges the values that a replica is about to
// copy to InboxBytes, until the operation's response. If Reserve returns false, it has withdrawn the operation from the
// replica, and has either queued it again or rejected it. To the protocol, such an operation is only late or rejected.
func (e *Executor) Reserve(op replica.Operation, c replica.Copies) bool {
	bytes := int64(c.Returned + c.Logged)
	if bytes <= operationOverhead/2 { // the overhead covers a small value
		return true
	}

	r := op.Tag.(*request)
	r.rewritten = c.Logged

	// An operation that has waited is evaluated again, and may have been charged already.
	extraBytes := max(0, operationSize(&op)+bytes-r.size)
	hasRoom := e.hasRoomForCopies(r, extraBytes) && e.hasRoomForLock(&op, c)
	mayHaveRoomLater := e.copied > 0 && !hasRoom // the responses of this batch will free memory
	isBatchFull := e.copied >= maxCopiedPerBatch || mayHaveRoomLater

	// A turn gives one node brief exclusive access to a hot key. An operation that has just ended its turn would lose
	// the key to the next one while it waits.
	mayWait := !op.Turn.Ends
	if mayWait && isBatchFull {
		e.takeBack(r)
		e.enqueue(&op, r)
		return false
	}
	if !hasRoom {
		e.takeBack(r)
		e.shed(&op)
		return false
	}

	if mayWait && c.Logged >= replica.LargeValue {
		if !e.large.admitRewrite(e.Now(), &op) {
			// The touch now waits among the large writes, and is charged meanwhile, like a PUT. Otherwise a burst
			// would queue until it times out, and later PUTs could take its memory.
			e.takeBack(r)
			e.grow(r, extraBytes)
			return false
		}
	}

	e.grow(r, extraBytes)
	e.copied += bytes
	return true
}

// hasRoomForCopies reports whether a request may grow by that many bytes. Because the largest transaction exceeds the
// smallest inbox, a request always fits if all others are small. Those may be other parts of the same transaction.
func (e *Executor) hasRoomForCopies(r *request, bytes int64) bool {
	held := e.held.Load()
	isOnlyLargeOne := held-r.size <= e.InboxBytes/8
	return bytes == 0 || isOnlyLargeOne || held+bytes <= e.limitForSize(int(bytes))
}

// hasRoomForLock reports whether a Prepare may add stored values to the locks. Its lock outlives the response, and a
// short transaction can touch a large value in every partition before its home, the partition that decides whether it
// commits, finds that their sum is too large.
func (e *Executor) hasRoomForLock(op *replica.Operation, c replica.Copies) bool {
	if op.Action != replica.Prepare || c.Logged == 0 {
		return true
	}
	locked := 0
	for _, g := range e.groups {
		locked += g.LockedBytes()
	}
	return int64(locked) <= e.InboxBytes
}

// grow charges additional bytes to a request.
func (e *Executor) grow(r *request, bytes int64) {
	r.size += bytes
	e.held.Add(bytes)
}

// takeBack withdraws a request from its replica, which has logged nothing for it. It undoes Executor.propose.
func (e *Executor) takeBack(r *request) {
	e.requests.remove(r)
	if r.reservation != nil {
		r.reservation.until = replica.NoTime // nothing was written, so no pause follows
		r.reservation = nil
		e.inbox.signal() // the next large write may begin
	}
}
