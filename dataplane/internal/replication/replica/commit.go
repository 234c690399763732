package replica

import (
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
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
	case r.group.now < r.commitsBlockedUntil: // this case precedes the others, so that unblockCommits is armed
		return r.committed, CommitWait{Cause: WaitGrants}
	case r.isBelowMinInSync():
		return r.committed, CommitWait{Cause: WaitMinInSync}
	case !r.isEpochDurable():
		return r.committed, CommitWait{Cause: WaitEpoch}
	case r.isHeld():
		return r.committed, CommitWait{Cause: WaitHold}
	}

	upTo, wait := r.replicatedUpTo()
	switch {
	case upTo < r.noopSequence: // a new primary commits nothing before its no-op entry (T3)
		return r.committed, wait
	case upTo == r.log.last().Sequence:
		return upTo, CommitWait{Cause: NoWait}
	}
	return upTo, wait
}

// replicatedUpTo returns the last entry that is on all disks that commits wait for, and which disk is furthest behind.
func (r *replica) replicatedUpTo() (uint64, CommitWait) {
	upTo := r.durable
	wait := CommitWait{Cause: WaitOwnDisk}
	for _, pr := range r.progress {
		if pr.match >= upTo {
			continue
		}
		switch {
		case r.mustWaitFor(pr):
			upTo = pr.match
			wait = CommitWait{Cause: WaitReplica, Node: pr.node}
		case pr.approach.isAwaited(): // the learner has almost caught up (K2)
			upTo = pr.match
			wait = CommitWait{Cause: WaitLearner, Node: pr.node}
		}
	}
	return upTo, wait
}

// maybeCommit commits the entries that commitLimit allows.
func (r *replica) maybeCommit() {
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
	r.unindexUpTo(upTo)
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
		r.retryQueue()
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
		r.applyAtOnce(at)
	}
	r.applyAtOnce(r.committed)
}

// applyAtOnce applies the entries up to sequence. Unlike applyTo, it does not stop for a hash check.
func (r *replica) applyAtOnce(sequence uint64) {
	if sequence <= r.applied {
		return
	}

	entries := r.log.between(r.applied, sequence)
	r.state.Apply(entries)
	for _, e := range entries {
		r.dirtyKeys.remove(e) // this follows Apply, or a reader could take the old value for the newest (R1)
		r.transactions.applied(e)
	}
	r.applied = sequence
	r.maybeReportHash()
}

// hashSequence returns the sequence whose hash is requested from this replica, or noSequence.
func (r *replica) hashSequence() uint64 {
	if r.role == Secondary {
		return r.hashRequest.Sequence
	}
	return r.hashCheck.sequence
}

// maybeReportHash reports the requested hash if exactly the entries up to its sequence are applied.
func (r *replica) maybeReportHash() {
	sequence := r.hashSequence()
	if sequence == noSequence || r.applied != sequence {
		return
	}

	hash := r.state.Hash()
	if r.role != Secondary {
		r.hashCheck.hashes[r.self()] = hash
		return
	}
	r.send(r.conf.Primary, Message{Kind: HashReply, Last: r.hashRequest, Hash: hash})
	r.hashRequest = entry.Position{}
}

// mustWaitFor reports whether commits need the replica's acknowledgement, and reads need its lease: the
// replica is in the configuration's in-sync set, or in the set of the change in flight (C2).
func (r *replica) mustWaitFor(pr *progress) bool {
	if pr.inSync {
		return true
	}
	if r.change == nil {
		return false
	}
	_, ok := partition.FindReplica(r.change.Replicas, pr.node)
	return ok
}

// isBelowMinInSync reports whether too few replicas are in sync to commit anything. The number is that of the current
// epoch, because the coordinators use that number to decide which removed replicas stay eligible (C10).
func (r *replica) isBelowMinInSync() bool { return r.inSyncCount() < r.conf.MinInSync }

// inSyncCount returns the number of replicas that min-in-sync is compared with. While a change is
// in flight, a replica counts only if both configurations have it (C2).
//
// If the change only removes replicas, and all these replicas respond again, the whole old set counts.
// An entry still needs every replica of that set. If the removal happens and the set falls below
// min-in-sync, the removed replicas stay eligible (C5). So each copy that the map may rely on has the
// entry.
func (r *replica) inSyncCount() int {
	if r.change == nil || r.change.allRespond {
		return len(r.conf.Replicas)
	}

	n := 0
	for _, c := range r.conf.Replicas {
		if slices.Contains(r.change.Replicas, c) {
			n++
		}
	}
	return n
}

// updateCommitBlock recomputes until when commits are blocked: until every grant has expired whose holder is not
// required to acknowledge them.
func (r *replica) updateCommitBlock() {
	if !r.isActingPrimary() {
		return
	}

	r.commitsBlockedUntil = NoTime
	for _, g := range r.grants {
		pr := r.progressOf(g.node)
		holderAcks := pr != nil && r.mustWaitFor(pr) && g.holder == r.group.peers[g.node].Incarnation
		if !holderAcks {
			r.commitsBlockedUntil = max(r.commitsBlockedUntil, g.until)
		}
	}
	if r.unknownGrantsUntil > r.group.now && !r.waitsForAllNodes() {
		r.commitsBlockedUntil = max(r.commitsBlockedUntil, r.unknownGrantsUntil)
	}
}

// waitsForAllNodes reports whether commits need the acknowledgement of every node in the map. Then
// no other node can hold a grant.
func (r *replica) waitsForAllNodes() bool {
	for i := range r.group.current.Nodes {
		id := r.group.current.Nodes[i].ID
		if id == r.self() {
			continue
		}
		if pr := r.progressOf(id); pr == nil || !r.mustWaitFor(pr) {
			return false
		}
	}
	return true
}

// unblockCommits commits the waiting entries once the blocking grants have expired.
func (r *replica) unblockCommits() {
	if r.hasBlockedEntries && r.group.now >= r.commitsBlockedUntil {
		r.hasBlockedEntries = false
		r.maybeCommit()
	}
}

// respondCommitted responds to a write whose entry is committed. The response counts the other in-sync replicas that
// have acknowledged the entry to this primary, because the map of the client's node may be outdated (W6).
func (r *replica) respondCommitted(tag any, result entry.Result) {
	r.respond(Response{Tag: tag, Outcome: Done, Result: result, Replicas: r.replicasWith(result.Sequence)})
}

// replicasWith returns how many other in-sync replicas have acknowledged an entry.
func (p *primary) replicasWith(sequence uint64) (n int) {
	for _, pr := range p.progress {
		if pr.inSync && pr.match >= sequence {
			n++
		}
	}
	return n
}
