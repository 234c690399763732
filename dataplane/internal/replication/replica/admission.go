package replica

import (
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

// A primary cannot run every operation when it arrives: the takeover may be unfinished, a transaction may have locked
// the key, or the log may have no room. One function, admit, decides whether an operation runs, waits or is rejected.
//
// An operation waits in one of two queues. The lockQueue is for keys that a lock, a turn or a list reserves, because the
// operation could otherwise see half of a transaction (X3), or tear the list (S4). The main queue is for every other
// obstacle. A waiting operation has logged nothing, and starts again from the top of admit, so the order of a queue
// affects only fairness.
//
// The order of the steps in admit does matter, because senders retry on the strength of a rejection. The primary looks
// up the request ID and the Idempotency-Key before the condition, or the retry of a successful "create if absent" would
// fail (Q1, Q2). Backpressure comes after that lookup too, so its rejection proves that no attempt was logged. That
// proof must last: an operation is not logged in another epoch, after its deadline, or after a later attempt has
// arrived (Q4).
//
// A slowdown is not part of this decision. It delays a write before the replica sees it, as the network could
// (backpressure.go).

// Propose handles a client's operation. The executor group responds to each operation exactly once, in the output of
// this input or of a later input, unless Config.Reserve takes the operation back.
func (g *ExecutorGroup) Propose(now Time, op Operation) {
	g.advanceClock(now)
	if g.fenced {
		g.out.Responses = append(g.out.Responses, Response{Tag: op.Tag, Partition: op.Partition, Outcome: NotPrimary})
		return
	}

	r := g.replica(op.Partition)
	if isDelayed := r.delay(&op); !isDelayed {
		r.receive(&op)
	}
}

// receive handles an operation that is new to this replica.
func (r *replica) receive(op *Operation) {
	r.wake()
	r.propose(op)
	if op.Turn.Ends || op.Action == CancelTurn {
		r.retryLockQueue() // other operations may have waited for the keys of this turn
	}
}

// admission is the decision about an operation.
type admission uint8

const (
	admitted admission = iota // the operation has run, or an earlier one has determined its outcome
	rejected
	waitsInQueue
	waitsForKeys
)

// propose handles a new operation, or one that has waited. Only propose makes an operation wait in a queue.
func (r *replica) propose(op *Operation) {
	switch r.admit(op) {
	case waitsInQueue:
		r.queue = append(r.queue, *op)
	case waitsForKeys:
		r.lockQueue.add(op, r.group.now)
	case admitted, rejected:
	}
}

// admit decides whether an operation runs, waits or is rejected, and runs it if it may.
func (r *replica) admit(op *Operation) admission {
	locks := &r.transactions.locks

	// 1. The attempt must be current, and this replica must be ready as the primary of its epoch (Q4).
	switch {
	case r.group.now >= op.Deadline:
		r.respond(Response{Tag: op.Tag, Outcome: TimedOut, IsLocked: locks.blocks(op)})
		return rejected
	case r.conf == nil || op.Epoch > r.conf.Epoch || !r.group.registered:
		return waitsInQueue
	case op.Epoch < r.conf.Epoch || r.role < Waiting:
		r.respond(Response{Tag: op.Tag, Outcome: NotPrimary, Configuration: r.conf})
		return rejected
	case op.Action != Get && !r.attempts.note(op.Request, op.Attempt):
		return r.reject(op, TimedOut)
	case !r.isReadyFor(op):
		return waitsInQueue
	}

	// 2. Some operations skip the other steps: those that free keys (X7), most reads, and retries (Q1, Q2).
	switch {
	case op.Action == CancelTurn:
		r.cancelTurn(op)
		return admitted
	case op.Action == Resolve:
		r.resolve(op)
		return admitted
	case op.Action == Finish && r.isHeld(op):
		return waitsForKeys
	case op.Action == Finish || op.Action == Forget:
		r.endTransaction(op)
		return admitted
	case op.Action == Get:
		// A key that a transaction only reads or checks does not wait, because no decision changes its value (X3).
		if locks.mayChange(op.Key) && r.isBlocked(op) {
			return waitsForKeys
		}
		if r.tryRead(op) {
			return admitted
		}
		// The value has expired. Its deletion is a write, so the read continues like one.
	case r.respondIfKnown(op):
		return admitted
	}

	// 3. The keys must be free (X3, W7). An operation that would reserve them overtakes no other, unless it holds the
	// turn. If its sender is asking several partitions at once, a wait could cause a deadlock (X10, X14).
	isBlocked := r.isBlocked(op)
	reservesKeys := op.Action == Prepare || op.Action.BeginsTurn()
	wouldOvertake := reservesKeys && hasKeyOf(r.lockQueue.keys, op) && !r.turns.isHeldBy(op)
	switch {
	case r.isHeld(op): // a list waits only for commits, so even a Prepare that must not wait for a lock may wait for it (S4)
		return waitsForKeys
	case isBlocked || wouldOvertake:
		if op.Action == TryTurn || (op.Action == Prepare && !op.Part.MayWait) {
			return r.reject(op, Aborted)
		}
		return waitsForKeys
	case op.Action == TryTurn && (r.role < Serving || r.isBelowMinInSync()): // the turn's write would wait
		return r.reject(op, Aborted)
	case op.Action == Prepare && r.group.preparedBytes.countedAgainst(op.Part.Step.ID) > maxPreparedBytes:
		return r.reject(op, Overloaded)
	case op.Action.BeginsTurn():
		r.turns.begin(op, r.group.now)
		r.respond(Response{Tag: op.Tag, Outcome: Decided})
		return admitted
	}
	if op.Turn.Ends && r.turns.end(op) {
		locks.hasFreed = true
	}

	// 4. The evaluation shows whether the operation needs an entry. If not, it gets an unlogged response (W5).
	var ef effect
	switch err := r.evaluate(op, &ef); {
	case errors.Is(err, errExpiryStalled):
		return waitsInQueue
	case err != nil:
		return r.reject(op, StorageFailed)
	case !ef.needsEntry:
		return admitted
	}

	// 5. Every replica must have room for the entry, and the entry must be able to commit soon.
	switch outcome := r.rejection(op, ef.writes); {
	case outcome == DiskFull && r.tryAvoidFull():
		return waitsInQueue // the removal of the full node will let the write succeed (C11)
	case outcome != notRejected:
		return r.reject(op, outcome)
	case r.isCommitStalled():
		return waitsInQueue
	}

	if op.Transaction != nil {
		r.logTransaction(op, &ef)
	} else if err := r.logWrite(op, &ef); err != nil {
		return r.reject(op, StorageFailed)
	}
	return admitted
}

func (r *replica) reject(op *Operation, outcome Outcome) admission {
	r.respond(Response{Tag: op.Tag, Outcome: outcome})
	return rejected
}

// isReadyFor reports whether this primary is in a state in which it can handle the operation's action.
func (r *replica) isReadyFor(op *Operation) bool {
	switch op.Action {
	case TakeTurn, TryTurn, CancelTurn: // a turn relies on nothing in the log
		return true
	case Get: // a new primary cannot tell whether its uncommitted entries were acknowledged (T3)
		isInDoubt := r.role == Committing && r.newest.byKey[string(op.Key)] != nil
		return r.role >= Committing && r.hasLease() && !isInDoubt
	case Inspect: // it stands in for a Get at cluster version 4, so it must not need a commit either (T3)
		return r.role == Serving || (r.role == Committing && r.hasLease() && !r.newest.hasUncommittedKeyOf(op))
	case Resolve: // a bar lasts for one epoch, so it would not stop the Decide of a later one (X5)
		return r.role == Serving && r.conf.Epoch >= op.Part.Step.HomeEpoch
	case Finish, Forget:
		return r.role == Serving && !r.isCommitStalled()
	default:
		return r.role == Serving
	}
}

// isBlocked reports whether an operation must wait for a lock or a turn.
func (r *replica) isBlocked(op *Operation) bool {
	return r.transactions.locks.blocks(op) || r.turns.blocks(op)
}

// isCommitStalled reports whether a new entry would not commit soon: too few replicas are in sync,
// or too many bytes wait already.
func (r *replica) isCommitStalled() bool {
	return r.isBelowMinInSync() || r.uncommittedBytes() > r.group.cfg.MaxInflightBytes
}

// respondIfKnown responds to an operation whose outcome an earlier one has determined, and reports whether it has done
// so. A request whose result is forgotten is rejected, because it may have been applied (Q1, Q3).
func (r *replica) respondIfKnown(op *Operation) bool {
	switch {
	case op.Action == Inspect || op.Action.IsTurn(): // these leave nothing in the log
		return false
	case op.Action == Prepare:
		return r.respondToKnownPrepare(op) || r.respondToKnownIdempotencyKey(op)
	case !op.Request.IsZero():
		if e := r.newest.byRequest[op.Request]; e != nil {
			r.waiters.add(waiterFor(op, e.Sequence))
			return true
		}
		switch result, applied, forgotten := r.state.Request(op.Request); {
		case applied:
			r.respondCommitted(op.Tag, result)
			return true
		case forgotten:
			r.reject(op, Forgotten)
			return true
		}
	}

	// A recovery may have aborted this try, in which case its locks are gone (X4, X5).
	if op.Action == Decide {
		step := &op.Part.Step
		if r.attempts.isBarred(step.ID) || step.HomeEpoch != r.conf.Epoch {
			r.respondUnlogged(op, noSequence, Response{Tag: op.Tag, Outcome: Aborted})
			return true
		}
	}
	return r.respondToKnownIdempotencyKey(op)
}

// respondToKnownIdempotencyKey responds to a write whose Idempotency-Key is known, and reports whether the key
// is known (Q2). The method looks among uncommitted entries first, and then in the state.
func (r *replica) respondToKnownIdempotencyKey(op *Operation) bool {
	if op.Idempotency == nil {
		return false
	}

	if e := r.newest.byIdempotency[op.Idempotency.ID]; e != nil {
		if e.Idempotency.Fingerprint == op.Idempotency.Fingerprint {
			r.reject(op, InProgress)
		} else {
			r.respondUnlogged(op, e.Sequence, Response{Tag: op.Tag, Outcome: KeyReused})
		}
		return true
	}

	first, found, err := r.state.IdempotencyResult(op.Idempotency.ID)
	switch {
	case err != nil:
		r.reject(op, StorageFailed)
	case !found:
		return false
	case first.Fingerprint != op.Idempotency.Fingerprint:
		r.respondUnlogged(op, noSequence, Response{Tag: op.Tag, Outcome: KeyReused})
	case op.Action.IsTwoPhase():
		r.respond(Response{
			Tag:      op.Tag,
			Outcome:  Duplicate,
			Result:   first.Result,
			Replicas: r.replicasWith(first.Result.Sequence),
		})
	default:
		r.respondCommitted(op.Tag, first.Result)
	}
	return true
}

// maxRequestsInDoubt is how many requests in doubt a primary remembers. A request is in doubt if it was retried after
// an attempt got no response, so that the earlier attempt may still arrive. At this limit the primary proposes a higher
// epoch, which invalidates all earlier attempts.
const maxRequestsInDoubt = 10_000

// attemptTable records the latest attempt of each request whose earlier attempts may still arrive in this epoch (Q4).
// It also records the transactions that were reported as aborted, and whose Decide must be rejected (X5).
type attemptTable map[entry.RequestID]int

// note records an attempt, and reports whether it is the latest one of its request. An earlier one must not be logged,
// because the later one may have been rejected with "not applied" (Q4).
func (t *attemptTable) note(id entry.RequestID, attempt int) (isLatest bool) {
	latest := (*t)[id]
	if attempt > latest {
		if *t == nil {
			*t = attemptTable{}
		}
		(*t)[id] = attempt
	}
	return attempt >= latest
}

func (t *attemptTable) bar(id entry.TransactionID) { t.note(entry.RequestID(id), 1) }

func (t *attemptTable) isBarred(id entry.TransactionID) bool { return (*t)[entry.RequestID(id)] > 0 }

// retryQueues proposes the queued operations again, after an event that may have removed any obstacle: a new epoch, a
// step of the takeover, a new lease, or the end of a change. Operations that must still wait return to their queue.
func (r *replica) retryQueues() {
	r.retryLockQueue()
	if len(r.queue) == 0 {
		return
	}

	queue := r.queue
	r.queue = nil
	for _, op := range queue {
		r.propose(&op)
	}
}

// retryStalled follows a commit. It proposes operations from the front of the queue until commits stall again, and so
// spends no time on the operations that must keep waiting.
func (r *replica) retryStalled() {
	for left := len(r.queue); left > 0 && !r.isCommitStalled(); left-- {
		op := r.queue[0]
		r.queue[0] = Operation{}
		r.queue = r.queue[1:]
		r.propose(&op)
	}
}

// retryLockQueue retries the operations that are waiting for locks. Those that can run without locking go first,
// because they delay no other operation. Those that have waited for half of their time go last. Otherwise a long queue
// would give its keys only to transactions that time out before they commit (X10).
func (r *replica) retryLockQueue() {
	r.transactions.locks.hasFreed = false

	waiting := r.lockQueue.take()
	contending := waiting[:0]
	for _, op := range waiting {
		if op.takesKeys() || r.isBlocked(&op) {
			contending = append(contending, op)
		} else {
			r.propose(&op)
		}
	}

	var late []Operation
	for _, op := range contending {
		if r.group.now >= op.lateAt {
			late = append(late, op)
		} else {
			r.propose(&op)
		}
	}
	for _, op := range late {
		r.propose(&op)
	}
}

// rejectFromLockQueue responds with an outcome to the waiting operations that match, and removes them from the queue.
func (r *replica) rejectFromLockQueue(outcome Outcome, matches func(Operation) bool) {
	if !slices.ContainsFunc(r.lockQueue.operations, matches) {
		return
	}

	for _, op := range r.lockQueue.take() {
		if matches(op) {
			r.respond(Response{Tag: op.Tag, Outcome: outcome})
		} else {
			r.lockQueue.add(&op, r.group.now)
		}
	}
	r.transactions.locks.hasFreed = true // others may have waited only behind a rejected operation
}

func (p *primary) hasWaitingOperations() bool {
	return len(p.queue)+len(p.lockQueue.operations)+len(p.waiters)+len(p.leaseWaiters) > 0
}

// timeOutOperations ends the turns that have expired, and responds to the operations whose deadline has passed.
func (r *replica) timeOutOperations() {
	// Usually nothing is waiting. Without this shortcut, the loops below took 4 % of the instructions of a PUT.
	if !r.hasWaitingOperations() && len(r.turns) == 0 {
		return
	}

	now := r.group.now
	hasTurnExpired := r.turns.expire(now)
	if hasTurnExpired || r.transactions.locks.hasFreed || r.lockQueue.hasTimedOut(now) {
		r.retryLockQueue()
	}

	r.queue = slices.DeleteFunc(r.queue, func(op Operation) bool {
		if now < op.Deadline {
			return false
		}
		r.respond(Response{Tag: op.Tag, Outcome: TimedOut})
		return true
	})

	// Senders retry on the strength of TimedOut, so a write that waits for its own entry gets Unknown instead. That
	// entry may still commit, and a retry could otherwise apply the write twice (Q4).
	timeOut := func(w waiter) bool {
		if now < w.deadline {
			return false
		}
		outcome := Unknown
		if !w.hasLoggedEntry() {
			outcome = TimedOut
		}
		r.respond(Response{Tag: w.tag, Outcome: outcome})
		return true
	}
	r.waiters = slices.DeleteFunc(r.waiters, timeOut)
	r.leaseWaiters = slices.DeleteFunc(r.leaseWaiters, timeOut)
}

// lockQueue holds a primary's operations that are waiting for locks or turns, in order of arrival. A Turn reserves keys
// like a lock, but only briefly and in memory.
type lockQueue struct {
	operations []Operation
	keys       map[string]int // how often each key occurs in these operations
}

// add queues an operation. The first call also sets the time after which retryLockQueue prefers other operations.
func (q *lockQueue) add(op *Operation, now Time) {
	if op.lateAt == NoTime {
		op.lateAt = now.Add(op.Deadline.Sub(now) / 2)
	}
	if q.keys == nil {
		q.keys = map[string]int{}
	}
	q.operations = append(q.operations, *op)
	for key := range op.keys {
		q.keys[string(key)]++
	}
}

func (q *lockQueue) hasKey(key []byte) bool { return q.keys[string(key)] > 0 }

// take empties the queue, and returns its operations.
func (q *lockQueue) take() []Operation {
	operations := q.operations
	*q = lockQueue{}
	return operations
}

func (q *lockQueue) hasTimedOut(now Time) bool {
	return slices.ContainsFunc(q.operations, func(op Operation) bool { return now >= op.Deadline })
}

// WaitsForLock reports whether the operation of the last Propose waits for a lock.
func (g *ExecutorGroup) WaitsForLock(op *Operation) bool {
	if g.fenced {
		return false
	}
	waiting := g.replica(op.Partition).lockQueue.operations
	return len(waiting) > 0 && waiting[len(waiting)-1].Tag == op.Tag
}

// A node that reads keys, computes new values and writes them back must retry if the keys have changed, so a stream of
// plain writes could starve it. A turn makes the other writes of these keys wait meanwhile (W7).
//
// No guarantee depends on a turn. It is only in the primary's memory, and may end at any time, so the write must still
// check its keys. It ends after MaxTurn, or a dead node would block the keys. Turns and locks wait in one queue, so the
// order that prevents deadlocks among locks covers turns too (X10).

// MaxTurn is how long a turn lasts if its node does not end it.
const MaxTurn = time.Second

// Turn lets a node read keys, compute and write them back, while other writes of these keys wait. An operation
// may write the keys of the turn whose ID it carries.
type Turn struct {
	ID   uint64 // a random number other than zero
	Ends bool   // the turn ends when the primary evaluates this operation
}

// turnTable maps keys to their current turns.
type turnTable map[string]heldTurn

type heldTurn struct {
	id    uint64
	until Time
}

// blocks reports whether the operation must wait for the turn of another node.
func (t turnTable) blocks(op *Operation) bool {
	if len(t) == 0 || op.onlyReads() {
		return false
	}
	for key := range op.keys {
		if held, ok := t[string(key)]; ok && held.id != op.Turn.ID {
			return true
		}
	}
	return false
}

// isHeldBy reports whether the operation's turn is the current one.
func (t turnTable) isHeldBy(op *Operation) bool {
	for key := range op.keys {
		if held, ok := t[string(key)]; ok && held.id == op.Turn.ID {
			return true
		}
	}
	return false
}

// expire ends the turns whose time is over, and reports whether there were any.
func (t turnTable) expire(now Time) bool {
	before := len(t)
	maps.DeleteFunc(t, func(_ string, held heldTurn) bool { return now >= held.until })
	return len(t) < before
}

// begin reserves the operation's keys for its turn.
func (t *turnTable) begin(op *Operation, now Time) {
	until := now.Add(MaxTurn)
	if op.Action == TakeTurn { // it may have waited, and its sender gives up at the deadline
		until = min(until, op.Deadline)
	}

	if *t == nil {
		*t = turnTable{}
	}
	for key := range op.keys {
		(*t)[string(key)] = heldTurn{id: op.Turn.ID, until: until}
	}
}

// end ends the operation's turn, and reports whether that has freed any key.
func (t turnTable) end(op *Operation) (hasFreed bool) {
	for key := range op.keys {
		if t[string(key)].id == op.Turn.ID {
			delete(t, string(key))
			hasFreed = true
		}
	}
	return hasFreed
}

// cancelTurn ends a turn, or the wait for it, because a turn that began afterwards would block its keys until it
// expired. If the cancellation is late and the sender waits for the turn again, TimedOut makes it retry.
func (r *replica) cancelTurn(op *Operation) {
	if r.turns.end(op) {
		r.transactions.locks.hasFreed = true
	}
	r.rejectFromLockQueue(TimedOut, func(w Operation) bool { return w.Action == TakeTurn && w.Turn.ID == op.Turn.ID })
	r.respond(Response{Tag: op.Tag, Outcome: Decided})
}
