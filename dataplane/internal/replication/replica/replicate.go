package replica

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

// The primary resends entries and commits until each replica confirms them, so a lost message only causes a delay. Each
// Append names the entry before its first one. A replica that lacks that entry rejects the Append, and the primary goes
// back until the logs match (T2).
//
// Only an acknowledgement raises a replica's match, because what was sent may not be on its disk (W2, W3). The primary
// sends no entries before its epoch is on its own disk, where a crash cannot undo it (W4).

// broadcastAppend sends each replica a probe, or the replica's missing entries.
func (r *replica) broadcastAppend() {
	if !r.isEpochDurable() {
		return
	}

	for _, pr := range r.progress {
		switch {
		case pr.state == stateSnapshot || pr.state == stateRetained:
			// The replica is catching up from disk, which the driver takes care of.
		case r.isPaused(pr):
			// The learner was slower than the writes, and receives nothing for now.
		case r.role == Comparing:
			if r.comparesWith(pr) && !pr.probe.replied {
				r.maybeProbe(pr)
			}
		case pr.state == stateProbe:
			r.maybeProbe(pr)
		default:
			r.sendEntries(pr)
		}
	}

	if r.mayAnnounceCommits() {
		r.sendCommitUpdates()
	}
}

// maybeProbe asks a replica for the end of its log, unless it was asked recently.
func (r *replica) maybeProbe(pr *progress) {
	if pr.probe.sentAt == NoTime || r.group.now.Sub(pr.probe.sentAt) >= r.group.cfg.Timings.ResendAfter {
		pr.probe.sentAt = r.group.now
		r.send(pr.node, Message{Kind: Probe, Configuration: r.configurationFor(pr)})
	}
}

// sendEntries sends all entries from next on, within MaxInflightBytes and the throttle.
func (r *replica) sendEntries(pr *progress) {
	last := r.log.last().Sequence
	for pr.next <= last {
		if pr.awaitingMatch && pr.inflight { // one message at a time, until the logs are known to match
			return
		}
		if r.isTrimmed(pr.next) || r.isFullLearner(pr) {
			r.requestSnapshot(pr)
			return
		}
		if r.log.bytes(pr.resumePoint(), pr.next-1) >= r.group.cfg.MaxInflightBytes {
			return
		}
		if r.isBlockedByThrottle(pr) {
			r.noteThrottleWait(pr)
			return
		}

		before := pr.next - 1
		throttled := r.isThrottledCatchUp(pr)
		r.sendAppend(pr, r.log.after(before, r.group.cfg.MaxAppendBytes))
		if throttled && r.group.throttle.limited {
			r.group.throttle.available -= r.log.bytes(before, pr.next-1)
		}
	}
}

// isTrimmed reports whether the entry with that sequence has been dropped from the log in memory.
func (r *replica) isTrimmed(sequence uint64) bool { return sequence-1 < r.log.base.Sequence }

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
	if len(entries) > 0 && r.log.bytes(pr.resumePoint(), pr.next-1) <= maxTimedBytes {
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

// learnerIdleTimeout is how long entries stay in memory for a learner without progress.
const learnerIdleTimeout = 10 * time.Second

// tickProgress resends unacknowledged messages, and sends commit updates to idle replicas.
func (r *replica) tickProgress() {
	now := r.group.now
	for _, pr := range r.progress {
		switch pr.state {
		case stateProbe:
			if now.Sub(pr.probe.sentAt) >= r.group.cfg.Timings.ResendAfter && !r.isPaused(pr) {
				r.queueSend()
			}
		case stateReplicate:
			r.tickReplicating(pr)
		case stateRetained:
			r.timeOutRetainedSend(pr)
		case stateSnapshot: // the driver reports when the snapshot ends
		}
	}
}

// tickReplicating checks the timeouts of a replica that receives entries from memory, and sends it a commit update.
func (r *replica) tickReplicating(pr *progress) {
	if pr.match >= r.log.last().Sequence {
		pr.progressAt = r.group.runTime()
	}
	if r.isBlockedByThrottle(pr) {
		r.noteThrottleWait(pr) // a learner that only waits for the throttle must not count as idle
	}
	if !pr.inSync && r.group.ranSince(pr.progressAt) > learnerIdleTimeout {
		pr.becomeProbe() // the primary keeps no more entries for the learner
		return
	}

	now := r.group.now
	if pr.inflight && now.Sub(pr.sentAt) >= r.resendTimeout(pr) {
		pr.resendUnacked(now)
		r.queueSend()
	}
	r.sendCommitUpdate(pr)
}

// resendTimeout returns how long the primary waits for the acknowledgement of the entries in flight to a replica.
func (r *replica) resendTimeout(pr *progress) time.Duration {
	return r.group.cfg.Timings.ResendAfter + transferTime(r.log.bytes(pr.resumePoint(), pr.next-1))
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

	r.recordAck(from, pr, m)
	r.maybeCommit()
	r.queueSend()
}

// recordAck updates the progress of a replica in stateReplicate from its acknowledgement.
func (r *replica) recordAck(from Peer, pr *progress, m *Message) {
	if m.Last.Sequence >= pr.assumedMatch {
		pr.awaitingMatch = false
	}
	if m.Last.Sequence > pr.match {
		pr.match = m.Last.Sequence
		pr.next = max(pr.next, pr.match+1)
		pr.progressAt = r.group.runTime()
		pr.snapshot.failures = 0
		r.measureAck(from, pr)
	}

	pr.sentCommit = min(pr.sentCommit, m.Committed) // a later commit update may be lost, and must then be resent
	if isAllAcked := pr.match+1 >= pr.next; isAllAcked {
		pr.inflight = false
	} else {
		pr.sentAt = r.group.now // the replica is responding, so the resend timeout restarts
	}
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
	case r.isTrimmed(pr.next):
		r.requestSnapshot(pr)
	default:
		r.queueSend()
	}
}

// onWrongEpoch makes the next messages carry the configuration, if the sender is in a lower epoch
// (W4). A sender in a higher epoch sent its configuration, which step has adopted.
func (r *replica) onWrongEpoch(from Peer, m *Message) {
	if pr := r.progressOf(from.Node); pr != nil && m.Epoch < r.conf.Epoch && r.isActingPrimary() {
		pr.knowsEpoch = false
	}
}

// isPaused reports whether nothing is sent to the learner now. There are no pauses below
// min-in-sync, because nothing is written then.
func (r *replica) isPaused(pr *progress) bool {
	return !pr.inSync && r.group.now < pr.pace.pausedUntil && !r.isBelowMinInSync()
}

// isThrottledCatchUp reports whether the next entry for the replica is backlog that the throttle
// limits.
func (r *replica) isThrottledCatchUp(pr *progress) bool {
	isIncoming := !pr.inSync && pr.node == r.move.incoming
	return isIncoming && pr.state == stateReplicate && pr.next <= pr.backlogEnd
}

// isBlockedByThrottle reports whether the next entry for the replica must wait for AllowCatchUp.
func (r *replica) isBlockedByThrottle(pr *progress) bool {
	return r.group.throttle.isExhausted() && r.isThrottledCatchUp(pr)
}

// noteThrottleWait records that a learner waits for AllowCatchUp. The wait does not count as a lack of progress if the
// learner has acknowledged all entries that were sent.
func (r *replica) noteThrottleWait(pr *progress) {
	r.group.throttle.hasWaiters = true
	r.throttled = true
	if pr.lastSent <= pr.match {
		pr.progressAt = r.group.runTime()
	}
}
