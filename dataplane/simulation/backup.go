package simulation

import (
	"errors"
	"math"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/hold"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// A backup finds its point in time with a hold: one node, the initiator, asks all primaries to stop committing for a
// moment, and to report their positions. Each position is the point of its partition.

const (
	// backupInterval is the mean time between two attempts to find a point in time, while faults are injected.
	backupInterval = 700 * time.Millisecond
	// slowHolds is the share of requests that a node handles late, while the initiator's timer is equally late. The
	// initiator's timeout would otherwise hide a hold that has ended.
	slowHolds = 0.15
	// One in distantHolds requests has a longer limit.
	distantHolds = 16
)

var (
	errNoInitiator = errors.New("the node that is to begin the hold does not serve")
	errNoReply     = errors.New("no reply")
	errNotDone     = errors.New("no attempt has ended")
)

// runBackups keeps looking for a point in time from random nodes until the faults end. The attempts may overlap.
func (w *world) runBackups() {
	if !w.healed {
		w.findPointInTime(func(error) {})
		w.after(w.exponential(backupInterval), w.runBackups)
	}
}

// probeBackup looks for a point in time after the faults have ended, and retries as a real backup does.
// checkBackupProbe later requires that one of the attempts has succeeded.
func (w *world) probeBackup(failures int) {
	w.findPointInTime(func(err error) {
		w.backupErr = err
		if err == nil {
			return
		}

		// The simulated operator may still be about to recover a partition. A backoff that has grown meanwhile would
		// put the next attempt after the final checks.
		hasNoReplica := func(c partition.Configuration) bool { return len(c.Replicas) == 0 }
		if slices.ContainsFunc(w.raft.machine.Map().Partitions, hasNoReplica) {
			w.after(hold.RetryAfter(1), func() { w.probeBackup(0) })
			return
		}
		w.after(hold.RetryAfter(failures+1), func() { w.probeBackup(failures + 1) })
	})
}

// findPointInTime makes one attempt, and checks its result. If the initiator crashes, done is not called.
func (w *world) findPointInTime(done func(error)) {
	n := w.nodes[w.pick(w.profile.nodes)]
	p := n.process
	canDrive := n.up && !p.isFenced()
	if !canDrive || p.currentMap == nil || !p.currentMap.Placed() {
		done(errNoInitiator)
		return
	}

	id := w.random.Uint64()
	attempt, requests := hold.Begin(id, p.currentMap)
	p.later(0, func() { // a paused initiator begins later, with its old map
		commitsBefore := w.coverage[entriesCommitted]
		p.runAttempt(attempt, requests, func() {
			points, err := attempt.Result()
			w.logf("%s ends a hold: %v, error %v", n.id, points, err)
			if err == nil {
				moment := w.checkPointInTime(id, points, commitsBefore)
				w.checkBackup(id, points, attempt.Decisions(), moment)
			}
			done(err)
		})
	})
}

// runAttempt sends the requests of an attempt, and those that follow from the replies. It calls done at the end.
func (p *process) runAttempt(attempt *hold.Attempt, requests []hold.Request, done func()) {
	for _, q := range requests {
		p.askToHold(q, func(replies []hold.Reply, err error) { p.runAttempt(attempt, attempt.Reply(q, replies, err), done) })
	}
	if attempt.IsDone() {
		done()
	}
}

// askToHold sends a request, and calls reply once: with the replies, or after the timeout.
func (p *process) askToHold(q hold.Request, reply func([]hold.Reply, error)) {
	w := p.n.w
	to := p.machineIndexOf(q.To)
	replied := false
	replyOnce := func(replies []hold.Reply, err error) {
		if !replied {
			replied = true
			reply(replies, err)
		}
	}

	carry := w.net.sendOnce
	if q.To == p.n.id { // a request to the initiator's own node bypasses the network
		to = p.n.index
		carry = func(_, _ int, arrive func()) { arrive() }
	}

	// A node may take the others for distant, and then holds for longer than they do.
	mayDelay := !w.healed && !w.profile.promptLists
	if mayDelay && (q.ID+uint64(to))%distantHolds == 0 {
		q.RoundTrip = 2 * hold.UsualLimit
	}

	timeout := q.Timeout()
	delay := time.Duration(0)
	if mayDelay && w.chance(slowHolds) {
		delay = w.between(0, 5*hold.UsualLimit)
		timeout += delay
	}
	p.later(timeout, func() { replyOnce(nil, errNoReply) })

	carry(p.n.index, to, func() {
		if !w.nodes[to].up {
			return
		}
		other := w.nodes[to].process
		var handle func()
		handle = func() {
			replies := other.handleHold(&q)
			if hold.IsDraining(replies) { // the limit of the hold ends this loop
				q.IsRepeated = true
				other.later(w.between(time.Millisecond, 5*time.Millisecond), handle)
				return
			}
			carry(to, p.n.index, func() { p.later(0, func() { replyOnce(replies, nil) }) })
		}
		other.later(delay, handle)
	})
}

// handleHold passes a request to the replicas. A primary with too few in-sync replicas is stranded, and its backup
// includes its tail of unapplied entries. The checks need these tails, so handleHold records them.
func (p *process) handleHold(q *hold.Request) []hold.Reply {
	w := p.n.w
	replies := make([]hold.Reply, len(q.Partitions))
	for i, id := range q.Partitions {
		p.group(id).input(func(g *replica.ExecutorGroup, now replica.Time) {
			replies[i] = q.Reply(g, now, id, hashEntry)
			if tail := g.Tail(id); tail != nil && !q.IsResume && q.Scope == nil {
				w.tails[heldPartition{q.ID, id}] = tail
			}
		})

		switch replies[i].Result {
		case replica.HoldOver:
			w.coverage[holdsOver]++
		case replica.HoldNoLease:
			w.coverage[holdsWithoutLease]++
		default: // the other results have no counter
		}
	}

	w.logf("%s replies to %+v with %+v", p.n.id, *q, replies)
	return replies
}

// checkPointInTime checks that there was a moment during the attempt when every partition stood at its point, and
// returns the first such moment. Because several commits may share a virtual instant, time is measured here by
// numbering the commits of all partitions. The attempt started after commit number began.
func (w *world) checkPointInTime(attempt uint64, points []replica.Point, began uint64) uint64 {
	w.coverage[pointsInTimeFound]++

	// Each partition narrows the range [from, until) of the moments that fit all points.
	from := began
	until := uint64(math.MaxUint64)
	for id, p := range points {
		t := w.truth[id]
		sequence := p.Position.Sequence
		if t.wasUnsafelyRecovered() {
			continue // an unsafe recovery has replaced the partition's history
		}

		if tail := w.tails[heldPartition{attempt, t.id}]; tail != nil {
			w.coverage[tailsHeld]++
			first, next := t.commitsAroundTail(tail, sequence)
			from = max(from, first)
			until = min(until, next)
			continue
		}

		inLog := sequence > 0 && sequence <= uint64(len(t.log)) && t.log[sequence-1].Position == p.Position
		hashMatches := inLog && (t.hashes[sequence-1] == p.Hash || w.hadCorruptHash(t.id))
		if !hashMatches || t.log[sequence-1].LoggedAt > p.Now {
			w.fail(violation.Backup, "a backup has %s at %+v, which is no committed state", t.id, p)
			return 0
		}

		// The partition stood at its point from the commit of that entry until the commit of the next one.
		from = max(from, t.commitNumbers[sequence-1])
		if sequence < uint64(len(t.log)) {
			until = min(until, t.commitNumbers[sequence])
		}
	}

	if from >= until {
		w.fail(violation.Backup, "a backup has the partitions at %+v, where they never stood together during its hold: "+
			"it needs commit %d of the cluster, and lacks commit %d",
			points, from, until)
	}
	return from
}

// heldPartition is a partition in one attempt.
type heldPartition struct {
	attempt uint64
	id      partition.ID
}

// commitsAroundTail locates the backup of a stranded primary, which reaches up to sequence end, among the cluster's
// commits. It returns the numbers of the last commit that the primary applied and of the first that the backup lacks.
// The tail itself may commit later, or never (B4).
func (t *groundTruth) commitsAroundTail(tail []*entry.Entry, end uint64) (applied, lacked uint64) {
	committed := uint64(len(t.log))
	included := min(tail[0].Sequence-1, committed)
	if included > 0 {
		applied = t.commitNumbers[included-1]
	}

	// Skip the part of the tail that has since committed unchanged, because the backup contains it too.
	for _, e := range tail {
		if included < min(end, committed) && t.log[included].Position == e.Position {
			included++
		}
	}

	if included == committed {
		return applied, math.MaxUint64
	}
	return applied, t.commitNumbers[included]
}

// checkBackupProbe checks that a backup was possible after the faults.
func (w *world) checkBackupProbe() {
	if w.backupErr != nil && !w.needsOperator() {
		w.fail(violation.Unavailable, "NOT SERVING: no backup found a point in time %v after the last fault: %v",
			w.recoveryPeriod, w.backupErr)
	}
}
