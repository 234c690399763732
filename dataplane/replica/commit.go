package replica

import (
	"slices"

	"github.com/holdfast-io/holdfast/partition"
)

// maybeCommit commits and applies the entries that every in-sync replica has on disk (W3). A new
// primary commits nothing before its no-op entry (T3).
func (r *replica) maybeCommit() {
	if r.role < Committing {
		return
	}
	upTo := r.durable
	for _, pr := range r.progress {
		if r.mustWaitFor(pr) || pr.finish.until != 0 {
			upTo = min(upTo, pr.match)
		}
	}
	if r.g.now < r.commitsBlockedUntil {
		r.commitBlocked = true
		return
	}
	if r.isBelowMinInSync() || upTo <= r.committed || upTo < r.noopSequence || r.adoptedDurable < r.conf.Epoch {
		return
	}
	r.applyTo(upTo)
	r.unindexUpTo(upTo)
	begins := r.role == Committing
	if begins {
		r.role = Serving
		r.publish()
	}
	r.answerWaiters(upTo)
	if begins {
		r.retryQueue()
	} else {
		r.retryStalled()
	}
	if r.mayUpdateCommits() {
		r.queueSend()
	}
}

// mustWaitFor reports whether commits need the replica's acknowledgement, and reads its lease: it
// is in the configuration's in-sync set, or in that of the change in flight (C2).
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

// isBelowMinInSync reports whether too few replicas are in sync to commit anything (W3).
func (r *replica) isBelowMinInSync() bool { return r.inSyncCount() < r.g.cfg.MinInSync }

// inSyncCount returns the number of replicas that min-in-sync is compared with. While a change is
// in flight, these are the replicas in both its configurations (C2).
//
// If the change only removes replicas, and all of them respond again, the whole old set counts. An
// entry still needs every one of them. If the coordinators do remove them and the set falls below
// min-in-sync, they stay eligible (C5). So each copy that the map may rely on has the entry.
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

// blockCommits updates commitsBlockedUntil. Commits wait while a process may hold a read grant
// although they do not need its acknowledgement: it could return an old value (C3, L6).
func (r *replica) blockCommits() {
	if !r.isPrimary() {
		return
	}
	r.commitsBlockedUntil = 0
	for node, g := range r.grants {
		if pr := r.progressOf(node); pr == nil || !r.mustWaitFor(pr) || g.holder != r.g.peers[node].Incarnation {
			r.commitsBlockedUntil = max(r.commitsBlockedUntil, g.until)
		}
	}
	if r.unknownGrantsUntil > r.g.now && !r.waitsForAllNodes() {
		r.commitsBlockedUntil = max(r.commitsBlockedUntil, r.unknownGrantsUntil)
	}
}

// waitsForAllNodes reports whether commits need the acknowledgement of every node in the map. Then
// no other node can hold a grant.
func (r *replica) waitsForAllNodes() bool {
	for i := range r.g.current.Nodes {
		id := r.g.current.Nodes[i].ID
		if pr := r.progressOf(id); id != r.self() && (pr == nil || !r.mustWaitFor(pr)) {
			return false
		}
	}
	return true
}

// unblockCommits commits the waiting entries once the grants that block them have ended.
func (r *replica) unblockCommits() {
	if r.commitBlocked && r.g.now >= r.commitsBlockedUntil {
		r.commitBlocked = false
		r.maybeCommit()
	}
}
