package replica

import (
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// A takeover ensures that a new primary holds every acknowledged write, and that no earlier primary still serves:
//
//  1. Waiting: the new primary waits until its promises not to take over have expired, and with them the old primary's
//     lease (L4, L5). If it cannot know all read grants, its commits also wait until any grant has expired (L6).
//  2. Comparing: it fetches the newest in-sync log, because damage may have cut off the end of its own (T1). If it has
//     crashed and no other replica is in sync, it waits for an eligible replica (one that was removed but has every
//     acknowledged write), or until the coordinators accept its own log (T4, T5).
//  3. Committing: it logs a no-op entry, which commits all earlier entries. It cannot tell which of them were
//     acknowledged, so it keeps them all (T2, T3).
//
// Only the primary of the epoch just before may skip these steps, because no other primary can have come between (C6).

// takeover is the state of a takeover.
type takeover struct {
	takeoverStartedAt Time // when the map named this node as primary
	// tookOverAt is when the role Waiting ended. Beacons sent before then give no lease, because their receivers may
	// have been released from their promises (L3).
	tookOverAt   Time
	noopSequence uint64           // the no-op entry that starts this primary's entries (T3)
	fetchingFrom partition.NodeID // the node whose newer log is being fetched, or noNode
	fetchSentAt  Time
}

// startTakeover makes this replica a waiting primary. From now on it rejects the old primary's
// beacons (L4).
func (r *replica) startTakeover(old *partition.Configuration) {
	r.role = Waiting
	r.resetPrimary()
	r.takeoverStartedAt = r.group.now
	if !r.promisesCoverGrants(old) {
		r.unknownGrantsUntil = r.group.now.Add(r.group.cfg.Timings.Promise)
	}
	r.maybeBecomePrimary()
}

// promisesCoverGrants reports whether all grants of earlier primaries have expired when the promises of
// this node have expired. The grants have expired if the node was in sync in the previous epoch: leases
// bound all grants, and the promises of in-sync replicas bound all leases. The first epoch has no
// earlier primary. A node that missed several epochs, or that was promoted from outside the in-sync set,
// cannot tell (L6).
func (r *replica) promisesCoverGrants(old *partition.Configuration) bool {
	if r.conf.Epoch == 1 {
		return true
	}
	if old == nil || !old.InSync(r.self()) || old.Lineage != r.conf.Lineage {
		return false
	}

	missed := r.conf.Epoch - old.Epoch - 1
	// A primary promoted from outside starts as the only in-sync replica, so any other was in sync one epoch earlier.
	return missed == 0 || (missed == 1 && len(r.conf.Replicas) > 1)
}

// maybeBecomePrimary continues the takeover once all promises have expired or were released, the
// startup wait is over, and the epoch is on disk (L4, L5).
func (r *replica) maybeBecomePrimary() {
	if r.role != Waiting || r.isDiverged() || r.installingSnapshot {
		return
	}
	if r.group.inStartupWait() || r.hasActivePromise() || !r.isEpochDurable() {
		return
	}

	r.role = Comparing
	r.tookOverAt = r.group.now
	r.progress = nil
	r.updateProgress()
	r.updateCommitBlock()

	r.group.beacons.due = true
	r.compareLogs()
	r.queueSend()
}

// continueAsPrimary moves a primary to the next epoch without a takeover: it keeps its leases and the progress of
// replicas that stay, and logs no no-op entry.
func (r *replica) continueAsPrimary(old *partition.Configuration) {
	r.dropGrantsOfExited(old)
	r.updateProgress()
	r.updateCommitBlock()
	r.dropStaleHashes(old)
	for _, c := range old.Replicas {
		if !r.conf.InSync(c.Node) && c.Node != r.move.movedAway {
			r.recordRemoval(c.Node)
		}
	}

	if r.role == Comparing {
		for _, pr := range r.progress {
			pr.probe.replied = false
		}
		r.fetchingFrom = noNode
		r.compareLogs()
		return
	}
	r.maybeCommit()
}

// onProbeReply learns the end of a replica's log. A primary that compares logs keeps the position for
// compareLogs. Any other primary starts to replicate from there.
func (r *replica) onProbeReply(from Peer, m *Message) {
	pr := r.recordReply(from)
	if pr == nil {
		return
	}

	if r.role == Comparing {
		pr.probe.logEnd = m.Last
		pr.probe.replied = true
		r.compareLogs()
		r.queueSend()
		return
	}

	if pr.state != stateProbe || r.isPaused(pr) {
		return
	}
	r.startReplicating(pr, m.Last)
}

// startReplicating starts to send entries to a replica whose log ends at last.
func (r *replica) startReplicating(pr *progress, last entry.Position) {
	if last.Sequence < r.log.base.Sequence {
		r.catchUpFromDisk(pr, last)
		return
	}

	pr.state = stateReplicate
	pr.lastSent = 0
	pr.match = 0
	pr.sendFrom(r.log.findConflictByEpoch(last))
	pr.backlogEnd = r.log.last().Sequence
	pr.sentCommit = 0
	pr.progressAt = r.group.runTime()
	pr.pace.reset(r.group.now)

	r.queueSend()
	if pr.next > r.log.last().Sequence && r.isEpochDurable() {
		r.sendAppend(pr, nil) // no entries are missing, but the logs must be compared
	}
}

// compareLogs continues the takeover once every in-sync replica has reported the end of its log (T1), or one
// eligible replica if needsEligibleLog. If another log is newer, this replica first fetches the entries that it
// lacks.
func (r *replica) compareLogs() {
	if r.role != Comparing || !r.isEpochDurable() {
		return
	}
	for _, pr := range r.progress {
		if pr.inSync && !pr.probe.replied {
			r.queueSend()
			return
		}
	}

	holder, hasEligibleLog := r.findNewestLog()
	switch {
	case holder != noNode:
		r.fetchNewerLog(holder)
	case r.needsEligibleLog() && !hasEligibleLog: // keep probing until an eligible replica replies
		r.fetchingFrom = noNode
		r.queueSend()
	case r.hasLostAcceptedLog():
		r.markCorrupt(partition.Diverged, "the log has lost entries since the coordinators accepted it")
	default:
		r.startCommitting()
	}
}

// findNewestLog returns the node that has reported the newest log, or noNode if none is newer than this replica's.
// hasEligibleLog is true if any of the reports came from an eligible replica.
func (r *replica) findNewestLog() (holder partition.NodeID, hasEligibleLog bool) {
	newest := r.log.last()
	holder = noNode
	for _, pr := range r.progress {
		if !pr.probe.replied {
			continue
		}
		hasEligibleLog = hasEligibleLog || r.conf.IsEligible(pr.node)
		if newest.Less(pr.probe.logEnd) {
			newest = pr.probe.logEnd
			holder = pr.node
		}
	}
	return holder, hasEligibleLog
}

// fetchNewerLog asks holder for the entries that this log lacks, or asks again if the reply is overdue.
func (r *replica) fetchNewerLog(holder partition.NodeID) {
	switch {
	case r.fetchingFrom != holder:
		r.fetch(holder, r.log.last())
	case r.group.now.Sub(r.fetchSentAt) >= r.group.cfg.Timings.ResendAfter:
		r.fetch(holder, r.log.last())
		if !r.conf.InSync(holder) { // a failed learner is never removed, so ignore its log until it replies again
			r.progressOf(holder).probe.replied = false
		}
	}
}

// needsEligibleLog reports whether only an eligible replica can show that this log has lost no entries (T4).
func (r *replica) needsEligibleLog() bool {
	return r.unverified && len(r.conf.Replicas) == 1 && len(r.conf.Eligible) > 0
}

// comparesWith reports whether a new primary asks the replica for the end of its log. A learner that is not eligible
// verifies nothing. It is asked because it may have entries that this log has lost (T5).
func (r *replica) comparesWith(pr *progress) bool {
	return pr.inSync || r.needsEligibleLog()
}

// maybeVerify marks the log as verified once the disk holds the primary's whole log as of some moment in this
// incarnation (T4).
func (r *replica) maybeVerify() {
	hasOwnLog := r.role >= Committing && r.durable >= r.noopSequence
	hasPrimaryLog := r.primaryEnd != noSequence && min(r.matched, r.durable) >= r.primaryEnd
	if hasOwnLog || hasPrimaryLog {
		r.unverified = false
	}
}

func (r *replica) fetch(holder partition.NodeID, after entry.Position) {
	r.fetchingFrom = holder
	r.fetchSentAt = r.group.now
	r.send(holder, Message{Kind: Fetch, Previous: after})
}

// onFetchReply appends entries that this log lacked. The new entries replace uncommitted entries where the
// logs differ.
func (r *replica) onFetchReply(from Peer, m *Message) {
	pr := r.recordReply(from)
	if pr == nil || r.role != Comparing || r.fetchingFrom != from.Node {
		return
	}

	if m.Mismatch {
		r.onFetchMismatch(from, m)
		return
	}

	if !isContiguous(m.Previous, m.Entries, r.conf.Epoch) {
		r.reportInvalidEntries(from, m)
		return
	}
	if !r.log.has(m.Previous) {
		return // compareLogs repeats the fetch
	}

	if isStored := r.storeFetched(m.Entries); !isStored {
		return
	}
	r.fetchingFrom = noNode
	r.compareLogs()
}

// storeFetched appends the fetched entries that this log lacks. It stops and returns false at an entry that would
// replace a committed one, or leave a gap.
func (r *replica) storeFetched(entries []*entry.Entry) bool {
	for _, e := range entries {
		if r.log.has(e.Position) {
			continue
		}
		replacesCommitted := e.Sequence <= r.committed
		leavesGap := e.Sequence > r.log.last().Sequence+1
		if replacesCommitted || leavesGap {
			return false
		}

		r.truncateFrom(e.Sequence)
		r.appendEntry(e)
		r.accepted = e.Sequence // the entry may be committed, so no snapshot may take it back (K1)
	}
	return true
}

// onFetchMismatch fetches again from an earlier position, where the logs may match.
func (r *replica) onFetchMismatch(from Peer, m *Message) {
	mayMatchAt := r.log.findConflictByEpoch(m.Previous)
	position, ok := r.log.position(mayMatchAt)
	if !ok || position.Sequence+1 < m.First {
		// The missing entries are no longer in the other replica's memory, so this replica cannot be primary. The
		// coordinators learn that it is corrupt, and choose another one.
		reason := fmt.Sprintf("the log lacks entries that %s no longer has in memory", from.Node)
		r.markCorrupt(partition.Diverged, reason)
		return
	}
	r.fetch(from.Node, position)
}

// startCommitting logs the no-op entry of the new primary, and sends the log to all replicas (T2,
// T3).
func (r *replica) startCommitting() {
	r.role = Committing
	r.indexUncommitted()
	noop := &entry.Entry{Kind: entry.Noop}
	r.appendOwnEntry(nil, noop)
	r.noopSequence = noop.Sequence

	for _, pr := range r.progress {
		if pr.probe.replied {
			r.startReplicating(pr, pr.probe.logEnd)
		}
	}

	r.retryQueue()
	r.queueSend()
}
