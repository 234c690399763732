package replica

import (
	"cmp"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/partition"
)

// One partition of a transaction, its home, decides whether it commits. The others, its participants, lock their keys
// and vote. An unlogged response waits for the entries that it relies on, and for the lease (see commit.go).
// A participant's Prepare locks its keys until a Finish. The home's Decide remains as the commit record until a Forget.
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
//
// A partition evaluates its part of a transaction before anyone knows which branch will be chosen, because a check may
// fail in another partition. It therefore evaluates every branch that is still possible. The vote reports their
// results, and the lock stores their writes, so that a Finish needs no second evaluation after a failover (X1).
//
// Package twophase sends the operations, and its DESIGN.md explains the rules X1 to X14.

// maxPreparedBytes limits the locks of an executor group, because no backpressure stops their Finish entries (X7).
const maxPreparedBytes = 2 * transaction.MaxBytes

// evaluatePart finds the effect of an Inspect, a Prepare or a Decide. If there is nothing to log, it votes.
func (r *replica) evaluatePart(op *Operation, ef *effect) error {
	b, err := r.fillBallot(op)
	if b == nil {
		return err
	}

	switch op.Action {
	case Prepare:
		*ef = effect{needsEntry: true, writes: slices.Concat(b.lock.Then, b.lock.Else), ballot: b}
		return nil
	case Decide:
		// The home chooses the branch, and logs an entry only if that branch writes in any partition.
		if result, hasWrites := transaction.Merge(b.vote, op.Part.Votes).Result(); hasWrites {
			ef.needsEntry = true
			ef.branch = result.Branch()
			ef.writes = b.lock.Writes(ef.branch)
			ef.result = string(result.Encode())
			return nil
		}
		r.votedOn = max(r.votedOn, b.newest)
	default:
		// The sequence of an Inspect rises with each change of a key, so a driver that sees the same sequence twice
		// knows that no key has changed (X11).
	}
	r.respondVote(op, b.vote, b.newest)
	return nil
}

// fillBallot evaluates the operation's part. It returns nil if storage fails, or the host takes the operation back.
func (r *replica) fillBallot(op *Operation) (*ballot, error) {
	b := &ballot{evaluation: r.newEvaluation(), vote: transaction.NewVote()}
	if err := b.evaluatePart(op.Part); err != nil {
		return nil, err
	}

	b.vote.OmitValues(op.Part.MaxValueSize)
	if op.Action == Inspect { // an Inspect logs nothing
		b.lock = entry.Lock{}
		b.touchedBytes = 0
	}
	if !r.group.cfg.reserve(op, Copies{Returned: b.vote.ValueBytes(), Logged: b.touchedBytes}) {
		return nil, nil
	}
	if err := b.copyValues(&op.Part.Transaction); err != nil {
		return nil, err
	}
	return b, nil
}

// respondVote gives a vote as an unlogged response. It waits until the log is committed up to sequence, because a
// failover could lose what the vote relies on (W5).
func (r *replica) respondVote(op *Operation, vote *transaction.Vote, sequence uint64) {
	r.respondUnlogged(op, sequence, Response{
		Tag:     op.Tag,
		Outcome: Voted,
		Value:   vote.Encode(),
		Result:  entry.Result{Sequence: sequence},
	})
}

// respondToKnownPrepare reports whether a Prepare was logged before, and if so responds to it. Locked keys do not
// change, so a second evaluation normally gives the same vote. But StayedAbsent may fail without need in only one of
// the two (R3). The try is then aborted, or the home could choose a branch whose writes the lock lacks (X1).
func (r *replica) respondToKnownPrepare(op *Operation) bool {
	lock := r.transactions.find(entry.Prepare, op.Part.Step.ID)
	if lock != nil && lock.endedBy == noSequence {
		switch b, err := r.fillBallot(op); {
		case err != nil:
			r.reject(op, StorageFailed)
		case b == nil: // the host has taken the operation back
		case !b.hasBranchesOf(lock.Lock()):
			r.reject(op, Aborted)
		default:
			r.respondVote(op, b.vote, lock.Sequence)
		}
		return true
	}

	_, applied, forgotten := r.state.Request(op.Request)
	hasEnded := lock != nil || applied || forgotten
	if hasEnded {
		r.reject(op, Aborted)
	}
	return hasEnded
}

