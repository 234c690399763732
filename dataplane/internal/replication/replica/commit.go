package replica

import (
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/invariant"
	"github.com/holdfast-io/holdfast/partition"
)

// An entry commits when it is on the disk of every in-sync replica, and at least min-in-sync replicas are in sync. Any
// of them may be the next primary, so each must have every acknowledged write (W3). The primary applies an entry before
// it responds, so a later read finds the value. commitLimit implements the whole rule, including these cases:
//
//   - During a change, the replicas of both configurations count, because the map may contain either one (C2).
//   - Commits wait while a process outside those configurations may hold a read grant, because that process would
//     serve old values (C3, L6).
//   - A new primary commits earlier entries only together with its no-op entry. Until every replica stores that entry,
//     a later takeover could prefer another log, and replace them (T3).
//   - The epoch must be on disk, or a crash could return this replica to an earlier one (W4).
//
// An operation that has logged an entry, or whose response relies on one, gets its result only after that entry is
// committed and applied (W3, W5). Until then it is a waiter. Each waiter is removed when it gets its response, so no
// operation gets two.

// WaitCause is the reason why a primary does not commit its next entry.
type WaitCause uint8

const (
	// NoWait means that nothing prevents a commit.
	NoWait WaitCause = iota
	// WaitTakeover means that a new primary waits for promises to expire, or compares logs (L4, T1).
	WaitTakeover
	// WaitGrants means that a process may hold a read grant, although commits do not need its
	// acknowledgement (C3, L6).
	WaitGrants
	// WaitMinInSync means that too few replicas are in sync (W3, C2).
	WaitMinInSync
	// WaitEpoch means that the primary's epoch is not on its disk yet (W4).
	WaitEpoch
	// WaitOwnDisk means that the primary has not synced an entry yet (W3).
	WaitOwnDisk
	// WaitReplica means that a replica has not acknowledged an entry. The replica is in sync, or the
	// change in flight adds it (W3, C2).
	WaitReplica
	// WaitLearner means that a learner that is about to catch up has not acknowledged an entry (K2).
	WaitLearner
	// WaitHold means that a backup has briefly suspended the primary's commits (B1).
	WaitHold
)

var waitCauseNames = [...]string{
	NoWait:        "nothing",
	WaitTakeover:  "the takeover",
	WaitGrants:    "the expiry of read grants",
	WaitMinInSync: "more in-sync replicas",
	WaitEpoch:     "the epoch on disk",
	WaitOwnDisk:   "the primary's disk",
	WaitReplica:   "a replica",
	WaitLearner:   "a learner",
	WaitHold:      "the end of a hold",
}

// String returns what the primary waits for.
func (c WaitCause) String() string { return waitCauseNames[c] }

// CommitWait describes what a primary is waiting for before it can commit more entries.
type CommitWait struct {
	Cause WaitCause
	Node  partition.NodeID // WaitReplica, WaitLearner: the node that is furthest behind
}

// commitLimit returns the last entry that the primary may commit now, and the reason why later entries must wait. It
// changes no state.
func (r *replica) commitLimit() (uint64, CommitWait) {
	switch {
	case r.role < Committing:
		return r.committed, CommitWait{Cause: WaitTakeover}
	case r.group.now < r.commitsBlockedUntil: // this case precedes the others, so that a tick retries the commit
		return r.committed, CommitWait{Cause: WaitGrants}
	case r.isBelowMinInSync():
		return r.committed, CommitWait{Cause: WaitMinInSync}
	case !r.isEpochDurable():
		return r.committed, CommitWait{Cause: WaitEpoch}
	case r.hold.isActive():
		return r.committed, CommitWait{Cause: WaitHold}
	}

	upTo, wait := r.replicatedUpTo(r.durable)
	switch {
	case upTo < r.takeover.noopSequence: // a new primary commits nothing before its no-op entry (T3)
		return r.committed, wait
	case upTo == r.log.last().Sequence:
		return upTo, CommitWait{Cause: NoWait}
	}
	return upTo, wait
}

// replicatedUpTo returns the last entry that is on all disks that commits wait for, and which disk is furthest behind.
func (s *replicaSet) replicatedUpTo(durable uint64) (uint64, CommitWait) {
	upTo := durable
	wait := CommitWait{Cause: WaitOwnDisk}
	for _, pr := range s.progress {
		if pr.match >= upTo {
			continue
		}
		switch {
		case s.mustWaitFor(pr):
			upTo = pr.match
			wait = CommitWait{Cause: WaitReplica, Node: pr.node}
		case pr.approach.isAwaited(): // the learner has almost caught up (K2)
			upTo = pr.match
			wait = CommitWait{Cause: WaitLearner, Node: pr.node}
		}
	}
	return upTo, wait
}

func (r *replica) maybeCommit() {
	if r.role == Committing {
		r.maybeEndPostponement()
	}

	upTo, wait := r.commitLimit()
	if wait.Cause == WaitGrants {
		r.hasBlockedEntries = true
	}
	if upTo > r.committed {
		r.commit(upTo)
	}
}

