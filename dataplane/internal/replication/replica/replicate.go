package replica

import (
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// Replication is a conversation between a primary and each follower (a secondary or a learner), and this file follows
// it in order. The primary sends entries in an Append (broadcastAppend). The follower logs them (onAppend), and replies
// with an Ack once they are on its disk (onSynced, sendAck). The primary records the Ack, and tries to commit (onAck).
// The rest of the file finds the place where two logs match, and recovers from lost messages.
//
// The primary resends entries and commits until each replica confirms them, so a lost message only causes a delay. Each
// Append names the entry before its first one. A replica that lacks that entry rejects the Append, and the primary goes
// back until the logs match (T2).
//
// Only an acknowledgement raises a replica's match, because what was sent may not be on its disk (W2, W3). The primary
// sends no entries before its epoch is on its own disk, where a crash cannot undo it (W4).
//
// A follower acknowledges only entries that are on its disk and match the log of this epoch's primary. The primary
// commits on that basis, so an unsynced entry, or one from a deposed primary, could lose an acknowledged write (W2).
// The epoch must be on disk too, or a crash could return the follower to an earlier primary (W4).
//
// A follower drops an entry only when a different one arrives for its sequence or an earlier one. It learns of a commit
// later than the client, so a log that is cut to the known commit could lose acknowledged writes (T2). If a committed
// entry differs, the copy is corrupt, and acknowledges nothing more (C9).

// broadcastAppend sends each replica a probe, or the replica's missing entries.
func (r *replica) broadcastAppend() {
	if !r.isEpochDurable() {
		return
	}

	for _, pr := range r.progress {
		switch {
		case pr.state == stateSnapshot || pr.state == stateRetained:
			// The replica is catching up from disk, which the host takes care of.
		case r.isPaused(pr, r.group.now):
			// The learner was slower than the writes, and receives nothing for now.
		case r.role == Comparing && (!r.comparesWith(pr, r.unverified) || r.takeover.knowsLogOf(pr.node)):
		// The takeover needs nothing more from this replica.
		case r.role == Comparing || pr.state == stateProbe:
			if pr.probedAt == NoTime || r.group.now.Sub(pr.probedAt) >= r.group.cfg.Timings.ResendAfter {
				pr.probedAt = r.group.now
				r.send(pr.node, Message{Kind: Probe, Configuration: r.configurationFor(pr)})
			}
		default:
			r.sendEntries(pr)
		}
	}

	if r.mayAnnounceCommits() {
		for _, pr := range r.progress {
			if !pr.isReplicating() {
				continue
			}
			if isSent := r.sendCommitUpdate(pr); isSent {
				r.group.commitsAnnouncedAt = r.group.now
			}
		}
	}
}

// sendEntries sends all entries from next on, within MaxInflightBytes and the throttle.
func (r *replica) sendEntries(pr *progress) {
	last := r.log.last().Sequence
	for pr.next <= last {
		if pr.awaitingMatch && pr.inflight { // one message at a time, until the logs are known to match
			return
		}
		if r.log.isTrimmed(pr.next) || r.isFullLearner(pr) {
			r.requestSnapshot(pr)
			return
		}
		if pr.unackedBytes(&r.log) >= r.group.cfg.MaxInflightBytes {
			return
		}
		if r.awaitThrottle(pr) {
			return
		}

		before := pr.next - 1
		throttled := r.move.throttles(pr)
		r.sendAppend(pr, r.log.after(before, r.group.cfg.MaxAppendBytes))
		if throttled && r.group.throttle.limited {
			r.group.throttle.available -= r.log.bytes(before, pr.next-1)
		}
	}
}

// sendAppend sends entries, starting with pr.next. An Append without entries is a commit update, which tells the
// replica how far the log is committed.
func (r *replica) sendAppend(pr *progress, entries []*entry.Entry) {
	previous, ok := r.log.position(pr.next - 1)
	if !ok {
		r.requestSnapshot(pr)
		return
	}

	if !pr.inflight {
		pr.inflight = true
		pr.sentAt = r.group.now
	}
	pr.next += uint64(len(entries))
	if len(entries) > 0 && pr.unackedBytes(&r.log) <= maxTimedBytes {
		pr.ackTimer.start(pr.next-1, r.group.now)
	}
	pr.lastSent = max(pr.lastSent, pr.next-1)

	useLargeLink := pr.chooseLink(entries)
	pr.sentCommit = r.committed
	m := Message{
		Kind:          Append,
		Configuration: r.configurationFor(pr),
		Previous:      previous,
		Entries:       entries,
		Last:          r.log.last(),
		Committed:     r.committed,
		Large:         useLargeLink,
	}
	if len(entries) == 0 {
		m.Logged = r.loggedNow()
	}
	r.send(pr.node, m)
}

// chooseLink reports whether an Append must use the connection for large values, and records that choice. pr.next must
// already be past the entries.
func (pr *progress) chooseLink(entries []*entry.Entry) (useLargeLink bool) {
	hasLarge := slices.ContainsFunc(entries, hasLargeValue)
	if hasLarge {
		pr.lastLarge = pr.next - 1
	}

	// Entries after a large entry take the same connection until the large entry is acknowledged. On a
	// faster connection the later entries would arrive first, and be rejected because of the gap.
	useLargeLink = hasLarge || pr.match < pr.lastOnLargeLink
	if useLargeLink {
		pr.lastOnLargeLink = pr.next - 1
	}
	return useLargeLink
}

func hasLargeValue(e *entry.Entry) bool { return len(e.Value) >= LargeValue }

// isFollowing reports whether this replica follows the sender as its primary.
func (r *replica) isFollowing(from Peer) bool {
	isFollower := r.role == Secondary || r.role == Learner
	return isFollower && !r.isSilent() && r.conf.Primary == from.Node
}

// isSilent reports whether the primary must not count on this replica: its copy is diverged or obsolete (C9), or it
// is a learner on a node that is shutting down.
func (r *replica) isSilent() bool {
	isLeaving := r.role == Learner && r.group.shuttingDown
	return r.isDiverged() || r.isObsolete() || isLeaving
}

// onAppend adds the primary's entries to the log.
func (r *replica) onAppend(from Peer, m *Message) {
	if !r.isFollowing(from) {
		return
	}
	if !isContiguous(m.Previous, m.Entries, r.conf.Epoch) {
		r.reportInvalidEntries(from, m)
		r.send(from.Node, Message{Kind: Reject, Previous: m.Previous, Last: r.log.last()})
		return
	}
	if !r.log.has(m.Previous) {
		r.rejectAppend(from, m)
		return
	}

	last, ok := r.storeEntries(from.Node, m)
	if !ok {
		return
	}

	r.matched = max(r.matched, last)
	r.accepted = max(r.accepted, last)
	r.primaryCommit = max(r.primaryCommit, m.Committed)
	if r.primaryEnd == noSequence {
		r.primaryEnd = m.Last.Sequence
	}
	r.maybeVerify()
	r.applyCommitted()

	// An Append without entries is a commit update. It carries the partition's logged time, because a snapshot is not
	// necessarily followed by an entry that would (Q5).
	if len(m.Entries) == 0 && r.hasCopy() {
		r.clock.observeUpdate(m.Logged, r.group.now)
		r.state.SetLoggedNow(r.loggedNow())
	}

	r.scheduleAck(r.ackUrgencyFor(m, r.durable))
}

// storeEntries appends the entries that this log lacks, and returns the sequence up to which the log now matches the
// primary's log. Matching entries are not written again. An entry that differs is dropped with all later ones. If it is
// committed, ok is false.
func (r *replica) storeEntries(primary partition.NodeID, m *Message) (last uint64, ok bool) {
	last = m.Previous.Sequence
	for _, e := range m.Entries {
		last = e.Sequence
		if r.log.has(e.Position) {
			continue
		}

		if e.Sequence <= r.log.last().Sequence {
			if e.Sequence <= r.committed {
				reason := fmt.Sprintf("committed entry %d differs from that of primary %s", e.Sequence, primary)
				r.markCorrupt(partition.Diverged, reason)
				return last, false
			}
			r.truncateFrom(e.Sequence)
		}
		r.appendEntry(e)
	}
	return last, true
}

// applyCommitted applies the entries that the primary has committed, as far as the entries match and
// are on disk here.
func (r *replica) applyCommitted() {
	if r.hasCopy() && !r.isDiverged() {
		r.applyTo(min(r.primaryCommit, r.matched, r.durable))
	}
}

// ackUrgency determines when a follower sends its next acknowledgement. Because each one costs a frame and wakes up the
// primary, a follower acknowledges entries only once, after their sync, and acknowledges a commit update together with
// the next entries.
type ackUrgency uint8

const (
	ackNone       ackUrgency = iota
	ackLater                 // for a commit update: before the primary resends it (Timings.ResendAfter)
	ackWhenSynced            // for entries: after their sync, or with the next tick at the latest
	ackNow
)

// ackUrgencyFor returns how soon an accepted Append must be acknowledged.
func (f *follower) ackUrgencyFor(m *Message, durable uint64) ackUrgency {
	isPrimaryWaiting := m.Configuration != nil || !f.ackedSinceProbe
	isAlreadySynced := len(m.Entries) > 0 && f.matched <= durable
	switch {
	case isPrimaryWaiting || isAlreadySynced:
		return ackNow
	case len(m.Entries) > 0:
		return ackWhenSynced
	default:
		return ackLater
	}
}

// scheduleAck schedules an acknowledgement, unless a more urgent one is scheduled.
func (r *replica) scheduleAck(urgency ackUrgency) {
	if r.ackDue == ackNone {
		r.ackDueSince = r.group.now
	}
	r.ackDue = max(r.ackDue, urgency)
	if r.ackDue == ackNow {
		r.queueSend()
	}
}

// isAckOverdue reports whether a tick must send the acknowledgement. That of a commit update may take half of
// resendAfter, which leaves the other half for it to arrive before the primary resends the update.
func (f *follower) isAckOverdue(now Time, resendAfter time.Duration) bool {
	return f.ackDue == ackWhenSynced || (f.ackDue == ackLater && now.Sub(f.ackDueSince) >= resendAfter/2)
}

func (r *replica) sendAck() {
	if r.ackDue != ackNow || !r.isEpochDurable() {
		return
	}
	if r.conf.Primary == noNode || r.isSilent() {
		return
	}

	r.ackDue = ackNone
	r.ackedSinceProbe = true
	r.send(r.conf.Primary, Message{
		Kind:      Ack,
		Last:      entry.Position{Sequence: min(r.matched, r.durable), Epoch: r.conf.Epoch},
		Committed: r.committed,
	})
}

// onAck records which entries a replica has on disk, and commits what it can.
func (r *replica) onAck(from Peer, m *Message) {
	pr := r.recordReply(from)
	if pr != nil && pr.state == stateRetained {
		r.onRetainedReply(pr, m)
		return
	}
	if pr == nil || pr.state != stateReplicate {
		r.queueSend()
		return
	}
	if m.Last.Sequence > r.log.last().Sequence {
		return // the acknowledgement is about another log
	}

	if hasAdvanced := pr.recordAck(m, r.group.runTime()); hasAdvanced {
		r.group.measureAck(from, pr)
	}
	r.maybeCommit()
	r.queueSend()
}

// recordReply records that a replica has replied in this epoch. It returns nil if the reply does
// not count: this replica is not a primary, or the sender is not the replica's current store and incarnation.
func (r *replica) recordReply(from Peer) *progress {
	pr := r.progressOf(from.Node)
	if pr == nil || !r.role.isActingPrimary() {
		return nil
	}
	if pr.store != from.Store || from.Incarnation.SupersededBy(pr.incarnation) {
		return nil
	}

	if !pr.incarnation.IsZero() && from.Incarnation != pr.incarnation {
		// A newer incarnation may have lost unsynced entries, so the logs are compared again.
		pr.state = stateProbe
		pr.match = 0
		r.takeover.forgetLogOf(pr.node)
	}

	pr.incarnation = from.Incarnation
	if !pr.knowsEpoch {
		pr.knowsEpoch = true
		if r.grants.dropStale(from, r.conf.Epoch) {
			r.updateCommitBlock()
		}
	}
	return pr
}

// recordAck updates the progress of a replica in stateReplicate from its acknowledgement.
func (pr *progress) recordAck(m *Message, now runTime) (hasAdvanced bool) {
	if m.Last.Sequence >= pr.assumedMatch {
		pr.awaitingMatch = false
	}
	if m.Last.Sequence > pr.match {
		pr.match = m.Last.Sequence
		pr.next = max(pr.next, pr.match+1)
		pr.progressAt = now
		pr.snapshot.failures = 0
		hasAdvanced = true
	}

	pr.sentCommit = min(pr.sentCommit, m.Committed) // a later commit update may be lost, and must then be resent
	if isAllAcked := pr.match+1 >= pr.next; isAllAcked {
		pr.inflight = false
	} else {
		pr.sentAt = now.at // the replica is responding, so the resend timeout restarts
	}
	return hasAdvanced
}

// A follower learns of a commit from the next Append. If there are no more entries, the primary sends a commit update,
// which is an Append without entries. A late update is safe: the keys stay dirty at the secondary, which leaves their
// reads to the primary (R1). Like entries, updates wait until the epoch is on disk (W4).

// commitUpdateInterval is the shortest time between commit updates that do not wait for a tick. It makes a write to an
// idle node visible at all replicas immediately, yet keeps a busy node from sending an update for every write.
const commitUpdateInterval = 5 * time.Millisecond

// mayAnnounceCommits reports whether idle replicas may get commit updates before the next tick.
func (r *replica) mayAnnounceCommits() bool {
	last := r.group.commitsAnnouncedAt
	return r.role >= Committing && (last == NoTime || r.group.now.Sub(last) >= commitUpdateInterval)
}

// sendCommitUpdate tells an idle replica what is committed, and what the epoch is. The reply also confirms
// how far the logs match. The result is false if nothing was sent.
func (r *replica) sendCommitUpdate(pr *progress) bool {
	last := r.log.last().Sequence
	isUnconfirmed := pr.match < last && pr.next > last
	isCurrent := pr.sentCommit >= r.committed && pr.knowsEpoch && !isUnconfirmed
	if isCurrent || pr.inflight {
		return false
	}
	if !r.isEpochDurable() || r.log.isTrimmed(pr.next) {
		return false
	}

	r.sendAppend(pr, nil)
	return true
}

// onProbe reports the end of this log, so that the primary knows what to fetch or to send (T1, K1).
func (r *replica) onProbe(from Peer) {
	if !r.isFollowing(from) {
		return
	}
	r.ackedSinceProbe = false
	r.send(from.Node, Message{
		Kind:      ProbeReply,
		Last:      r.log.last(),
		First:     r.log.base.Sequence + 1,
		Committed: r.committed,
	})
}

// onProbeReply learns the end of a replica's log. A primary that compares logs keeps the position for
// compareLogs. Any other primary starts to replicate from there.
func (r *replica) onProbeReply(from Peer, m *Message) {
	pr := r.recordReply(from)
	if pr == nil {
		return
	}

	if r.role == Comparing {
		r.takeover.logEnds[pr.node] = m.Last
		r.compareLogs()
		r.queueSend()
		return
	}

	if pr.state != stateProbe || r.isPaused(pr, r.group.now) {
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

// rejectAppend replies to entries whose previous entry is not in this log, with a hint where the logs
// may match. If this log contains a different committed entry there, the copy is corrupt.
func (r *replica) rejectAppend(from Peer, m *Message) {
	if here, known := r.log.position(m.Previous.Sequence); known && here.Sequence <= r.committed {
		reason := fmt.Sprintf("committed entry %d has epoch %d here, and epoch %d on primary %s",
			here.Sequence, here.Epoch, m.Previous.Epoch, from.Node)
		r.markCorrupt(partition.Diverged, reason)
		return
	}

	mayMatchAt := r.log.findConflictByEpoch(m.Previous)
	if mayMatchAt >= m.Previous.Sequence && mayMatchAt > r.log.base.Sequence {
		mayMatchAt = m.Previous.Sequence - 1 // the logs are known to differ at Previous itself
	}
	hint, _ := r.log.position(mayMatchAt) // findConflictByEpoch stays within the log in memory
	r.accepted = min(r.accepted, mayMatchAt)
	r.ackedSinceProbe = false
	r.send(from.Node, Message{Kind: Reject, Previous: m.Previous, Last: hint})
}

func (r *replica) reportInvalidEntries(from Peer, m *Message) {
	r.group.report(Observation{Kind: InvalidEntries, Partition: r.id, Sequence: m.Previous.Sequence, Sender: from.Node})
}

// onReject continues from an earlier entry, where the logs may match (T2). If the log in memory does not
// reach back that far, the replica needs retained entries or a snapshot.
func (r *replica) onReject(from Peer, m *Message) {
	pr := r.recordReply(from)
	if pr == nil || r.role == Comparing {
		return
	}
	if pr.state == stateRetained {
		r.onRetainedReply(pr, m)
		return
	}

	pr.lastSent = 0
	rejected := m.Previous.Sequence
	isInFlight := rejected > pr.match && rejected+1 <= pr.next
	isSuperseded := pr.awaitingMatch && rejected != pr.assumedMatch
	if pr.state != stateReplicate || !isInFlight || isSuperseded {
		return // the rejection is for an older message
	}

	mayMatchAt := min(r.log.findConflictByEpoch(m.Last), rejected-1)
	pr.sendFrom(max(mayMatchAt, pr.match))
	switch {
	case m.Last.Sequence < r.log.base.Sequence:
		r.catchUpFromDisk(pr, m.Last)
	case r.log.isTrimmed(pr.next):
		r.requestSnapshot(pr)
	default:
		r.queueSend()
	}
}

// learnerIdleTimeout is how long entries stay in memory for a learner without progress.
const learnerIdleTimeout = 10 * time.Second

// tickProgress resends unacknowledged messages, and sends commit updates to idle replicas.
func (r *replica) tickProgress() {
	now := r.group.now
	for _, pr := range r.progress {
		switch pr.state {
		case stateProbe:
			if now.Sub(pr.probedAt) >= r.group.cfg.Timings.ResendAfter && !r.isPaused(pr, r.group.now) {
				r.queueSend()
			}
		case stateReplicate:
			r.tickReplicating(pr)
		case stateRetained:
			// Giving up on a silent learner, or on a message without a reply, lets other learners have their turn. A
			// probe then finds out how much has arrived.
			isSilent := r.group.ranSince(pr.lease.repliedAt) > r.group.cfg.Timings.SecondaryTimeout
			if isSilent || r.group.retainedReads.timeOut(now, &pr.retainedSend) {
				pr.state = stateProbe
			}
		case stateSnapshot: // the host reports when the snapshot ends
		}
	}
}

// tickReplicating checks the timeouts of a replica that receives entries from memory, and sends it a commit update.
func (r *replica) tickReplicating(pr *progress) {
	if pr.match >= r.log.last().Sequence {
		pr.progressAt = r.group.runTime()
	}
	r.awaitThrottle(pr) // a learner that only waits for the throttle must not count as idle
	if !pr.inSync && r.group.ranSince(pr.progressAt) > learnerIdleTimeout {
		pr.becomeProbe() // the primary keeps no more entries for the learner
		return
	}

	now := r.group.now
	if pr.inflight && now.Sub(pr.sentAt) >= r.group.cfg.Timings.ResendAfter+transferTime(pr.unackedBytes(&r.log)) {
		pr.resendUnacked(now)
		r.queueSend()
	}
	r.sendCommitUpdate(pr)
}

// transferTime returns how long the transfer of that many bytes may take. Entries that are resent
// sooner wait behind their first copy.
func transferTime(bytes int) time.Duration {
	const bytesPerSecond = 32 << 20 // a quarter of a Gbit/s link
	return time.Duration(bytes) * time.Second / bytesPerSecond
}

// resetTimeouts restarts all timeouts and measurements. A process that was paused, or whose disk was paused, has sent
// nothing that the others could have replied to. It would otherwise remove healthy replicas (C3).
func (r *replica) resetTimeouts() {
	r.diskTimer = stopwatch{}
	for _, pr := range r.progress {
		pr.progressAt = r.group.runTime()
		pr.lease.repliedAt = r.group.runTime()
		pr.sentAt = r.group.now
		pr.ackTimer = stopwatch{}
	}
}