// resolve tells a participant's recovery the decision.
func (r *replica) resolve(op *Operation) {
	step := &op.Part.Step
	if record := r.transactions.find(entry.Decide, step.ID); record != nil {
		branch := []byte{byte(record.Step().Branch)}
		r.respondUnlogged(op, record.Sequence, Response{Tag: op.Tag, Outcome: Decided, Value: branch})
		return
	}

	if r.conf.Epoch == step.HomeEpoch {
		r.attempts.bar(step.ID)
	}
	// The home may have voted without logging a Decide. That vote is valid only once the entries that it relies on have
	// committed, so this response, which lets the participants unlock, waits for them.
	r.respondUnlogged(op, r.votedOn, Response{Tag: op.Tag, Outcome: Aborted})
}

// endTransaction removes a lock with a Finish, or a commit record with a Forget. The entry needs no request ID, because
// a retry finds nothing left to remove.
func (r *replica) endTransaction(op *Operation) {
	step := op.Part.Step
	kind := entry.Decide
	if op.Action == Finish {
		kind = entry.Prepare
	}

	u := r.transactions.find(kind, step.ID)
	switch {
	case u == nil: // there is nothing to remove, but an abort may have overtaken its Prepare, which must not lock later
		if kind == entry.Prepare {
			r.rejectFromLockQueue(Aborted, func(w Operation) bool { return w.Action == Prepare && w.Part.Step.ID == step.ID })
		}
		r.respondUnlogged(op, noSequence, Response{Tag: op.Tag, Outcome: Done, Replicas: r.replicasWith(r.committed)})
		return
	case u.endedBy != noSequence: // an earlier attempt has logged the entry
	case kind == entry.Prepare:
		// If the node of an overdue transaction is dead, each of its waiting Prepares would lock its keys until
		// recovery. If it is alive, its drivers simply begin another try (X9).
		if isOverdue := u.age(r.loggedNow()) >= u.Step().Timeout; isOverdue {
			r.rejectFromLockQueue(Aborted, func(w Operation) bool {
				return w.Action == Prepare && w.Part.Step.ID.Origin == step.ID.Origin
			})
		}
		r.appendOwnEntry(op, r.newFinish(u.Entry, step))
	default:
		r.appendOwnEntry(op, entry.NewForget(step))
	}
	r.waiters.add(waiterFor(op, u.endedBy)) // appending the entry has set endedBy
}

// newFinish returns the entry that ends the lock of a Prepare with the step's decision.
func (r *replica) newFinish(prepare *entry.Entry, step entry.Step) *entry.Entry {
	if r.group.clusterVersion < partition.ClusterVersion6 {
		return entry.NewFinish(step, prepare.Lock().Writes(step.Branch))
	}
	return entry.NewFinishOf(prepare, step.Branch)
}

// reportOverdue asks the node to recover old locks and commit records (X9). Followers do so too, after a delay,
// because the primary's node may have no link to the other partition.
func (r *replica) reportOverdue(delay time.Duration) {
	if len(r.transactions.byID) == 0 { // the empty search took 1 % of the instructions of a PUT
		return
	}

	logged := r.loggedNow()
	isOld := func(u *unfinished) bool { return u.age(logged) >= u.Step().Timeout+delay }
	needsRecovery := func(u *unfinished) bool { return isOld(u) || r.lockQueue.mustPreempt(u, r.id) }
	for _, u := range r.transactions.takeOverdue(r.group.now, r.committed, needsRecovery) {
		overdue := Overdue{Partition: r.id, Step: *u.Step(), IsPreempted: !isOld(u)}
		r.group.out.Overdue = append(r.group.out.Overdue, overdue)
	}
}

// mustPreempt reports whether a lock may be part of a deadlock (X12). That is possible if its home is an earlier
// partition, so that its Decide waits against the lock order. Transactions with the same home still agree on an order.
// But any other transaction queued here may hold what that Decide needs, while indirectly waiting for this lock.
func (q *lockQueue) mustPreempt(u *unfinished, here partition.ID) bool {
	home := u.Step().Home
	// A commit record has no lock. The first condition excludes it, because its home is this partition.
	if home >= here || !slices.ContainsFunc(u.Lock().Keys, q.hasKey) {
		return false
	}

	return slices.ContainsFunc(q.operations, func(op Operation) bool {
		mayHoldLocks := op.Action == Prepare || op.Action == Decide
		return op.Action == TakeTurn || (mayHoldLocks && op.Part.Step.Home != home)
	})
}