// commit commits and applies the entries up to upTo, and responds to their operations.
func (r *replica) commit(upTo uint64) {
	r.assertMayCommit(upTo)

	r.applyTo(upTo)
	r.newest.removeUpTo(upTo)
	endsTakeover := r.role == Committing
	if endsTakeover {
		r.role = Serving
		r.publish()
	}

	r.respondToWaiters(upTo)
	if r.transactions.locks.hasFreed {
		r.retryLockQueue()
	}
	if endsTakeover {
		r.retryQueues()
	} else {
		r.retryStalled()
	}

	if r.mayAnnounceCommits() {
		r.queueSend()
	}
}

// applyTo marks the entries up to sequence as committed, and applies them. If a hash check asks for the hash at an
// earlier sequence, applyTo stops there first to report it.
func (r *replica) applyTo(sequence uint64) {
	r.committed = max(r.committed, sequence)
	if at := r.hashSequence(); r.applied < at && at < r.committed {
		r.apply(at)
		r.maybeReportHash()
	}
	if r.applied < r.committed {
		r.apply(r.committed)
		r.maybeReportHash()
	}
}

// maxReusedWaiters is the size of the largest array of waiters that a replica keeps for its next writes.
const maxReusedWaiters = 4

// waiter is an operation whose response waits until the log is committed up to sequence.
type waiter struct {
	sequence uint64
	tag      any
	deadline Time
	unlogged *Response // the response if nothing was logged (W5), or nil if the operation logged the entry at sequence
}

// hasLoggedEntry reports whether the operation waits for its own entry, rather than for one that it has only read.
func (w *waiter) hasLoggedEntry() bool { return w.unlogged == nil }

func waiterFor(op *Operation, sequence uint64) waiter {
	return waiter{sequence: sequence, tag: op.Tag, deadline: op.Deadline}
}

// waiterList is sorted by sequence.
type waiterList []waiter

// add searches from the end, because a new waiter is nearly always the last.
func (l *waiterList) add(w waiter) {
	at := len(*l)
	for at > 0 && (*l)[at-1].sequence > w.sequence {
		at--
	}
	*l = slices.Insert(*l, at, w)
}

// respondToWaiters responds to the operations that waited for entries up to sequence.
func (r *replica) respondToWaiters(sequence uint64) {
	n := 0
	for n < len(r.waiters) && r.waiters[n].sequence <= sequence {
		n++
	}
	done := r.waiters[:n]
	r.waiters = r.waiters[n:]

	for _, w := range done {
		if !w.hasLoggedEntry() {
			r.respondUnderLease(w)
			continue
		}
		r.respondCommitted(w.tag, r.log.at(w.sequence).Result())
	}

	clear(done) // the tags are freed, although the array may stay
	if len(r.waiters) == 0 {
		r.waiters = nil
		if cap(done) <= maxReusedWaiters {
			r.waiters = done[:0]
		}
	}
}

// respondCommitted responds to a write whose entry is committed. The response counts the other in-sync replicas that
// have acknowledged the entry to this primary, because the map of the client's node may be outdated (W6).
func (r *replica) respondCommitted(tag any, result entry.Result) {
	r.respond(Response{Tag: tag, Outcome: Done, Result: result, Replicas: r.replicasWith(result.Sequence)})
}

// Some operations log nothing: a write whose condition fails, a delete or touch of an absent key, a
// read of an expired value. Such an unlogged response is a read at the moment when the operation was
// evaluated. Later entries of the key do not change the response (W5).
//
// An unlogged response is given when two things hold:
//
//   - The entries that the response relies on are committed, by this primary, in the same epoch.
//   - The lease holds after that commit. This proves that no other primary has served, and that every write that was
//     acknowledged before the operation arrived was in this log at the evaluation.
//
// A higher epoch voids an unlogged response, even if the primary stays the same. A response names its epoch,
// and so proves that no attempt in an earlier epoch was logged (Q4). An older evaluation is no such proof:
// another attempt may have been logged after it.

// respondUnlogged responds once the log is committed up to sequence, which is the newest entry
// that the response relies on.
func (r *replica) respondUnlogged(op *Operation, sequence uint64, response Response) {
	w := waiterFor(op, sequence)
	w.unlogged = &response
	if sequence > r.committed {
		r.waiters.add(w)
		return
	}
	r.respondUnderLease(w)
}

// respondUnderLease gives an unlogged response now, or when the primary has a lease.
func (r *replica) respondUnderLease(w waiter) {
	invariant.Assert(w.sequence <= r.committed, "an unlogged response or a vote relies only on committed entries (W5, X1)", r)

	if !r.hasLease() {
		r.leaseWaiters = append(r.leaseWaiters, w)
		return
	}
	r.respondLeased(*w.unlogged)
}

// retryLeaseWaiters gives the responses that waited for the lease.
func (r *replica) retryLeaseWaiters() {
	waiting := r.leaseWaiters
	r.leaseWaiters = nil
	for _, w := range waiting {
		r.respondUnderLease(w)
	}
}

// rejectUnlogged rejects all operations whose unlogged responses wait. Nothing was logged for these operations,
// so their senders may retry.
func (r *replica) rejectUnlogged() {
	rejectIfUnlogged := func(w waiter) (isRejected bool) {
		if w.hasLoggedEntry() {
			return false
		}
		r.respond(Response{Tag: w.tag, Outcome: NotPrimary, Configuration: r.conf})
		return true
	}
	r.waiters = slices.DeleteFunc(r.waiters, rejectIfUnlogged)
	r.leaseWaiters = slices.DeleteFunc(r.leaseWaiters, rejectIfUnlogged)
}
