package replica

import (
	"bytes"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
)

// One partition of a transaction, its home, decides whether it commits. The others, its participants, lock their keys
// and vote. A verdict is a response that waits for the entries that it relies on, and for the lease (see read.go).
//
// The commit of the home's Decide is the only event that commits a transaction across partitions (X4). A participant
// votes only when its lock is committed, with the writes of both branches, so no failover keeps it from finishing (X1).
// A repeated Prepare never locks again after its Finish, or the writes could be applied twice.
//
// A Resolve that finds no commit record returns "aborted", so no Decide may follow it. The home bars that Decide in
// memory. That suffices because a Decide is logged only in the epoch that it names, and a restart ends the epoch (X5).
//
// Backpressure rejects no Finish, Resolve or Forget, because keys would stay locked. It stops new Prepares instead
// (X7).

// twoPhase is a primary as a participant or the home of transactions across partitions. Package twophase sends the
// operations, and its DESIGN.md explains the rules X1 to X14.
type twoPhase struct{ *replica }

// maxPreparedBytes limits the locks of an executor group, because no backpressure stops their Finish entries (X7).
const maxPreparedBytes = 2 * transaction.MaxBytes

func (p twoPhase) handle(op *Operation) {
	if p.role < Serving {
		p.queue = append(p.queue, *op)
		return
	}

	switch op.Action {
	case Inspect:
		p.inspect(op)
	case Prepare:
		p.prepare(op)
	case Decide:
		p.decide(op)
	case Resolve:
		p.resolve(op)
	case Finish:
		p.end(op, entry.Prepare)
	default: // Forget
		p.end(op, entry.Decide)
	}
}

// inspect votes without locking. The verdict carries a sequence that rises with each change of a key, so a driver that
// sees the same sequence twice knows that no key has changed (X11).
func (p twoPhase) inspect(op *Operation) {
	if !p.beginEvaluation(op) {
		return
	}
	b := p.evaluate(op)
	if b == nil {
		return
	}

	// An absent key has no sequence of its own. Its deletion is no later than the last one that this primary knows of,
	// or else precedes the no-op entry.
	if b.hasAbsentKey {
		b.newest = max(b.newest, p.noopSequence, p.lastDelete)
	}
	p.respondVote(op, b.vote, b.newest)
}

// prepare locks a participant's keys, and votes.
func (p twoPhase) prepare(op *Operation) {
	if p.respondToKnownPrepare(op) || p.respondToKnownIdempotencyKey(op) {
		return
	}

	if !p.mayAcquireKeys(op) {
		if op.Part.MayWait {
			p.queueForLock(op)
		} else {
			p.respond(Response{Tag: op.Tag, Outcome: Aborted})
		}
		return
	}
	if p.group.preparedBytes.countedAgainst(op.Part.Step.ID) > maxPreparedBytes {
		p.respond(Response{Tag: op.Tag, Outcome: Overloaded})
		return
	}

	if !p.beginEvaluation(op) {
		return
	}
	b := p.evaluate(op)
	if b == nil || !p.admitWrites(op, slices.Concat(b.lock.Then, b.lock.Else)) {
		return
	}
	p.logPrepare(op, b)
}

// logPrepare logs the lock of an evaluated part. The vote waits until that entry commits (X1).
func (p twoPhase) logPrepare(op *Operation, b *ballot) {
	sortedKeys := slices.SortedFunc(op.Transaction.Keys, bytes.Compare)
	b.lock.Keys = slices.CompactFunc(sortedKeys, bytes.Equal)
	e := entry.NewPrepare(op.Part.Step, b.lock)
	e.Request = op.Request
	e.LowestOpen = op.LowestOpen
	p.appendOwnEntry(op, e)
	p.respondVote(op, b.vote, e.Sequence)
}

