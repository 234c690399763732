package replica

import (
	"fmt"
	"math"
	"slices"
	"sort"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/invariant"
	"github.com/holdfast-io/holdfast/partition"
)

// A learner catches up from the cheapest source that reaches back far enough: the primary's log in memory, the entries
// that are retained on its disk, or a snapshot. This file describes them in that order, and then the throttle for moves.
// change.go adds the learner to the in-sync set afterwards.
//
// An entry stays in memory until it is applied and flushed. After that it stays only for replicas that are behind,
// because they would otherwise need a snapshot.
//
// A learner that is slower than the writes would make its primary keep more and more of the log, until writes are
// rejected for lack of memory (K1). To prevent this, the primary pauses the learner when the retained entries exceed a
// limit, or when the learner has come no closer to the end of the log for learnerStallTimeout.

// Trim reports that a partition's entries up to sequence are flushed, so recovery does not need these
// entries. The executor group keeps flushed entries in memory for learners, within Config.LogRetention.
func (g *ExecutorGroup) Trim(id partition.ID, sequence uint64) {
	if r := g.replicas[id]; r != nil {
		r.trim(sequence)
		g.schedule.slots[r.slot].logBytes = r.logBytes()
		g.schedule.earliest = NoTime // request a tick, because the host publishes the log's size only after one
	}
}

// trim removes flushed entries from memory. It keeps those that other replicas still need, and as many more as the
// retention limit allows.
func (r *replica) trim(flushed uint64) {
	r.flushed = max(r.flushed, min(flushed, r.applied))

	retention := r.group.retention()
	upTo := r.flushed
	for _, pr := range r.progress {
		if after, ok := pr.needsLogAfter(r.group.now); ok {
			upTo = min(upTo, after)
		}
	}

	base := r.log.base.Sequence
	last := r.log.last().Sequence
	if upTo <= base || r.log.bytes(base, last) <= retention {
		return
	}

	// Drop the fewest entries that bring the log within the limit.
	excess := sort.Search(int(upTo-base), func(n int) bool {
		return r.log.bytes(base+uint64(n), last) <= retention
	})
	r.log.trim(base + uint64(excess))
}

// retention returns how many bytes of each log stay in memory.
func (g *ExecutorGroup) retention() int {
	return g.cfg.LogRetention / max(1, len(g.sorted))
}

// learnerStallTimeout is how long a learner may fail to reduce its lag before it is paused.
const learnerStallTimeout = time.Minute

// pace tracks whether a learner keeps up with the writes.
type pace struct {
	minLag      int  // the fewest bytes of log that the learner lacked since replication started
	minLagAt    Time // when the learner had that lag
	pauses      int  // the pauses since the learner was last in sync
	pausedUntil Time // the primary sends the learner nothing until then
}

func (p *pace) reset(now Time) {
	p.minLag = math.MaxInt
	p.minLagAt = now
}

// SetLearnerLogLimit sets how many bytes of its log a primary keeps in memory for one learner
// alone, from the next tick on. The default is Unlimited.
func (g *ExecutorGroup) SetLearnerLogLimit(now Time, bytes int) {
	g.advanceClock(now)
	if bytes <= Unlimited {
		bytes = math.MaxInt
	}
	g.learnerLogLimit = bytes
}

// bytesKeptFor returns how many bytes of flushed entries stay in memory for the learner alone.
func (d *localData) bytesKeptFor(pr *progress, now Time, retention int) int {
	from, retains := pr.needsLogAfter(now)
	if pr.inSync || !retains || from >= d.flushed {
		return 0
	}

	// The learner is charged only for what trim would otherwise drop: flushed entries beyond the retention limit.
	from = max(from, d.log.base.Sequence)
	beyondRetention := d.log.bytes(from, d.log.last().Sequence) - retention
	flushedBytes := d.log.bytes(from, d.flushed)
	return max(0, min(beyondRetention, flushedBytes))
}

