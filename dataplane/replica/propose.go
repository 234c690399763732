package replica

import (
	"time"

	"github.com/holdfast-io/holdfast/dataplane/entry"
)

// propose handles an operation as primary, in the operation's epoch (Q4). If that epoch is higher
// than this replica's, the operation waits in the queue. If it is lower, or this replica is not
// primary, the operation is refused.
func (r *replica) propose(op Operation) {
	switch {
	case r.g.now >= op.Deadline:
		r.answer(Answer{Tag: op.Tag, Outcome: TimedOut})
	case r.conf == nil || op.Epoch > r.conf.Epoch || !r.g.registered:
		r.queue = append(r.queue, op)
	case op.Epoch < r.conf.Epoch || r.role < Waiting:
		r.answer(Answer{Tag: op.Tag, Outcome: NotPrimary, Configuration: r.conf})
	case op.Action == Get:
		r.read(op)
	case r.isEndedAttempt(&op):
		r.answer(Answer{Tag: op.Tag, Outcome: TimedOut})
	case op.Action == Transact:
		r.transact(op)
	default:
		r.write(op)
	}
}

// retryQueue proposes the queued operations again. Those that must still wait are queued again.
func (r *replica) retryQueue() {
	if len(r.queue) == 0 {
		return
	}
	queue := r.queue
	r.queue = nil
	for _, op := range queue {
		r.propose(op)
	}
}

// retryStalled proposes queued operations from the front, while their entries would commit soon. So a
// commit takes no time for the operations that still have to wait.
func (r *replica) retryStalled() {
	for left := len(r.queue); left > 0 && !r.isCommitStalled(); left-- {
		op := r.queue[0]
		r.queue[0], r.queue = Operation{}, r.queue[1:]
		r.propose(op)
	}
}

// read answers a read under the lease (L3). Until the no-op entry is committed, keys with
// uncommitted entries wait (T3).
func (r *replica) read(op Operation) {
	if r.role < Committing || !r.hasLease() || r.role == Committing && r.uncommitted[string(op.Key)] != nil {
		r.queue = append(r.queue, op)
		return
	}
	value, version, ok, err := r.state.Get(op.Key)
	if err == nil && ok && r.isExpired(version) {
		r.readExpired(op)
		return
	}
	a := Answer{Tag: op.Tag, Outcome: Found, Value: value, Result: entry.Result{Sequence: version.Sequence, Existed: ok}}
	a.Format, a.ExpiresIn = version.Format, version.TimeLeft(r.loggedNow())
	switch {
	case err != nil:
		r.answer(Answer{Tag: op.Tag, Outcome: StorageFailed})
		return
	case !ok:
		a.Outcome = NotFound
	}
	r.answerLeased(a)
}

// readExpired answers a read of a key whose applied value has expired. The answer comes from an
// uncommitted entry, so it waits until that entry commits (W5): a newer entry of the key, or the
// deletion of the expired value.
func (r *replica) readExpired(op Operation) {
	e := r.uncommitted[string(op.Key)]
	if e == nil || e.Kind == entry.Put && r.isExpired(e.Version()) {
		if r.role != Serving || r.isCommitStalled() {
			r.queue = append(r.queue, op)
			return
		}
		e = r.deleteExpired(op.Key)
	}
	a := Answer{Tag: op.Tag, Outcome: NotFound}
	if e.Kind == entry.Put {
		a.Outcome, a.Value, a.Result = Found, e.Value, entry.Result{Sequence: e.Sequence, Existed: true}
		a.Format, a.ExpiresIn = e.Format, e.Version().TimeLeft(r.loggedNow())
	}
	r.answerUnlogged(&op, e.Sequence, a)
}

// isCommitStalled reports whether a new entry would not commit soon: too few replicas are in sync,
// or too many bytes wait already.
func (r *replica) isCommitStalled() bool {
	return r.isBelowMinInSync() || r.log.bytes(r.committed, r.log.last().Sequence) > r.g.cfg.MaxInflightBytes
}