// respondToKnownPrepare reports whether a Prepare was logged before, and if so responds to it. Locked keys do not
// change, so a second evaluation gives the same vote.
func (p twoPhase) respondToKnownPrepare(op *Operation) bool {
	lock := p.transactions.find(entry.Prepare, op.Part.Step.ID)
	if lock != nil && lock.endedBy == noSequence {
		if b := p.evaluate(op); b != nil {
			p.respondVote(op, b.vote, lock.Sequence)
		}
		return true
	}

	_, applied, forgotten := p.state.Request(op.Request)
	hasEnded := lock != nil || applied || forgotten
	if hasEnded {
		p.respond(Response{Tag: op.Tag, Outcome: Aborted})
	}
	return hasEnded
}

// decide chooses the branch at the home. It logs an entry only if the branch writes in any partition.
func (p twoPhase) decide(op *Operation) {
	step := op.Part.Step
	if p.respondToKnownRequest(op) {
		return
	}
	if _, isBarred := p.attempts[entry.RequestID(step.ID)]; isBarred || step.HomeEpoch != p.conf.Epoch {
		p.respondUnlogged(op, noSequence, Response{Tag: op.Tag, Outcome: Aborted})
		return
	}
	if p.respondToKnownIdempotencyKey(op) || !p.beginEvaluation(op) {
		return
	}

	b := p.evaluate(op)
	if b == nil {
		return
	}
	result, hasWrites := transaction.Merge(b.vote, op.Part.Votes).Result()
	if !hasWrites {
		p.votedOn = max(p.votedOn, b.newest)
		p.respondVote(op, b.vote, b.newest)
		return
	}

	step.Branch = result.Branch()
	own := b.lock.Writes(step.Branch)
	if p.admitWrites(op, own) {
		p.logTransaction(op, entry.NewDecide(step, string(result.Encode()), own))
	}
}

// resolve tells a participant's recovery the decision.
func (p twoPhase) resolve(op *Operation) {
	step := &op.Part.Step
	if p.conf.Epoch < step.HomeEpoch {
		p.queue = append(p.queue, *op)
		return
	}

	if record := p.transactions.find(entry.Decide, step.ID); record != nil {
		branch := []byte{byte(record.Step().Branch)}
		p.respondUnlogged(op, record.Sequence, Response{Tag: op.Tag, Outcome: Decided, Value: branch})
		return
	}

	if p.conf.Epoch == step.HomeEpoch {
		const anyAttempt = 1
		p.recordAttempt(entry.RequestID(step.ID), anyAttempt) // this bars the Decide for the rest of the epoch
	}
	// The home may have voted without logging a Decide. That vote is valid only once the entries that it relies on have
	// committed, so this response, which lets the participants unlock, waits for them.
	p.respondUnlogged(op, p.votedOn, Response{Tag: op.Tag, Outcome: Aborted})
}

// end removes a lock with a Finish if kind is entry.Prepare, or a commit record with a Forget if it is entry.Decide.
func (p twoPhase) end(op *Operation, kind entry.Kind) {
	step := op.Part.Step
	switch u := p.transactions.find(kind, step.ID); {
	case p.isCommitStalled():
		p.queue = append(p.queue, *op)
	case u == nil: // there is nothing to remove, but an abort may have overtaken its Prepare, which must not lock later
		if kind == entry.Prepare {
			p.rejectWaiting(Aborted, func(w Operation) bool { return w.Action == Prepare && w.Part.Step.ID == step.ID })
		}
		p.respondUnlogged(op, noSequence, Response{Tag: op.Tag, Outcome: Done, Replicas: p.replicasWith(p.committed)})
	case u.endedBy != noSequence: // an earlier attempt has logged the entry
		p.addWaiter(waiter{sequence: u.endedBy, tag: op.Tag, deadline: op.Deadline})
	case kind == entry.Prepare:
		if isOverdue := u.age(p.loggedNow()) >= u.Step().Timeout; isOverdue {
			p.rejectWaitingPrepares(step.ID)
		}
		p.logEnd(op, entry.NewFinish(step, u.Lock().Writes(step.Branch)))
	default:
		p.logEnd(op, entry.NewForget(step))
	}
}