// pauseSlowLearners pauses the learners that are slower than the writes. A learner that is being added is exempt,
// because commits already depend on it.
func (r *replica) pauseSlowLearners() {
	if r.role < Committing {
		return
	}

	for _, pr := range r.progress {
		if r.mustWaitFor(pr) {
			continue
		}

		retained := r.bytesKeptFor(pr, r.group.now, r.group.retention())
		lag := r.log.bytes(pr.match, r.log.last().Sequence)

		// The stall timeout restarts whenever the learner reduces its lag, or is not expected to.
		mustReduceLag := retained != 0 && pr.state == stateReplicate && !r.move.throttles(pr)
		if !mustReduceLag || lag < pr.pace.minLag {
			pr.pace.minLag = lag
			pr.pace.minLagAt = r.group.now
		}

		if retained > r.group.learnerLogLimit || r.group.now.Sub(pr.pace.minLagAt) >= learnerStallTimeout {
			pause := pr.pause(r.group.now, r.group.cfg.Timings.ReadmitBackoff)
			r.group.report(Observation{
				Kind:      LearnerPaused,
				Partition: r.id,
				Sequence:  r.log.last().Sequence,
				Learner:   pr.node,
				Reason:    fmt.Sprintf("slower than the writes: %d bytes of log were kept in memory for it", retained),
				Pause:     pause,
			})
		}
	}
}

// pause stops replication to a learner for a while, and frees the entries that were kept for the
// learner. The pause doubles each time. A snapshot under way is useless without these entries, and is
// cancelled (IsSnapshotSendActive).
func (pr *progress) pause(now Time, first time.Duration) time.Duration {
	pause := first << min(pr.pace.pauses, maxBackoffDoublings)
	pr.pace = pace{pauses: pr.pace.pauses + 1, pausedUntil: now.Add(pause), minLagAt: now}

	pr.becomeProbe()
	pr.ackTimer = stopwatch{}
	pr.snapshot.id = noID
	pr.snapshot.started = false
	pr.snapshot.retainUntil = NoTime

	return pause
}

// isPaused reports whether nothing is sent to the learner now. There are no pauses below
// min-in-sync, because nothing is written then.
func (s *replicaSet) isPaused(pr *progress, now Time) bool {
	return !pr.inSync && now < pr.pace.pausedUntil && !s.isBelowMinInSync()
}

// While a replica is missing, the others retain their flushed entries on disk. If a learner's log ends before the
// primary's log in memory begins, the primary sends it these entries instead of a snapshot (K4).
//
// Retained entries are applied, and therefore committed. They travel in ordinary Append messages, which name the
// previous entry of the primary's log, so that the learner notices where its own log differs (T2). The learner's match
// stays zero until replication from memory begins, which means that no commit or promotion relies on them.
//
// An executor group serves one learner at a time, with one message in flight. That bounds the memory of a catch-up
// regardless of how many partitions need one.

// RetainedRead asks the host to read retained entries for a learner. The host must respond with FinishRetainedRead.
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
	lacksSpace := r.group.isFull(pr.node) && !r.needsReplicas() // a snapshot may be smaller than its copy (C11)
	// The incoming replica of a move takes a snapshot because snapshots obey the throttle.
	mayUseLog := !pr.inSync && pr.node != r.move.incoming && !lacksSpace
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