// write evaluates a write against the newest state, uncommitted entries included, and logs its
// effect (W1).
func (r *replica) write(op Operation) {
	if r.role < Serving {
		r.queue = append(r.queue, op)
		return
	}
	if r.answerKnownRequest(&op) || r.answerKnownIdempotencyKey(&op) {
		return
	}
	current, ok, err := r.newestVersion(op.Key)
	if err != nil {
		r.answer(Answer{Tag: op.Tag, Outcome: StorageFailed})
		return
	}
	if ok && r.isExpired(current) {
		if r.isCommitStalled() {
			r.queue = append(r.queue, op)
			return
		}
		current, ok = entry.Version{Sequence: r.deleteExpired(op.Key).Sequence}, false
	}
	if !op.Condition.holds(current, ok, r.lineage) {
		a := Answer{Tag: op.Tag, Outcome: PreconditionFailed}
		if ok {
			a.Result = entry.Result{Sequence: current.Sequence, Existed: true}
		}
		r.answerUnlogged(&op, current.Sequence, a)
		return
	}
	if op.Action == Touch && !ok {
		r.answerUnlogged(&op, current.Sequence, Answer{Tag: op.Tag, Outcome: NotFound})
		return
	}
	if op.Action == Delete && !ok && op.Idempotency == nil {
		// There is nothing to delete. With an Idempotency-Key the result must be remembered, so the
		// delete is logged (Q2).
		r.answerUnlogged(&op, current.Sequence, Answer{Tag: op.Tag, Outcome: Done})
		return
	}
	if outcome := r.backpressure().refusal(&op); outcome != 0 {
		r.answer(Answer{Tag: op.Tag, Outcome: outcome})
		return
	}
	if r.isCommitStalled() {
		r.queue = append(r.queue, op)
		return
	}
	r.logWrite(&op, ok)
}

// logWrite logs the effect of a write. The answer waits until the entry commits.
func (r *replica) logWrite(op *Operation, existed bool) {
	e := &entry.Entry{
		Kind: entry.Put, Existed: existed, Request: op.Request, LowestOpen: op.LowestOpen,
		Key: op.Key, Value: op.Value, Format: op.Format, Idempotency: op.Idempotency,
	}
	switch op.Action {
	case Delete:
		e.Kind, e.Value = entry.Delete, nil
	case Touch:
		value, version, err := r.newestValue(op.Key)
		if err != nil {
			r.answer(Answer{Tag: op.Tag, Outcome: StorageFailed})
			return
		}
		e.Refreshed, e.Value, e.Format = true, value, version.Format
	default:
	}
	if op.TTL > 0 {
		e.Expires = r.loggedNow() + entry.LoggedTime(op.TTL/time.Millisecond)
	}
	r.appendOwnEntry(e)
	r.addWaiter(waiter{sequence: e.Sequence, tag: op.Tag, deadline: op.Deadline})
}

// answerKnownRequest handles a write whose request ID is known, and reports whether it is. If the
// first attempt is not committed yet, this one waits for the same entry (Q1, Q3).
func (r *replica) answerKnownRequest(op *Operation) bool {
	if op.Request.IsZero() {
		return false
	}
	if e := r.uncommittedRequests[op.Request]; e != nil {
		r.addWaiter(waiter{sequence: e.Sequence, tag: op.Tag, deadline: op.Deadline})
		return true
	}
	switch result, applied, forgotten := r.state.Request(op.Request); {
	case applied:
		r.answer(Answer{Tag: op.Tag, Outcome: Done, Result: result})
		return true
	case forgotten:
		r.answer(Answer{Tag: op.Tag, Outcome: Forgotten})
		return true
	}
	return false
}

// appendOwnEntry gives an entry of this primary its position and time, and logs it.
func (r *replica) appendOwnEntry(e *entry.Entry) {
	e.Place(entry.Position{Sequence: r.log.last().Sequence + 1, Epoch: r.conf.Epoch}, r.clock.advance(r.g.now))
	r.appendEntry(e)
	r.indexEntry(e)
	r.queueSend()
}

// newestVersion returns the newest version of a key, uncommitted entries included. ok is false if
// the key has no value. The version's sequence is then that of the uncommitted delete, or zero.
func (r *replica) newestVersion(key []byte) (v entry.Version, ok bool, err error) {
	if e := r.uncommitted[string(key)]; e != nil {
		return e.Version(), e.Kind == entry.Put, nil
	}
	return r.state.Lookup(key)
}

// newestValue is newestVersion for a key that has a value. It returns the value too.
func (r *replica) newestValue(key []byte) ([]byte, entry.Version, error) {
	if e := r.uncommitted[string(key)]; e != nil {
		return e.Value, e.Version(), nil
	}
	value, version, _, err := r.state.Get(key)
	return value, version, err
}