// ballot is the evaluation of both branches of a part. The branches share one size limit if both write or both read,
// because they then share the entry or the response.
type ballot struct {
	evaluation
	vote *transaction.Vote
	lock entry.Lock
}

// hasBranchesOf reports whether the same branches write as in an earlier evaluation of the same part.
func (b *ballot) hasBranchesOf(earlier *entry.Lock) bool {
	return len(b.lock.Then) == len(earlier.Then) && len(b.lock.Else) == len(earlier.Else)
}

// evaluatePart evaluates the part's checks and branches. It skips Then if a check fails here. It never skips Else,
// because a check may fail in another partition.
func (b *ballot) evaluatePart(part *transaction.Part) (err error) {
	t := &part.Transaction
	if _, err = b.choose(t); err != nil {
		return err
	}

	if failed := b.result.FailedCheck; failed != transaction.NoFailedCheck {
		b.vote.FailedCheck = part.CheckIndexes[failed]
		b.vote.Current.Value = b.result.Current
		b.vote.Current.Size = b.valueBytes
	} else {
		b.vote.Then, b.lock.Then, err = b.runBranch(t.Then, part.ThenIndexes)
		if err != nil {
			return err
		}
	}

	if transaction.Writes(t.Then) != transaction.Writes(t.Else) {
		b.valueBytes = b.vote.Current.Size // the branches do not share the size limit, so Then no longer counts
	}
	b.vote.Else, b.lock.Else, err = b.runBranch(t.Else, part.ElseIndexes)
	return err
}

// runBranch evaluates a branch up to its first rejected operation. It returns no writes for a rejected branch.
func (b *ballot) runBranch(
	branch []transaction.Op, indexes []int,
) (effects []transaction.Effect, writes []entry.Entry, err error) {
	touchedBefore := b.touchedBytes
	for i := range branch {
		e := transaction.Effect{Index: indexes[i], Writes: branch[i].Writes()}
		bytesBefore := b.valueBytes
		writes, e.Rejection, err = b.runOne(writes, &branch[i], &e.OperationResult)
		if err != nil {
			return nil, nil, err
		}

		if e.Rejection != transaction.NotRejected {
			b.valueBytes = bytesBefore     // the vote still contains the earlier effects
			b.touchedBytes = touchedBefore // none of the branch's writes is logged
			e.Value = nil
			return append(effects, e), nil, nil
		}
		e.Size = b.valueBytes - bytesBefore
		effects = append(effects, e)
	}
	return effects, writes, nil
}

// copyValues fills in the values that the lock's touches write again, and those that the vote returns.
func (b *ballot) copyValues(t *transaction.Transaction) error {
	if current := b.vote.Current.Value; current != nil {
		if err := b.state.copyReturned(t.Checks[b.result.FailedCheck].Key, current); err != nil {
			return err
		}
	}
	if err := b.copyBranch(t.Then, b.vote.Then, b.lock.Then); err != nil {
		return err
	}
	return b.copyBranch(t.Else, b.vote.Else, b.lock.Else)
}

func (b *ballot) copyBranch(branch []transaction.Op, effects []transaction.Effect, writes []entry.Entry) error {
	for i := range effects {
		if err := b.state.copyReturned(branch[i].Key, effects[i].Value); err != nil {
			return err
		}
	}
	return b.state.copyTouched(writes)
}

// Every replica tracks the locks and commit records in its state and its log, whatever its role. A new primary
// therefore knows them immediately, and a secondary's readers see the locks too (X2). A lock or record is in effect
// from when its entry is appended until its Finish or Forget is applied. It never times out, because its transaction
// may have committed. Its age only triggers a recovery (X9).
//
// A write waits for the lock of its key, or it could change a value that a vote relies on. A read waits if the lock may
// change its key, or it could see half of a transaction (X3). A Prepare does not overtake an operation that waits for
// one of its keys, because a series of transactions could otherwise starve that operation.