// rejectWaitingPrepares rejects the waiting Prepares from the node of an overdue transaction. If that node is dead,
// each of them would lock its keys until recovery. If it is alive, its drivers simply begin another try (X9).
func (p twoPhase) rejectWaitingPrepares(overdue entry.TransactionID) {
	p.rejectWaiting(Aborted, func(w Operation) bool {
		return w.Action == Prepare && w.Part.Step.ID.Origin == overdue.Origin
	})
}

// logEnd logs a Finish or a Forget. The entry needs no request ID, because a retry finds nothing left to remove.
func (p twoPhase) logEnd(op *Operation, e *entry.Entry) {
	p.appendOwnEntry(op, e)
	p.addWaiter(waiter{sequence: e.Sequence, tag: op.Tag, deadline: op.Deadline})
}

// reportOverdue asks the node to recover old locks and commit records (X9). Followers do so too, after a delay,
// because the primary's node may have no link to the other partition.
func (p twoPhase) reportOverdue(delay time.Duration) {
	if len(p.transactions.byID) == 0 { // the empty search took 1 % of the instructions of a PUT
		return
	}

	logged := p.loggedNow()
	isOld := func(u *unfinished) bool { return u.age(logged) >= u.Step().Timeout+delay }
	needsRecovery := func(u *unfinished) bool { return isOld(u) || p.mustPreempt(u) }
	for _, u := range p.transactions.takeOverdue(p.group.now, p.committed, needsRecovery) {
		overdue := Overdue{Partition: p.id, Step: *u.Step(), IsPreempted: !isOld(u)}
		p.group.out.Overdue = append(p.group.out.Overdue, overdue)
	}
}

// mustPreempt reports whether a lock may be part of a deadlock (X12). That is possible if its home is an earlier
// partition, so that its Decide waits against the lock order. Transactions with the same home still agree on an order.
// But any other transaction queued here may hold what that Decide needs, while indirectly waiting for this lock.
func (p twoPhase) mustPreempt(u *unfinished) bool {
	home := u.Step().Home
	// A commit record has no lock. The first condition excludes it, because its home is this partition.
	if home >= p.id || !slices.ContainsFunc(u.Lock().Keys, p.lockQueue.hasKey) {
		return false
	}

	return slices.ContainsFunc(p.lockQueue.operations, func(op Operation) bool {
		mayHoldLocks := op.Action == Prepare || op.Action == Decide
		return op.Action == TakeTurn || (mayHoldLocks && op.Part.Step.Home != home)
	})
}

// respondVote gives a vote as a verdict. It waits until the log is committed up to sequence, because a failover could
// lose what the vote relies on (W5).
func (p twoPhase) respondVote(op *Operation, vote *transaction.Vote, sequence uint64) {
	p.respondUnlogged(op, sequence, Response{
		Tag:     op.Tag,
		Outcome: Voted,
		Value:   vote.Encode(),
		Result:  entry.Result{Sequence: sequence},
	})
}

// evaluate evaluates the operation's part. It returns nil if it has responded that storage failed, or if the driver
// has taken the operation back.
func (p twoPhase) evaluate(op *Operation) *ballot {
	b := &ballot{evaluation: newEvaluation(p.replica), vote: transaction.NewVote()}
	if err := b.evaluatePart(op.Part); err != nil {
		p.respond(Response{Tag: op.Tag, Outcome: StorageFailed})
		return nil
	}

	b.vote.OmitValues(op.Part.MaxValueSize)
	if op.Action == Inspect { // an Inspect logs nothing
		b.lock = entry.Lock{}
		b.touchedBytes = 0
	}
	if !p.reserve(op, Copies{Returned: b.vote.ValueBytes(), Logged: b.touchedBytes}) {
		return nil
	}
	if err := b.copyValues(&op.Part.Transaction); err != nil {
		p.respond(Response{Tag: op.Tag, Outcome: StorageFailed})
		return nil
	}
	return b
}
