package replica

import (
	"fmt"
	"slices"
	"time"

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
//     acknowledged, so it keeps them all (T2, T3). After an outage, this entry also advances the logged time (Q6).
//
// Only the primary of the epoch just before may skip these steps, because no other primary can have come between (C6).

type takeover struct {
	startedAt Time // when the map named this node as primary
	// tookOverAt is when the role Waiting ended. Beacons sent before then give no lease, because their receivers may
	// have been released from their promises (L3).
	tookOverAt   Time
	noopSequence uint64 // the no-op entry that starts this primary's entries (T3)
	// isSkipPostponed means that a second no-op entry must resume the logged time before anything commits (Q6).
	isSkipPostponed bool

	// These fields are used in the role Comparing.
	logEnds      map[partition.NodeID]entry.Position // the replies to probes in this epoch
	fetchingFrom partition.NodeID                    // the node whose newer log is being fetched, or noNode
	fetchSentAt  Time
	comparedAt   Time // when the comparison first ended, and the wait for the cluster time began (Q6)
}

// restartComparison forgets all replies, because they count only in their epoch.
func (t *takeover) restartComparison() {
	t.logEnds = map[partition.NodeID]entry.Position{}
	t.fetchingFrom = noNode
}

func (t *takeover) knowsLogOf(node partition.NodeID) bool {
	_, ok := t.logEnds[node]
	return ok
}

func (t *takeover) forgetLogOf(node partition.NodeID) { delete(t.logEnds, node) }

// compare returns the node with the newest log if that log ends after own. Otherwise it returns noNode, and reports
// whether enough replicas have replied: all in-sync ones (T1), and an eligible one if needsEligibleLog (T4).
func (t *takeover) compare(s *replicaSet, own entry.Position, unverified bool) (holder partition.NodeID, isDone bool) {
	newest := own
	hasEligibleLog := false
	for _, pr := range s.progress {
		end, hasReplied := t.logEnds[pr.node]
		if pr.inSync && !hasReplied {
			return noNode, false
		}
		if !hasReplied {
			continue
		}

		hasEligibleLog = hasEligibleLog || s.conf.IsEligible(pr.node)
		if newest.Less(end) {
			newest = end
			holder = pr.node
		}
	}

	if holder == noNode && s.needsEligibleLog(unverified) && !hasEligibleLog {
		t.fetchingFrom = noNode
		return noNode, false
	}
	return holder, holder == noNode
}

// fetch returns the request for the entries of holder's log after a position, which the caller must send.
func (t *takeover) fetch(holder partition.NodeID, after entry.Position, now Time) Message {
	t.fetchingFrom = holder
	t.fetchSentAt = now
	return Message{Kind: Fetch, Previous: after}
}

// startTakeover makes this replica a waiting primary. From now on it rejects the old primary's
// beacons (L4).
func (r *replica) startTakeover(old *partition.Configuration) {
	r.role = Waiting
	r.resetPrimary()
	r.takeover.startedAt = r.group.now
	if !r.promisesCoverGrants(old) {
		r.grants.unknownUntil = r.group.now.Add(r.group.cfg.Timings.Promise)
	}
	r.maybeBecomePrimary()
}

// promisesCoverGrants reports whether all grants of earlier primaries have expired when the promises of
// this node have expired. The grants have expired if the node was in sync in the previous epoch: leases
// bound all grants, and the promises of in-sync replicas bound all leases. The first epoch has no
// earlier primary. A node that missed several epochs, or that was promoted from outside the in-sync set,
// cannot tell (L6).
func (s *replicaSet) promisesCoverGrants(old *partition.Configuration) bool {
	if s.conf.Epoch == 1 {
		return true
	}
	if old == nil || !old.InSync(s.self()) || old.Lineage != s.conf.Lineage {
		return false
	}

	missed := s.conf.Epoch - old.Epoch - 1
	// A primary promoted from outside starts as the only in-sync replica, so any other was in sync one epoch earlier.
	return missed == 0 || (missed == 1 && len(s.conf.Replicas) > 1)
}

// maybeBecomePrimary continues the takeover once all promises have expired or were released, the
// startup wait is over, and the epoch is on disk (L4, L5).
func (r *replica) maybeBecomePrimary() {
	if r.role != Waiting || r.isDiverged() || r.installingSnapshot {
		return
	}
	if r.group.inStartupWait() || r.promises.anyHolds(r.group.now) || !r.isEpochDurable() {
		return
	}

	r.role = Comparing
	r.takeover.tookOverAt = r.group.now
	r.takeover.restartComparison()
	r.progress = nil
	r.updateProgress(r.group.runTime())
	r.updateCommitBlock()

	r.group.beacons.due = true
	r.compareLogs()
	r.queueSend()
}

// compareLogs takes the next step of the role Comparing: it probes, fetches the entries that this log lacks, or moves
// on to Committing.
func (r *replica) compareLogs() {
	if r.role != Comparing || !r.isEpochDurable() {
		return
	}

	t := &r.takeover
	now := r.group.now
	switch holder, isDone := t.compare(&r.replicaSet, r.log.last(), r.unverified); {
	case isDone:
		// Until a second replica is in sync, only this check notices that a restart has shortened an accepted log (T5).
		if s, isAccepted := r.group.switchpointTo(r.id, r.lineage); isAccepted && s.End.After(r.logEnd()) {
			r.markCorrupt(partition.Diverged, "the log has lost entries since the coordinators accepted it")
			return
		}
		if !r.awaitsClusterTime() {
			r.startCommitting()
		}
	case holder == noNode:
		r.queueSend() // this repeats the probes
	case holder != t.fetchingFrom:
		r.send(holder, t.fetch(holder, r.log.last(), now))
	case now.Sub(t.fetchSentAt) >= r.group.cfg.Timings.ResendAfter:
		r.send(holder, t.fetch(holder, r.log.last(), now))
		if !r.conf.InSync(holder) { // a failed learner is never removed, so ignore its log until it replies again
			t.forgetLogOf(holder)
		}
	}
}

// needsEligibleLog reports whether only an eligible replica can show that this log has lost no entries (T4).
func (s *replicaSet) needsEligibleLog(unverified bool) bool {
	return unverified && len(s.conf.Replicas) == 1 && len(s.conf.Eligible) > 0
}

// comparesWith reports whether a new primary asks the replica for the end of its log. A learner that is not eligible
// verifies nothing. It is asked because it may have entries that this log has lost (T5).
func (s *replicaSet) comparesWith(pr *progress, unverified bool) bool {
	return pr.inSync || s.needsEligibleLog(unverified)
}

// replyToFetch returns the entries that a new primary lacks, because they may be committed (T1).
func (w *window) replyToFetch(m *Message, maxBytes int) Message {
	reply := Message{Kind: FetchReply, Previous: m.Previous, Last: w.last()}
	if m.Previous.Sequence < w.base.Sequence || !w.has(m.Previous) {
		reply.Mismatch = true
		reply.First = w.base.Sequence + 1
		reply.Previous = w.fetchHint(m.Previous)
	} else {
		reply.Entries = w.after(m.Previous.Sequence, maxBytes)
		reply.Large = slices.ContainsFunc(reply.Entries, hasLargeValue)
	}
	return reply
}

// fetchHint returns where the logs may match, if this log lacks the position that a Fetch has requested. The hint must
// lie before that position, so that the next Fetch makes progress. It is zero if that entry is no longer in memory.
func (w *window) fetchHint(requested entry.Position) entry.Position {
	sequence := w.findConflictByEpoch(requested)
	if sequence >= requested.Sequence && sequence > 0 {
		sequence--
	}
	hint, _ := w.position(sequence)
	return hint
}

// onFetchReply appends entries that this log lacked. The new entries replace uncommitted entries where the
// logs differ.
func (r *replica) onFetchReply(from Peer, m *Message) {
	pr := r.recordReply(from)
	if pr == nil || r.role != Comparing || r.takeover.fetchingFrom != from.Node {
		return
	}

	if m.Mismatch { // fetch again from an earlier position, where the logs may match
		mayMatchAt := r.log.findConflictByEpoch(m.Previous)
		position, ok := r.log.position(mayMatchAt)
		if !ok || position.Sequence+1 < m.First {
			// The missing entries are no longer in the other replica's memory, so this replica cannot be primary. The
			// coordinators learn that it is corrupt, and choose another one.
			reason := fmt.Sprintf("the log lacks entries that %s no longer has in memory", from.Node)
			r.markCorrupt(partition.Diverged, reason)
			return
		}
		r.send(from.Node, r.takeover.fetch(from.Node, position, r.group.now))
		return
	}

	if !isContiguous(m.Previous, m.Entries, r.conf.Epoch) {
		r.reportInvalidEntries(from, m)
		return
	}
	if !r.log.has(m.Previous) {
		return // compareLogs repeats the fetch
	}

	for _, e := range m.Entries {
		if r.log.has(e.Position) {
			continue
		}
		replacesCommitted := e.Sequence <= r.committed
		leavesGap := e.Sequence > r.log.last().Sequence+1
		if replacesCommitted || leavesGap {
			return
		}

		r.truncateFrom(e.Sequence)
		r.appendEntry(e)
		r.accepted = e.Sequence // the entry may be committed, so no snapshot may take it back (K1)
	}
	r.takeover.fetchingFrom = noNode
	r.compareLogs()
}

// startCommitting logs the no-op entry of the new primary, and sends the log to all replicas (T2,
// T3).
func (r *replica) startCommitting() {
	r.role = Committing
	r.newest = newestStateOf(&r.localData)
	r.logFirstNoop()

	for _, pr := range r.progress {
		if end, hasReplied := r.takeover.logEnds[pr.node]; hasReplied {
			r.startReplicating(pr, end)
		}
	}
	r.takeover.logEnds = nil

	r.retryQueues()
	r.queueSend()
}

// logTakeoverNoop logs a no-op entry that must commit before the primary serves (T3).
func (r *replica) logTakeoverNoop(noop *entry.Entry) {
	r.appendOwnEntry(nil, noop)
	r.takeover.noopSequence = noop.Sequence
}

// maybeVerify marks the log as verified once the disk holds the primary's whole log as of some moment in this
// incarnation (T4).
func (r *replica) maybeVerify() {
	hasOwnLog := r.role >= Committing && r.durable >= r.takeover.noopSequence
	hasPrimaryLog := r.primaryEnd != noSequence && min(r.matched, r.durable) >= r.primaryEnd
	if hasOwnLog || hasPrimaryLog {
		r.unverified = false
	}
}

// After a crash, a log is unverified: it may have lost its end, which only another replica's log can reveal. Such a log
// does not wait forever for a machine that stays away (T5):
//
//  1. The replica fetches any newer entries from the learners, and reports the end of its log.
//  2. The coordinators accept that log. It begins a new lineage, and its end is the switchpoint.
//  3. Every other copy joins the new lineage, unless it contains entries beyond the switchpoint: then it is preserved.
//
// Such entries may be acknowledged writes that the accepted log has lost, so their copy is not deleted before it is in
// the quarantine. The new lineage uses their sequences again, so that copy must never join it.

// comparisonTime is how long a replica looks for other logs in an epoch before it reports that it has found none.
const comparisonTime = 2 * time.Second

// lacksLogToCompare reports whether this replica found no log that could verify its own, and has synced every entry
// that it could fetch.
func (r *replica) lacksLogToCompare() bool {
	if !r.unverified || (r.role != Comparing && r.role != Secondary) {
		return false
	}

	// Only at min-in-sync 1 do absent replicas stay in sync, because they would not become eligible.
	lacksLog := r.needsEligibleLog(r.unverified) || (r.conf.MinInSync == 1 && len(r.conf.Replicas) > 1)
	hasSyncedAll := r.takeover.fetchingFrom == noNode && r.durable == r.log.last().Sequence
	return lacksLog && hasSyncedAll && r.group.now.Sub(max(r.adoptedAt, r.takeover.tookOverAt)) >= comparisonTime
}

// switchpointTo returns the switchpoint at which a lineage began, if there is one.
func (m *mapState) switchpointTo(id partition.ID, lineage uint32) (partition.Switchpoint, bool) {
	for _, s := range m.current.SwitchpointsOf(id) {
		if s.To == lineage {
			return s, true
		}
	}
	return partition.Switchpoint{}, false
}

// trySettleLineage handles a copy of an old lineage that the map does not rely on. The copy joins the current lineage
// if that lineage contains all its committed entries. It returns false while it waits for the map or for the
// quarantine, during which time the copy must not be deleted.
func (r *replica) trySettleLineage() (isSettled bool) {
	if r.lineage == r.conf.Lineage {
		return true
	}
	m := r.group.current
	if c, placed := m.Partition(r.id); !placed || c.Lineage != r.conf.Lineage {
		return false // the lineage arrived in a message, but only the map contains its switchpoint
	}

	lineage := r.lineage
	for _, s := range m.SwitchpointsOf(r.id) {
		// The copy may have missed a "holdfast recover lineage", so the last switchpoint counts whatever its origin.
		isMissed := s.From == lineage || s.To == r.conf.Lineage
		if isMissed && r.logEnd().After(s.End) {
			// The copy is kept for an operator. Because a replica does not know which of its last entries are
			// committed, it hides the copy from readers and applies all of them.
			r.preserved = true
			r.publish()
			r.applyTo(r.log.last().Sequence)
			return r.group.cfg.Host.Preserve(r.id)
		}
		if s.From == lineage {
			lineage = s.To
		}
	}

	if lineage == r.conf.Lineage && r.role == Learner {
		r.lineage = lineage
		r.persistAdoption()
		r.publish()
	}
	return true
}