// unfinished is a lock or a commit record.
type unfinished struct {
	*entry.Entry        // the Prepare or the Decide
	endedBy      uint64 // the sequence of its unapplied Finish or Forget, or noSequence
	reportedAt   Time   // when the replica last requested its recovery, or NoTime
}

// age returns how long ago the entry was logged.
func (u *unfinished) age(now entry.LoggedTime) time.Duration {
	return time.Duration(max(now, u.LoggedAt)-u.LoggedAt) * time.Millisecond
}

// transactionTable tracks the locks and commit records in a replica's state and log.
type transactionTable struct {
	byID  map[entry.TransactionID]*unfinished
	locks lockTable
}

// reset replaces the table's contents with the unfinished entries of a state.
func (t *transactionTable) reset(entries []*entry.Entry) {
	for id := range t.byID {
		t.remove(id)
	}
	for _, e := range entries {
		t.appended(e)
	}
}

// appended updates the table for an entry that was appended to the log.
func (t *transactionTable) appended(e *entry.Entry) {
	switch e.Kind {
	case entry.Prepare, entry.Decide:
		if t.byID == nil {
			t.byID = map[entry.TransactionID]*unfinished{}
		}
		t.byID[e.Step().ID] = &unfinished{Entry: e}
		t.locks.adjust(e, +1)
	case entry.Finish, entry.Forget:
		t.setEnd(e.Step().ID, e.Sequence)
	default: // the entry is not part of two-phase commit
	}
}

// truncated updates the table for an entry that was removed from the log.
func (t *transactionTable) truncated(e *entry.Entry) {
	switch e.Kind {
	case entry.Prepare, entry.Decide:
		t.remove(e.Step().ID)
	case entry.Finish, entry.Forget:
		t.setEnd(e.Step().ID, noSequence)
	default: // the entry is not part of two-phase commit
	}
}

// applied updates the table for an entry whose values are now readable.
func (t *transactionTable) applied(e *entry.Entry) {
	if e.Kind == entry.Finish || e.Kind == entry.Forget {
		t.remove(e.Step().ID)
	}
}

func (t *transactionTable) setEnd(id entry.TransactionID, sequence uint64) {
	if u := t.byID[id]; u != nil {
		u.endedBy = sequence
	}
}

func (t *transactionTable) remove(id entry.TransactionID) {
	if u := t.byID[id]; u != nil {
		delete(t.byID, id)
		t.locks.adjust(u.Entry, -1)
	}
}

// find returns a transaction's Prepare or Decide entry, depending on kind, or nil if there is none.
func (t *transactionTable) find(kind entry.Kind, id entry.TransactionID) *unfinished {
	if u := t.byID[id]; u != nil && u.Kind == kind {
		return u
	}
	return nil
}

// Overdue is a lock or a commit record whose driver may have failed (X9), or a lock that is preempted because it may be
// part of a deadlock (X12).
type Overdue struct {
	Partition   partition.ID // the partition holds a commit record if it is the step's home, and a lock otherwise
	Step        entry.Step
	IsPreempted bool
}

// RecoveryInterval is how often a replica reports an Overdue again.
const RecoveryInterval = time.Second

// takeOverdue returns the committed entries whose recovery is due, in the order of the log. It does not return them
// again for RecoveryInterval.
func (t *transactionTable) takeOverdue(now Time, committed uint64, needsRecovery func(*unfinished) bool) []*unfinished {
	var due []*unfinished
	for _, u := range t.byID {
		isDue := u.Sequence <= committed && u.endedBy == noSequence && needsRecovery(u)
		if isDue && (u.reportedAt == NoTime || now.Sub(u.reportedAt) >= RecoveryInterval) {
			u.reportedAt = now
			due = append(due, u)
		}
	}
	slices.SortFunc(due, func(a, b *unfinished) int { return cmp.Compare(a.Sequence, b.Sequence) })
	return due
}

// TransactionStatus describes a replica's unfinished transactions.
type TransactionStatus struct {
	Locks, CommitRecords int
	LockedKeys           int
	OldestLock           time.Duration // the age of the oldest lock, in logged time
	OldestLockHome       partition.ID  // that lock waits for this partition
}

