package replica

import (
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

// A tick may skip a replica only if visiting it would have had no effect. Otherwise a timeout or a resend would wait
// for an unrelated input, which no safety check would notice.

// CheckSkipped verifies that ticks skip only replicas without work. It runs the work of a tick (a visit) for each
// replica that the tick at now has skipped, or for all replicas if there was no such tick, and returns an error if a
// visit has any effect. Tests and the simulator call CheckSkipped; a node does not.
func (g *ExecutorGroup) CheckSkipped(now Time) error {
	g.advanceClock(now)
	if g.fenced { // the ticks of a fenced group visit no replica
		return nil
	}

	hasTicked := g.schedule.lastTick == g.now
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
		release:   r.release,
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