// requestedRead returns the primary and the progress that a read belongs to, or nil if the read is no longer wanted.
func (g *ExecutorGroup) requestedRead(read RetainedRead) (*replica, *progress) {
	r := g.replicas[read.Partition]
	if r == nil || !r.role.isActingPrimary() {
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

// startRetainedRead hands the next read to the host once the current one has ended.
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

// timeOut reports whether the reply to a message is overdue, and if so doubles the timeout of the next ones.
func (q *retainedQueue) timeOut(now Time, send *retainedSend) bool {
	isOverdue := send.isSent() && now >= send.deadline
	if isOverdue {
		q.backoff = min(q.backoff+1, maxRetainedBackoff)
	}
	return isOverdue
}

// A snapshot replaces a replica's data on disk (its copy), and must never replace it with older data. Only a learner
// installs one, and only if the snapshot is ahead of every entry that the learner has accepted. Otherwise a late
// snapshot could remove entries that a primary counts on (K1). During the installation the replica ignores messages,
// because what it wrote meanwhile would be lost with the old copy.
//
// From the start of a snapshot, the primary keeps all later entries in memory. Otherwise the learner of a busy
// partition would need one snapshot after another. Every request carries a unique ID, so that parts of two snapshots
// are never mixed.

// SnapshotRequest asks the host to send the partition's state to a learner (K1). The host calls
// StartSnapshotSend at the start, and FinishSnapshotSend at the end.
type SnapshotRequest struct {
	Partition partition.ID
	To        partition.NodeID
	Epoch     partition.Epoch
	ID        uint64 // the ID is unique in this incarnation
}

// snapshotSend is the state of the snapshots for one learner.
type snapshotSend struct {
	id          uint64 // the ID of the latest request, or noID
	started     bool   // the host has begun to send the snapshot
	retainAfter uint64 // once the snapshot has started, the entries after this sequence stay in memory for the learner
	retainUntil Time   // after the snapshot, these entries stay until this time, or until the learner replies
	failures    int    // the number of failures in a row
	endedAt     Time   // when the latest snapshot ended
}

// requestSnapshot requests a snapshot for a learner whose log ends before the primary's log in memory
// begins (K1). An in-sync replica gets no snapshot: such a replica acknowledges nothing, and so is
// removed first. After a failure the next snapshot waits for snapshotRetryDelay. Meanwhile the primary
// probes the learner, which may have received the snapshot although the sender saw a failure.
func (r *replica) requestSnapshot(pr *progress) {
	if pr.inSync || pr.state == stateSnapshot || r.role < Committing {
		return
	}
	sinceLast := r.group.now.Sub(pr.snapshot.endedAt)
	if pr.snapshot.failures > 0 && sinceLast < r.snapshotRetryDelay(pr, r.group.cfg.Timings.ResendAfter) {
		pr.becomeProbe()
		return
	}

	pr.state = stateSnapshot
	pr.match = 0
	pr.snapshot.started = false
	r.group.lastSnapshotID++ // IDs belong to the executor group, because a learner that restarts gets a new progress
	pr.snapshot.id = r.group.lastSnapshotID
	r.group.out.SnapshotRequests = append(r.group.out.SnapshotRequests, SnapshotRequest{
		Partition: r.id, To: pr.node, Epoch: r.conf.Epoch, ID: pr.snapshot.id,
	})
}

// requestedSnapshot returns the primary and the progress that a request belongs to, or nil if the
// request is no longer valid.
func (g *ExecutorGroup) requestedSnapshot(request SnapshotRequest) (*replica, *progress) {
	r := g.replicas[request.Partition]
	if r == nil || !r.role.isActingPrimary() {
		return nil, nil
	}
	pr := r.progressOf(request.To)
	if pr == nil || pr.state != stateSnapshot || pr.snapshot.id != request.ID {
		return nil, nil
	}
	return r, pr
}

// StartSnapshotSend reports whether a request is still valid. If so, the host sends the current state, and the
// executor group retains all later entries for the learner. Nothing is retained for a request that is still queued,
// because the loss of a disk queues one for every partition of that node.
func (g *ExecutorGroup) StartSnapshotSend(now Time, request SnapshotRequest) bool {
	g.advanceClock(now)
	r, pr := g.requestedSnapshot(request)
	if pr == nil {
		return false
	}
	pr.snapshot.started = true
	pr.snapshot.retainAfter = r.applied
	return true
}

// IsSnapshotSendActive reports whether a snapshot that is being sent is still wanted. The learner may
// have been paused since the snapshot began.
func (g *ExecutorGroup) IsSnapshotSendActive(request SnapshotRequest) bool {
	_, pr := g.requestedSnapshot(request)
	return pr != nil
}

// FinishSnapshotSend reports the end of a snapshot. err is nil if the learner has installed the
// snapshot. In either case the learner is probed.
func (g *ExecutorGroup) FinishSnapshotSend(now Time, request SnapshotRequest, err error) {
	g.advanceClock(now)
	_, pr := g.requestedSnapshot(request)
	if pr == nil {
		return
	}

	pr.state = stateProbe
	if pr.snapshot.started {
		pr.snapshot.retainUntil = now.Add(learnerIdleTimeout)
	}
	pr.probedAt = g.now // the next probe is delayed, so that a failure is not repeated at once

	if err != nil {
		pr.snapshot.failures++
	} else {
		pr.snapshot.failures = 0
	}
	pr.snapshot.endedAt = g.now
}

// The limits of snapshotRetryDelay. A snapshot of a damaged file fails each time, so retries become
// rare. Retries stay frequent while commits wait for the learner.
const (
	maxSnapshotRetryDelay       = 30 * time.Second
	maxUrgentSnapshotRetryDelay = 2 * time.Second
	maxSnapshotRetryDoublings   = 10
)

// snapshotRetryDelay returns how long after a failure the next snapshot is requested. The delay doubles
// with each failure, until the learner makes progress, reconnects or restarts.
func (s *replicaSet) snapshotRetryDelay(pr *progress, first time.Duration) time.Duration {
	limit := maxSnapshotRetryDelay
	if s.isBelowMinInSync() || s.mustWaitFor(pr) {
		limit = maxUrgentSnapshotRetryDelay
	}
	doublings := min(pr.snapshot.failures-1, maxSnapshotRetryDoublings)
	return min(first<<doublings, limit)
}

// SnapshotMeta describes a snapshot: a partition's state at one log position.
type SnapshotMeta struct {
	Partition      partition.ID
	Epoch          partition.Epoch // the epoch of the request
	Lineage        uint32
	ID             uint64           // the ID of the request
	Applied        entry.Position   // the last entry that the state contains
	LoggedAt       entry.LoggedTime // the state's logged time, which the learner's host sets after the installation
	EstimatedBytes int64            // the rough size of all chunks, for progress displays and the check of disk space
}

// WantsSnapshot reports whether a learner on this node can use a snapshot. A corrupt copy takes none, because it must
// be discarded first (C9).
func (g *ExecutorGroup) WantsSnapshot(meta SnapshotMeta) bool {
	r := g.replicas[meta.Partition]
	if r == nil || r.role != Learner {
		return false
	}
	if r.installingSnapshot || r.isMarked() {
		return false
	}

	// A snapshot from a later epoch could contradict the entries of the primary that this replica still follows.
	if meta.Applied.Epoch > r.conf.Epoch {
		return false
	}
	isSameLineage := meta.Lineage == r.conf.Lineage && meta.Lineage == r.lineage
	return isSameLineage && meta.Applied.Sequence > max(r.applied, r.accepted)
}

// StartSnapshotInstall reports whether the host may replace the copy on disk with a snapshot. If so, the replica
// ignores messages and takes nothing over until FinishSnapshotInstall or AbortSnapshotInstall.
func (g *ExecutorGroup) StartSnapshotInstall(meta SnapshotMeta) bool {
	if !g.WantsSnapshot(meta) {
		return false
	}
	g.replicas[meta.Partition].installingSnapshot = true
	return true
}

// AbortSnapshotInstall reports that the old copy was not replaced.
func (g *ExecutorGroup) AbortSnapshotInstall(id partition.ID) {
	if r := g.replicas[id]; r != nil {
		r.installingSnapshot = false
	}
}

// FinishSnapshotInstall reports that the snapshot has replaced the old copy, and is synced. If the map moved to a new
// lineage in the meantime, the copy is obsolete, unless the recovery chose it.
func (g *ExecutorGroup) FinishSnapshotInstall(now Time, meta SnapshotMeta, state State) {
	g.advanceClock(now)
	r := g.replica(meta.Partition)
	invariant.Assert(r.installingSnapshot || g.fenced, "a snapshot replaces only a copy that accepted it (K1)", r)
	r.wake()

	r.state = state
	r.lineage = meta.Lineage
	r.installingSnapshot = false
	r.untrackEntriesFrom(r.applied + 1)
	r.transactions.reset(state.Unfinished())
	r.deletes.reset(meta.Applied.Sequence)
	r.log.reset(meta.Applied)
	r.clock = loggedClock{last: meta.LoggedAt, at: g.now, entry: meta.LoggedAt} // the old copy's time may be ahead (Q5)

	sequence := meta.Applied.Sequence
	r.durable = sequence
	r.committed = sequence
	r.applied = sequence
	r.flushed = sequence
	r.accepted = sequence
	r.follower = follower{}

	// Entries of the old copy that are synced from now on say nothing about the new one.
	g.unsynced = slices.DeleteFunc(g.unsynced, func(u unsynced) bool { return u.replica == r && u.adopted == noEpoch })
	if r.conf != nil {
		r.adoptLineage()
		r.updateRetention()
		r.persistAdoption() // the adoption record on disk still names the old copy's lineage
	}

	r.view = nil // publish must hand out a view even if nothing in the view has changed: readers need the new state
	r.publish()
	r.queueSend()
}

// The throttle only ever delays entries for a learner. It never applies to an in-sync replica, because every commit
// would then wait for it.

// throttle limits how fast primaries send the backlog to the incoming replicas of moves: the entries
// that were in the log when replication started. New entries are not throttled, or a learner would
// never catch up with fast writers. Returning replicas are not throttled either, because acknowledged
// writes are one copy short until such a replica is back in sync.
type throttle struct {
	limited    bool
	available  int  // the bytes that may be sent; negative if the last message exceeded the allowance
	hasWaiters bool // a learner is waiting for a larger allowance
}

// isExhausted reports whether the backlog must wait for the next call of AllowCatchUp.
func (t *throttle) isExhausted() bool { return t.limited && t.available <= 0 }

// AllowCatchUp lets the group send that many more bytes of backlog. Unlimited removes the limit, which is the default.
func (g *ExecutorGroup) AllowCatchUp(now Time, bytes int) {
	g.advanceClock(now)
	t := &g.throttle
	t.limited = bytes >= 0
	if t.limited {
		t.available += bytes
	} else {
		t.available = 0
	}

	if !t.hasWaiters || t.isExhausted() {
		return
	}

	t.hasWaiters = false
	for _, r := range g.sorted {
		if r.throttled {
			r.throttled = false
			r.queueSend()
		}
	}
}

// CatchUpBacklog returns how many bytes AllowCatchUp must allow before the whole backlog can be sent, or zero if no
// learner is waiting.
func (g *ExecutorGroup) CatchUpBacklog() (bytes int) {
	if !g.throttle.hasWaiters {
		return 0
	}

	for _, r := range g.sorted {
		if !r.throttled || !r.role.isActingPrimary() {
			continue
		}
		for _, pr := range r.progress {
			if r.move.throttles(pr) {
				bytes += r.log.bytes(pr.next-1, min(pr.backlogEnd, r.log.last().Sequence))
			}
		}
	}

	if bytes > 0 && g.throttle.available < 0 {
		overdraft := -g.throttle.available
		bytes += overdraft
	}
	return bytes
}

// throttles reports whether the next entry for the replica is backlog that the throttle
// limits.
func (t *moveTargets) throttles(pr *progress) bool {
	isIncoming := !pr.inSync && pr.node == t.incoming
	return isIncoming && pr.state == stateReplicate && pr.next <= pr.backlogEnd
}

// awaitThrottle reports whether the next entry for a learner must wait for AllowCatchUp, and records that wait. It does
// not count as a lack of progress if the learner has acknowledged all entries that were sent.
func (r *replica) awaitThrottle(pr *progress) bool {
	if !r.group.throttle.isExhausted() || !r.move.throttles(pr) {
		return false
	}

	r.group.throttle.hasWaiters = true
	r.throttled = true
	if pr.lastSent <= pr.match {
		pr.progressAt = r.group.runTime()
	}
	return true
}