func (t *transactionTable) status(now entry.LoggedTime) TransactionStatus {
	s := TransactionStatus{LockedKeys: len(t.locks.keys)}
	oldest := noSequence
	for _, u := range t.byID {
		if u.Kind == entry.Decide {
			s.CommitRecords++
			continue
		}

		s.Locks++
		if oldest == noSequence || u.Sequence < oldest {
			oldest = u.Sequence
			s.OldestLock = u.age(now)
			s.OldestLockHome = u.Step().Home
		}
	}
	return s
}

// lockBytes accounts for the size of the locks in an executor group.
type lockBytes struct {
	total int
	byID  map[entry.TransactionID]int
}

func (b *lockBytes) add(id entry.TransactionID, bytes int) {
	if b.byID == nil {
		b.byID = map[entry.TransactionID]int{}
	}
	b.total += bytes
	b.byID[id] += bytes
	if b.byID[id] == 0 {
		delete(b.byID, id)
	}
}

// countedAgainst returns the size of the locks that count against a transaction's next Prepare. The transaction's own
// locks are exempt, or the largest transactions could never commit. The exemption is capped, because a Prepare logs the
// values that it touches, and only the home notices when their total across all partitions is too large.
func (b *lockBytes) countedAgainst(id entry.TransactionID) int {
	return b.total - min(b.byID[id], transaction.MaxEncodedBytes)
}

// lockTable indexes the locked keys of a replica.
type lockTable struct {
	// keys counts the locks on each key. A follower may receive a key's next Prepare before it applies a Finish.
	keys       map[string]int
	written    map[string]int // like keys, but only the locks that may change their key
	published  DirtyKeys      // the written keys, for readers outside the executor
	groupBytes *lockBytes     // the size of all locks of the executor group
	hasFreed   bool           // a lock or a turn has ended since the waiting operations were last retried
	// expired lists the keys that a sweep found locked, in order. Storage reports them again only after a flush.
	expired []string
}

// adjust adds the lock of an entry if delta is +1, and removes it if delta is -1. It ignores entries without a lock.
func (l *lockTable) adjust(e *entry.Entry, delta int) {
	if e.Lock() == nil {
		return
	}
	if l.keys == nil {
		l.keys = map[string]int{}
		l.written = map[string]int{}
	}

	l.groupBytes.add(e.Step().ID, delta*e.Size())
	for _, key := range e.Lock().Keys {
		l.adjustKey(l.keys, key, delta)
	}
	for _, key := range e.Lock().WrittenKeys() {
		l.published.count(key, delta)
		l.adjustKey(l.written, key, delta)
	}
}

// adjustKey changes a key's count in l.keys or l.written, and sets hasFreed if the count reaches zero.
func (l *lockTable) adjustKey(counts map[string]int, key []byte, delta int) {
	counts[string(key)] += delta
	if counts[string(key)] == 0 {
		delete(counts, string(key))
		l.hasFreed = true
	}
}

// mayChange reports whether a lock contains a pending write of the key.
func (l *lockTable) mayChange(key []byte) bool { return l.written[string(key)] > 0 }

func (l *lockTable) isLocked(key []byte) bool { return l.keys[string(key)] > 0 }

// deferExpiry remembers a locked key, so that the sweep can revisit it when the lock ends.
func (l *lockTable) deferExpiry(key []byte) {
	if at, isKnown := slices.BinarySearch(l.expired, string(key)); !isKnown {
		l.expired = slices.Insert(l.expired, at, string(key))
	}
}

// takeExpired removes and returns up to limit deferred keys that are no longer locked.
func (l *lockTable) takeExpired(limit int) (freed []string) {
	l.expired = slices.DeleteFunc(l.expired, func(key string) bool {
		isTaken := l.keys[key] == 0 && len(freed) < limit
		if isTaken {
			freed = append(freed, key)
		}
		return isTaken
	})
	return freed
}

// blocks reports whether one of the operation's keys is locked. Any lock blocks a Remember, because a restore requires
// that no client's write follows that entry.
func (l *lockTable) blocks(op *Operation) bool {
	return len(l.keys) > 0 && (op.Action == Remember || hasKeyOf(l.keys, op))
}

// hasKeyOf reports whether any key of the operation has a positive count in keys.
func hasKeyOf(keys map[string]int, op *Operation) bool {
	if len(keys) == 0 {
		return false
	}
	for key := range op.keys {
		if keys[string(key)] > 0 {
			return true
		}
	}
	return false
}
