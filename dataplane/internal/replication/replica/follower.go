package replica

import (
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// A follower acknowledges only entries that are on its disk and match the log of this epoch's primary. The primary
// commits on that basis, so an unsynced entry, or one from a deposed primary, could lose an acknowledged write (W2).
// The epoch must be on disk too, or a crash could return the follower to an earlier primary (W4).
//
// A follower drops an entry only when a different one arrives for its sequence or an earlier one. It learns of a commit
// later than the client, so a log that is cut to the known commit could lose acknowledged writes (T2). If a committed
// entry differs, the copy is corrupt, and acknowledges nothing more (C9).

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

// onFetch sends a new primary the entries that it lacks, because they may be committed (T1).
func (r *replica) onFetch(from Peer, m *Message) {
	if !r.isFollowing(from) {
		return
	}

	reply := Message{Kind: FetchReply, Previous: m.Previous, Last: r.log.last()}
	if m.Previous.Sequence < r.log.base.Sequence || !r.log.has(m.Previous) {
		reply.Mismatch = true
		reply.First = r.log.base.Sequence + 1
		reply.Previous = r.fetchHint(m.Previous)
	} else {
		reply.Entries = r.log.after(m.Previous.Sequence, r.group.cfg.MaxAppendBytes)
		reply.Large = slices.ContainsFunc(reply.Entries, hasLargeValue)
	}
	r.send(from.Node, reply)
}

// fetchHint returns where the logs may match, if this log lacks the position that a Fetch has requested. The hint must
// lie before that position, so that the next Fetch makes progress. It is zero if that entry is no longer in memory.
func (r *replica) fetchHint(requested entry.Position) entry.Position {
	sequence := r.log.findConflictByEpoch(requested)
	if sequence >= requested.Sequence && sequence > 0 {
		sequence--
	}
	hint, _ := r.log.position(sequence)
	return hint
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
	r.leaderCommit = max(r.leaderCommit, m.Committed)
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

	r.scheduleAck(r.ackUrgencyFor(m))
}

// ackUrgencyFor returns how soon an accepted Append must be acknowledged.
func (r *replica) ackUrgencyFor(m *Message) ackUrgency {
	isPrimaryWaiting := m.Configuration != nil || !r.ackedSinceProbe
	isAlreadySynced := len(m.Entries) > 0 && r.matched <= r.durable
	switch {
	case isPrimaryWaiting || isAlreadySynced:
		return ackNow
	case len(m.Entries) > 0:
		return ackWhenSynced
	default:
		return ackLater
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
		r.applyTo(min(r.leaderCommit, r.matched, r.durable))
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

// commitAckDelay returns how long a commit update may stay unacknowledged. The other half of ResendAfter is left for
// the acknowledgement to arrive before the primary resends the update.
func (r *replica) commitAckDelay() time.Duration { return r.group.cfg.Timings.ResendAfter / 2 }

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

// tickAck sends the acknowledgements that are due.
func (r *replica) tickAck() {
	hasWaitedEnough := r.ackDue == ackLater && r.group.now.Sub(r.ackDueSince) >= r.commitAckDelay()
	if r.ackDue == ackWhenSynced || hasWaitedEnough {
		r.scheduleAck(ackNow)
	}
}

// sendAck sends the acknowledgement that is due.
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
