package replica

import (
	"fmt"
	"math"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

// A tick visits only the replicas with work due, because visiting all of them took 19 % of a core on an idle node
// with 16,384 partitions. After its visit, a replica is quiescent until the time that quiescentUntil returns.
//
// Skipping a visit must make no difference. Every input that may give a replica work therefore calls wake, and all
// work in replica.tick needs its condition in quiescentUntil. Otherwise a timeout or a resend would wait for an
// unrelated input. CheckSkipped tests this.

// never is after all readings of the clock.
const never Time = math.MaxInt64

// schedule determines when ticks visit each replica of an executor group.
type schedule struct {
	slots    []slot     // one per replica, so that ticks need not read the replicas themselves
	earliest Time       // no slot is due before this time
	allDue   bool       // the next tick visits all replicas
	visited  []*replica // the replicas of the latest tick
	lastTick Time

	plannedTick Time          // when the host intends to tick next, or never if it announced no tick
	lostTime    time.Duration // the sum of the delays of all ticks
}

// slot is a replica's place in the schedule.
type slot struct {
	replica *replica
	dueAt   Time // the replica is quiescent until then, or awake if it is NoTime

	// These fields cache a quiescent replica's role and the size of its log in memory.
	role     Role
	logBytes int
}

const (
	// maxTickDelay is the longest time between two ticks. After a longer time the executor group assumes that the
	// process was paused, and restarts all timeouts: a paused process receives no replies.
	maxTickDelay = 500 * time.Millisecond
	// maxSleep is the longest time after a tick for which NextTick lets the host sleep.
	maxSleep = maxTickDelay / 2
	// maxStretch is the factor by which overdue ticks can lengthen a wait for a reply. The ticks of a busy executor are
	// overdue too, and writes wait for as long as a silent secondary stays in sync (C3).
	maxStretch = 3
)

// NextTick returns when the executor group needs its next tick. Any input may make that time earlier. As long as the
// time is in the past, the host calls Tick every 10 to 50 ms.
func (g *ExecutorGroup) NextTick() Time {
	// The host reports the end of backpressure with a tick. Low disk space rejects no write, and may last for months.
	isUnderPressure := len(g.pacing.delayed) > 0 || g.backpressure&^LowDiskSpace != NoBackpressure
	isDue := g.schedule.allDue || g.beacons.due
	if isDue || isUnderPressure || !g.registered {
		return NoTime
	}
	return min(g.schedule.earliest, g.beacons.nextAt, g.schedule.lastTick.Add(maxSleep))
}

// PlanTick announces that the host will call Tick by that time, unless it is starved of CPU.
func (g *ExecutorGroup) PlanTick(at Time) { g.schedule.plannedTick = min(g.schedule.plannedTick, at) }

// runTime is a reading of a clock that stands still while a tick is overdue. The waits for replies use this clock,
// because a primary without a CPU neither sends messages nor reads replies (C3). Leases and grants must never use it.
type runTime struct {
	ran time.Duration // the time without the delays of ticks
	at  Time          // the real time of the reading
}

func (g *ExecutorGroup) runTime() runTime {
	stoppedAt := min(g.now, g.schedule.plannedTick)
	return runTime{ran: time.Duration(stoppedAt) - g.schedule.lostTime, at: g.now}
}

// ranSince returns how much of the time since t counts against a timeout.
func (g *ExecutorGroup) ranSince(t runTime) time.Duration {
	return max(g.runTime().ran-t.ran, g.now.Sub(t.at)/maxStretch)
}

// Tick runs everything that depends on time. A tick before NextTick is harmless.
func (g *ExecutorGroup) Tick(now Time) {
	g.advanceClock(now)
	g.schedule.lostTime += max(0, g.now.Sub(g.schedule.plannedTick))
	g.schedule.plannedTick = never
	paused := g.now.Sub(g.schedule.lastTick) > maxTickDelay
	g.schedule.lastTick = g.now
	if g.fenced {
		return
	}

	if paused {
		g.discountPause()
	}
	if g.now.Sub(g.clusterClock.checkedAt) >= clusterTimeInterval {
		g.checkClusterTime()
	}
	g.updateSpeeds()
	g.releaseDelayed()

	due := g.schedule.takeDue(g.now)
	for _, r := range due {
		if paused {
			r.resetTimeouts()
		}
		r.tick()
		r.checkSessions()
	}
	g.sweepExpired(due)
	for _, r := range due { // this loop follows the sweep, which may log entries
		r.pauseSlowLearners()

		s := &g.schedule
		r.workAt = r.quiescentUntil()
		s.slots[r.slot] = slot{replica: r, dueAt: r.dueAt(), role: r.role, logBytes: r.logBytes()}
		s.earliest = min(s.earliest, s.slots[r.slot].dueAt)
	}

	if g.registered && g.now >= g.beacons.nextAt {
		g.beacons.due = true
	}
}

// discountPause keeps the time in which this process did not run from making other nodes look disconnected or slow. It
// makes all replicas due, so that the tick restarts their timeouts.
func (g *ExecutorGroup) discountPause() {
	for node, c := range g.connections {
		c.since = g.now
		g.connections[node] = c
	}
	g.ackTimes = g.ackTimes[:0]
	g.schedule.allDue = true
}

// takeDue wakes and returns the replicas that a tick must visit.
func (s *schedule) takeDue(now Time) []*replica {
	s.visited = s.visited[:0]
	earliest := never
	for i := range s.slots {
		if slot := &s.slots[i]; s.allDue || slot.dueAt <= now {
			slot.replica.wake()
			s.visited = append(s.visited, slot.replica)
		} else {
			earliest = min(earliest, slot.dueAt)
		}
	}

	s.earliest = earliest
	s.allDue = false
	return s.visited
}

// wake makes the next tick visit this replica.
func (r *replica) wake() {
	if r.workAt == NoTime {
		return
	}

	s := &r.group.schedule
	r.workAt = NoTime
	s.slots[r.slot].dueAt = NoTime
	s.earliest = NoTime
	for _, pr := range r.progress {
		pr.progressAt = r.group.runTime() // the other replicas were caught up while this one was quiescent
	}
}

// dueAt returns when a tick must visit this replica: when it has work, or when a reply to a beacon is late. Beacons
// wake no replica, so a failed secondary would otherwise stay in sync (C3). The visits begin after half of the timeout,
// because only frequent ticks show how long the process waits for a CPU.
func (r *replica) dueAt() Time {
	at := r.workAt
	timeout := r.group.cfg.Timings.SecondaryTimeout
	for _, pr := range r.progress {
		// These times correspond to the two terms of ranSince. Adding lostTime converts a run time to a real time.
		replied := pr.lease.repliedAt
		halfTimeout := Time(replied.ran).Add(r.group.schedule.lostTime + timeout/2)
		stretchedTimeout := replied.at.Add(maxStretch * timeout)
		at = min(at, halfTimeout, stretchedTimeout)
	}
	return at
}

// quiescentUntil returns when this replica has work again if it gets no input, or NoTime if it may have work at
// any tick. Only a replica in a steady state is quiescent: all of its operations, messages and changes have ended.
func (r *replica) quiescentUntil() Time {
	switch {
	case r.hasWaitingOperations() || r.promises.release.pending || r.isAvoidingFull():
		return NoTime // a tick may have to end a wait, or to resend a release
	case r.hold.isActive() || len(r.rangeHolds) > 0:
		return NoTime // a tick may have to end a hold
	case r.isMarked() || r.unverified:
		return NoTime // the status must keep reporting that the data is corrupt or may be incomplete
	case r.role == Idle && !r.hasCopy():
		return never
	case r.role == Secondary && r.ackDue == ackNone && len(r.transactions.byID) == 0:
		return never // only input gives this secondary work
	case r.role != Serving:
		return NoTime
	case r.change != nil || r.move != (moveTargets{}) || r.group.hasSlowDisk():
		return NoTime // a change is in flight, or may be due
	case len(r.transactions.byID) > 0 || len(r.turns) > 0 || len(r.attempts) >= maxRequestsInDoubt:
		return NoTime // a tick may have to remove what requests have left behind
	case r.hasBlockedEntries || r.committed < r.log.last().Sequence || r.isAnchorOutdated():
		return NoTime
	}

	// The primary may have to send something to another replica, or propose a change for it.
	for _, pr := range r.progress {
		isBehind := pr.inflight || pr.match < r.committed || pr.sentCommit < r.committed
		isUpToDate := pr.inSync && pr.isReplicating() && !isBehind
		if !isUpToDate || !r.group.connections[pr.node].up || r.delaysWrites(pr) {
			return NoTime
		}
	}

	if at := min(r.hashCheck.dueAt(r.conf), r.sessionCheckDueAt(), r.nextSweep(r.group.now)); at > r.group.now {
		return at
	}
	return NoTime
}

// Quiescent describes the replicas of an executor group that have nothing to do.
type Quiescent struct {
	Serving, Secondaries int
	LogBytes             int64 // the size of their logs in memory
}

// AwakeStatuses is like Statuses, but yields only the replicas that are awake, in no particular order. For the
// quiescent ones it returns totals, which is much cheaper.
func (g *ExecutorGroup) AwakeStatuses(yield func(Status)) (sum Quiescent) {
	for i := range g.schedule.slots {
		slot := &g.schedule.slots[i]
		if slot.dueAt == NoTime {
			if slot.replica.hasStatus() {
				yield(slot.replica.status())
			}
			continue
		}

		sum.LogBytes += int64(slot.logBytes)
		switch slot.role {
		case Serving:
			sum.Serving++
		case Secondary:
			sum.Secondaries++
		default: // an idle replica is not counted
		}
	}
	return sum
}

// CheckSkipped verifies that ticks skip only replicas without work. It runs the work of a tick (a visit) for each
// replica that the tick at now has skipped, or for all replicas if there was no such tick, and returns an error if a
// visit has any effect. Tests and the simulator call CheckSkipped; a node does not.
func (g *ExecutorGroup) CheckSkipped(now Time) error {
	g.advanceClock(now)
	if g.fenced { // the ticks of a fenced group visit no replica
		return nil
	}

	hasTicked := g.schedule.lastTick == g.now
	if hasTicked && g.schedule.allDue { // the tick has woken all replicas, as when a takeover finds a new cluster time
		return nil
	}
	for _, slot := range g.schedule.slots {
		isAwake := slot.dueAt == NoTime
		if hasTicked && isAwake { // a tick skips only quiescent replicas
			continue
		}
		if err := checkVisit(slot); err != nil {
			return err
		}
	}
	return nil
}

// checkVisit visits a quiescent replica, and returns an error if that has any effect.
func checkVisit(slot slot) error {
	r := slot.replica

	// The slot's cached values take the place of the real ones, so that an outdated cache is noticed too.
	before := r.effects()
	before.role = slot.role
	before.logBytes = slot.logBytes

	var array [4]progress // the usual number of replicas then needs no allocation
	saved := array[:0]
	for _, pr := range r.progress {
		saved = append(saved, *pr)
	}

	r.tick()
	const maxKeys = 1 // one deletion suffices as an effect
	r.sweepExpired(maxKeys)
	r.pauseSlowLearners()

	// A visit may restart the timeouts of replicas that have caught up. That does not count as an effect, because wake
	// makes up for it. Undo it, so that the check itself postpones no timeout.
	for i, pr := range r.progress {
		pr.progressAt = saved[i].progressAt
	}

	for i, pr := range r.progress {
		if *pr != saved[i] {
			return fmt.Errorf("%s was skipped, but a visit changes %+v to %+v", r.id, saved[i], *pr)
		}
	}
	if after := r.effects(); after != before {
		return fmt.Errorf("%s was skipped, but a visit changes %+v to %+v", r.id, before, after)
	}
	return nil
}

// effects captures what a visit can change, apart from the progress of other replicas.
type effects struct {
	role      Role
	logBytes  int
	last      entry.Position
	committed uint64
	follower  follower
	release   release
	change    *change
	hashing   uint64 // the sequence of the running hash check, or noSequence
	outputs   int    // the number of items in the executor group's Output

	hasCopy           bool
	sendQueued        bool
	hasBlockedEntries bool
	recallingGrants   bool
	throttled         bool
	beaconsDue        bool
}

func (r *replica) effects() effects {
	out := &r.group.out
	outputs := len(out.Records) + len(out.Messages) + len(out.Responses) + len(out.Changes) +
		len(out.RetainedReads) + len(out.SnapshotRequests) + len(out.Observations) + len(out.Overdue)

	return effects{
		role:      r.role,
		logBytes:  r.logBytes(),
		last:      r.log.last(),
		committed: r.committed,
		follower:  r.follower,
		release:   r.promises.release,
		change:    r.change,
		hashing:   r.hashCheck.sequence,
		outputs:   outputs,

		hasCopy:           r.hasCopy(),
		sendQueued:        r.sendQueued,
		hasBlockedEntries: r.hasBlockedEntries,
		recallingGrants:   r.recallingGrants,
		throttled:         r.throttled,
		beaconsDue:        r.group.beacons.due,
	}
}
