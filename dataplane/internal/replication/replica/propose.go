package replica

import (
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

// The primary evaluates a write against its newest state, including uncommitted entries, and logs only the effect. As a
// result, all replicas apply the same change, and two writers cannot both create the same key (W1).
//
// A write is applied once. The primary looks up its request ID and its Idempotency-Key before the condition, or the
// retry of a successful "create if absent" would fail (Q1, Q2). Backpressure comes after that lookup too, so its
// rejection proves that no attempt was logged. That proof must last: an operation is not logged in another epoch, after
// its deadline, or after a later attempt has arrived (Q4). A request whose result is forgotten is rejected, because it
// may have been applied (Q3).

// propose handles an operation as primary, in the operation's epoch (Q4). If that epoch is higher
// than this replica's, the operation waits in the queue. If the epoch is lower, or this replica is not
// primary, the operation is rejected.
func (r *replica) propose(op Operation) {
	switch {
	case r.group.now >= op.Deadline:
		r.respond(Response{Tag: op.Tag, Outcome: TimedOut, IsLocked: r.transactions.locks.blocks(&op)})
	case r.conf == nil || op.Epoch > r.conf.Epoch || !r.group.registered:
		r.queue = append(r.queue, op)
	case op.Epoch < r.conf.Epoch || r.role < Waiting:
		r.respond(Response{Tag: op.Tag, Outcome: NotPrimary, Configuration: r.conf})
	case op.Action == Get:
		r.read(op)
	default:
		r.dispatchOperation(&op)
	}
}

// dispatchOperation passes any operation other than a Get to its handler, unless a later attempt has superseded it.
func (r *replica) dispatchOperation(op *Operation) {
	isSuperseded := r.noteAttempt(op)
	switch {
	case isSuperseded:
		r.respond(Response{Tag: op.Tag, Outcome: TimedOut})
	case op.Action.BeginsTurn():
		r.takeTurn(op)
	case op.Action == CancelTurn:
		r.cancelTurn(op)
	case op.Action == Transact:
		r.transact(*op)
	case op.Action.IsTwoPhase():
		twoPhase{r}.handle(op)
	default:
		r.write(*op)
	}
}

// retryQueue proposes the queued operations again. Operations that must still wait return to the queue.
func (r *replica) retryQueue() {
	r.retryLockQueue()
	if len(r.queue) == 0 {
		return
	}

	queue := r.queue
	r.queue = nil
	for _, op := range queue {
		r.propose(op)
	}
}

// retryStalled proposes operations from the front of the queue until commits stall again. Unlike retryQueue, it spends
// no time on the operations that must keep waiting.
func (r *replica) retryStalled() {
	for left := len(r.queue); left > 0 && !r.isCommitStalled(); left-- {
		op := r.queue[0]
		r.queue[0] = Operation{}
		r.queue = r.queue[1:]
		r.propose(op)
	}
}

// isCommitStalled reports whether a new entry would not commit soon: too few replicas are in sync,
// or too many bytes wait already.
func (r *replica) isCommitStalled() bool {
	return r.isBelowMinInSync() || r.log.bytes(r.committed, r.log.last().Sequence) > r.group.cfg.MaxInflightBytes
}

// write evaluates a write of one key, and logs its effect.
func (r *replica) write(op Operation) {
	if r.role < Serving {
		r.queue = append(r.queue, op)
		return
	}
	if r.respondToKnownRequest(&op) || r.respondToKnownIdempotencyKey(&op) || r.queueIfBlocked(&op) {
		return
	}

	current, ok, err := r.newestVersion(op.Key)
	if err != nil {
		r.respond(Response{Tag: op.Tag, Outcome: StorageFailed})
		return
	}

	// An expired value is deleted first, so that the write finds the key absent.
	if ok && r.isExpired(current) {
		if r.isCommitStalled() {
			r.queue = append(r.queue, op)
			return
		}
		deletion := r.deleteExpired(op.Key)
		current = entry.Version{Sequence: deletion.Sequence}
		ok = false
	}

	if r.respondIfNoEffect(&op, current, ok) {
		return
	}
	if outcome := r.rejection(&op); outcome != notRejected {
		r.rejectOrQueue(&op, outcome)
		return
	}
	if r.isCommitStalled() {
		r.queue = append(r.queue, op)
		return
	}
	r.logWrite(&op, current, ok)
}

// respondIfNoEffect responds to a write that needs no entry, and reports whether it has done so. current and ok
// describe the key, as the results of newestVersion do.
func (r *replica) respondIfNoEffect(op *Operation, current entry.Version, ok bool) bool {
	if !op.Condition.holds(current, ok, r.lineage) {
		verdict := Response{Tag: op.Tag, Outcome: PreconditionFailed}
		if ok {
			verdict.Result = entry.Result{Sequence: current.Sequence, Existed: true}
		}
		r.respondUnlogged(op, current.Sequence, verdict)
		return true
	}
	if op.Action == Touch && !ok {
		r.respondUnlogged(op, current.Sequence, Response{Tag: op.Tag, Outcome: NotFound})
		return true
	}

	// With an Idempotency-Key, even the delete of an absent key is logged, because its result must be remembered (Q2).
	if op.Action == Delete && !ok && op.Idempotency == nil {
		r.respondUnlogged(op, current.Sequence, Response{Tag: op.Tag, Outcome: Done})
		return true
	}
	return false
}

// logWrite logs the effect of a write. The response waits until the entry commits. If existed is set,
// current describes the key's value.
func (r *replica) logWrite(op *Operation, current entry.Version, existed bool) {
	e := &entry.Entry{
		Kind:        entry.Put,
		Existed:     existed,
		Request:     op.Request,
		LowestOpen:  op.LowestOpen,
		Key:         op.Key,
		Value:       op.Value,
		Format:      op.Format,
		Idempotency: op.Idempotency,
	}

	switch op.Action {
	case Delete:
		e.Kind = entry.Delete
		e.Value = nil
	case Remember:
		e.Kind = entry.Remember
		e.Key = nil
		e.Existed = op.Result.Existed
		e.Value = []byte(op.Result.Details)
	case Touch:
		if !r.reserve(op, Copies{Logged: r.loggedSize(op)}) {
			return // the driver has taken the operation back
		}
		value, version, err := r.newestValue(op.Key)
		if err != nil {
			r.respond(Response{Tag: op.Tag, Outcome: StorageFailed})
			return
		}
		e.Refreshed = true
		e.Value = value
		e.Format = version.Format
	default: // a Put needs no adjustment
	}

	if op.TTL > 0 {
		e.Expires = r.loggedNow() + entry.LoggedTime(op.TTL/time.Millisecond)
	} else if op.KeepTTL && existed {
		e.Expires = current.Expires
	}

	r.appendOwnEntry(op, e)
	r.addWaiter(waiter{sequence: e.Sequence, tag: op.Tag, deadline: op.Deadline})
}

// respondToKnownRequest handles a write whose request ID is known, and reports whether the ID is known. If
// the first attempt is not committed yet, this attempt waits for the same entry (Q1, Q3).
func (r *replica) respondToKnownRequest(op *Operation) bool {
	if op.Request.IsZero() {
		return false
	}
	if e := r.uncommittedRequests[op.Request]; e != nil {
		r.addWaiter(waiter{sequence: e.Sequence, tag: op.Tag, deadline: op.Deadline})
		return true
	}

	switch result, applied, forgotten := r.state.Request(op.Request); {
	case applied:
		r.respondCommitted(op.Tag, result)
		return true
	case forgotten:
		r.respond(Response{Tag: op.Tag, Outcome: Forgotten})
		return true
	}
	return false
}

// appendOwnEntry gives an entry of this primary its position and time, and logs it. op is nil if no operation
// asked for the entry.
func (r *replica) appendOwnEntry(op *Operation, e *entry.Entry) {
	r.assertMayCreate(e)

	e.ClusterVersion = r.group.clusterVersion
	position := entry.Position{Sequence: r.log.last().Sequence + 1, Epoch: r.conf.Epoch}
	loggedAt := r.clock.advance(r.group.now)
	e.Place(position, loggedAt)
	r.appendEntry(e)
	r.indexEntry(e)
	r.group.pacing.charge(r, op, e)
	r.queueSend()
}

// newestVersion returns the newest version of a key, uncommitted entries included. ok is false if
// the key is absent, in which case the version carries the sequence of the uncommitted delete, or zero.
func (r *replica) newestVersion(key []byte) (v entry.Version, ok bool, err error) {
	if e := r.uncommitted[string(key)]; e != nil {
		return e.Version(), e.Kind == entry.Put, nil
	}
	return r.state.Lookup(key)
}

// newestValue is like newestVersion, but also returns the value. The key must exist.
func (r *replica) newestValue(key []byte) ([]byte, entry.Version, error) {
	if e := r.uncommitted[string(key)]; e != nil {
		return e.Value, e.Version(), nil
	}
	value, version, _, err := r.state.Get(key)
	return value, version, err
}

// maxRequestsInDoubt is how many requests in doubt a primary remembers. A request is in doubt if it was retried after
// an attempt got no response, so that the earlier attempt may still arrive. At this limit the primary proposes a higher
// epoch, which invalidates all earlier attempts.
const maxRequestsInDoubt = 10_000

// noteAttempt records the operation's attempt, and reports whether a later attempt of its request has
// arrived in this epoch. Then the operation must not be logged: the later attempt may have been
// rejected with "not applied" (Q4).
func (r *replica) noteAttempt(op *Operation) (isSuperseded bool) {
	latest := r.attempts[op.Request]
	if op.Attempt > latest {
		r.recordAttempt(op.Request, op.Attempt)
	}
	return op.Attempt < latest
}

func (p *primary) recordAttempt(id entry.RequestID, attempt int) {
	if p.attempts == nil {
		p.attempts = map[entry.RequestID]int{}
	}
	p.attempts[id] = attempt
}

// respondToKnownIdempotencyKey responds to a write whose Idempotency-Key is known, and reports whether the key
// is known (Q2). The method looks among uncommitted entries first, and then in the state.
func (r *replica) respondToKnownIdempotencyKey(op *Operation) bool {
	if op.Idempotency == nil {
		return false
	}

	if e := r.uncommittedIdempotency[op.Idempotency.ID]; e != nil {
		if e.Idempotency.Fingerprint == op.Idempotency.Fingerprint {
			r.respond(Response{Tag: op.Tag, Outcome: InProgress})
		} else {
			r.respondUnlogged(op, e.Sequence, Response{Tag: op.Tag, Outcome: KeyReused})
		}
		return true
	}

	first, found, err := r.state.IdempotencyResult(op.Idempotency.ID)
	switch {
	case err != nil:
		r.respond(Response{Tag: op.Tag, Outcome: StorageFailed})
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
