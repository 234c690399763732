package replica

import (
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// While a replica is missing, the others retain their flushed entries on disk. If a learner's log ends before the
// primary's log in memory begins, the primary sends it these entries instead of a snapshot (K4).
//
// Retained entries are applied, and therefore committed. They travel in ordinary Append messages, which name the
// previous entry of the primary's log, so that the learner notices where its own log differs (T2). The learner's match
// stays zero until replication from memory begins, which means that no commit or promotion relies on this file.
//
// An executor group serves one learner at a time, with one message in flight. That bounds the memory of a catch-up
// regardless of how many partitions need one.

// RetainedRead asks the driver to read retained entries for a learner. The driver must respond with FinishRetainedRead.
type RetainedRead struct {
	Partition partition.ID
	To        partition.NodeID
	Sequence  uint64 // the result must contain this entry, and may contain earlier and later ones
	ID        uint64 // unique within the executor group
}

// retainedSend is the state of one read and the message that follows from it.
type retainedSend struct {
	id         uint64
	learnerEnd entry.Position // the learner's log matches up to here at most

	// These fields are set when the message is sent.
	previous, last   entry.Position
	sentAt, deadline Time
}

func (s *retainedSend) isSent() bool { return s.deadline != NoTime }

// retainedQueue orders the reads of an executor group. A read that is no longer wanted is dropped only when it reaches
// the front.
type retainedQueue struct {
	lastID  uint64
	current RetainedRead // the latest read that was started; it has ended once it is no longer wanted
	waiting []RetainedRead
	pacer   pacer // delays the reads for a learner whose flushes are behind

	// backoff is how often the timeout of a message is doubled, so that a slow link does not fill with duplicates.
	backoff int
}

const (
	// maxRetainedBackoff caps retainedQueue.backoff.
	maxRetainedBackoff = 4
	// maxSkippedReads limits how many reads one TakeOutput postpones while their learners are short of memory.
	maxSkippedReads = 16
)

// updateRetention tells storage whether another replica is missing. Secondaries retain entries too, because any of
// them may be the primary when that replica returns.
func (r *replica) updateRetention() {
	if !r.hasCopy() || r.conf == nil {
		return
	}

	incoming := noNode
	if move, isMoving := r.group.current.Move(r.id); isMoving {
		incoming = move.To // a new replica begins with a snapshot
	}
	isOther := func(c partition.Replica) bool { return c.Node != r.self() && c.Node != incoming }
	isAnyMissing := slices.ContainsFunc(r.conf.Learners, isOther) || slices.ContainsFunc(r.conf.Eligible, isOther)
	r.state.RetainLog(isAnyMissing)
}

// catchUpFromDisk requests retained entries, or else a snapshot, for a learner whose log ends before the log in memory.
func (r *replica) catchUpFromDisk(pr *progress, learnerEnd entry.Position) {
	// The incoming replica of a move takes a snapshot because snapshots obey the throttle.
	mayUseLog := !pr.inSync && pr.node != r.move.incoming && !r.lacksSpaceForLog(pr)
	if !mayUseLog || !r.state.IsRetained(learnerEnd.Sequence+1) {
		r.requestSnapshot(pr)
		return
	}

	q := &r.group.retainedReads
	q.lastID++
	read := RetainedRead{Partition: r.id, To: pr.node, Sequence: learnerEnd.Sequence + 1, ID: q.lastID}
	q.waiting = append(q.waiting, read)

	pr.state = stateRetained
	pr.match = 0
	pr.lastSent = 0
	pr.retainedSend = retainedSend{id: read.ID, learnerEnd: learnerEnd}
}

// lacksSpaceForLog reports whether a learner's disk is full, and the partition can do without the learner (C11).
func (r *replica) lacksSpaceForLog(pr *progress) bool {
	return r.group.isFull(pr.node) && !r.needsReplicas()
}

// requestedRead returns the primary and the progress that a read belongs to, or nil if the read is no longer wanted.
func (g *ExecutorGroup) requestedRead(read RetainedRead) (*replica, *progress) {
	r := g.replicas[read.Partition]
	if r == nil || !r.isActingPrimary() {
		return nil, nil
	}
	pr := r.progressOf(read.To)
	if pr == nil || pr.state != stateRetained || pr.retainedSend.id != read.ID {
		return nil, nil
	}
	return r, pr
}

func (g *ExecutorGroup) isReadWanted(read RetainedRead) bool {
	_, pr := g.requestedRead(read)
	return pr != nil
}

// startRetainedRead hands the next read to the driver once the current one has ended.
func (g *ExecutorGroup) startRetainedRead() {
	q := &g.retainedReads
	skipped := 0
	for skipped < min(len(q.waiting), maxSkippedReads) && !g.isReadWanted(q.current) {
		read := q.waiting[0]
		q.waiting = q.waiting[1:]

		switch {
		case !g.isReadWanted(read): // the read is dropped
		case g.mustPostponeRead(read):
			q.waiting = append(q.waiting, read)
			skipped++
		default:
			q.current = read
			g.out.RetainedReads = append(g.out.RetainedReads, read)
			return
		}
	}
}

// mustPostponeRead reports whether the learner's flushes are too far behind for more entries. A disk can be read much
// faster than a learner flushes, so a catch-up is slowed like other writes.
func (g *ExecutorGroup) mustPostponeRead(read RetainedRead) bool {
	pressure := g.backpressureOf(read.To)
	isSlowed := pressure.Slowdown() != NoSlowdown && !g.retainedReads.pacer.isDue(g.now)
	return isSlowed || pressure&LargeValuePressure != 0
}

// FinishRetainedRead sends the result of a read to its learner. An empty run means that the read has failed.
func (g *ExecutorGroup) FinishRetainedRead(now Time, read RetainedRead, run entry.Run) {
	g.advanceClock(now)
	r, pr := g.requestedRead(read)
	if pr == nil {
		return
	}
	lacksRequestedEntry := read.Sequence <= run.Previous.Sequence || read.Sequence > run.Last().Sequence
	if lacksRequestedEntry {
		r.requestSnapshot(pr)
		return
	}
	r.sendRetained(pr, run)
}

// sendRetained sends a learner one Append from a run that extends beyond the learner's log, and starts its timeout.
func (r *replica) sendRetained(pr *progress, run entry.Run) {
	g := r.group

	// A temporary window lets the run be searched like the log in memory.
	var log window
	log.reset(run.Previous)
	for _, e := range run.Entries {
		log.append(e)
	}

	send := &pr.retainedSend
	from := log.findConflictByEpoch(send.learnerEnd)
	entries := log.after(from, g.cfg.MaxAppendBytes)
	send.previous, _ = log.position(from)
	send.last = entries[len(entries)-1].Position

	timeout := g.cfg.Timings.SecondaryTimeout + transferTime(log.bytes(from, send.last.Sequence))
	send.sentAt = g.now
	send.deadline = g.now.Add(timeout << g.retainedReads.backoff)

	slowdown := g.backpressureOf(pr.node).Slowdown()
	for _, e := range entries {
		g.retainedReads.pacer.charge(g.now, slowdown, e)
	}
	r.send(pr.node, Message{
		Kind:          Append,
		Configuration: r.configurationFor(pr),
		Previous:      send.previous,
		Entries:       entries,
		Last:          r.log.last(),
		Committed:     r.committed,
		Large:         true, // new writes of other partitions must not queue behind a catch-up
	})
}

// onRetainedReply continues a catch-up after the learner has acknowledged or rejected the message in flight.
func (r *replica) onRetainedReply(pr *progress, m *Message) {
	send := pr.retainedSend
	if !send.isSent() {
		return
	}

	switch {
	case m.Kind == Ack && m.Last.Sequence >= send.last.Sequence:
		r.group.retainedReads.relaxBackoff(r.group.now, &send)
		r.startReplicating(pr, send.last)
	case m.Kind == Reject && m.Previous == send.previous:
		r.startReplicating(pr, m.Last)
	default: // the reply is for an earlier message
	}
}

// relaxBackoff undoes one doubling of the timeout if a message was acknowledged within a quarter of it. Half of the
// timeout is then still twice what the link needs.
func (q *retainedQueue) relaxBackoff(now Time, send *retainedSend) {
	timeout := send.deadline.Sub(send.sentAt)
	isQuick := now.Sub(send.sentAt) < timeout/4
	if isQuick && q.backoff > 0 {
		q.backoff--
	}
}

// timeOutRetainedSend gives up on a silent learner or on a message without a reply, so that other learners get their
// turn. A probe then finds out how much has arrived.
func (r *replica) timeOutRetainedSend(pr *progress) {
	g := r.group
	switch {
	case g.ranSince(pr.lease.repliedAt) > g.cfg.Timings.SecondaryTimeout:
		pr.state = stateProbe
	case pr.retainedSend.isSent() && g.now >= pr.retainedSend.deadline:
		pr.state = stateProbe
		g.retainedReads.backoff = min(g.retainedReads.backoff+1, maxRetainedBackoff)
	}
}
