package simulation

import (
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// learnerThrottle is a slow link to a node's learners. Log entries queue up on the link. All
// other messages pass at once.
type learnerThrottle struct {
	until          instant
	bytesPerSecond int
	busyUntil      instant // when all entries sent so far have passed
}

// slowLearner throttles the link to the last learner in the map for a while. If there is no learner, it removes a
// replica of the fallback node from an in-sync set, which makes that replica a learner.
func (w *world) slowLearner(fallback *node) {
	m := w.raft.machine.Map()
	if !m.Placed() {
		return
	}

	n := fallback
	learner := w.lastLearner(m)
	if learner != nil {
		n = learner
	}

	w.coverage[faultSlowLearner]++
	n.throttle = learnerThrottle{until: w.now.add(w.drawDuration(8 * time.Second)), bytesPerSecond: 200 + w.pick(5000)}
	w.logf("learners at %s receive %d bytes per second until %v",
		n.id, n.throttle.bytesPerSecond, time.Duration(n.throttle.until))
	if learner == nil {
		w.removeReplica(m, n.id)
	}
}

// lastLearner returns the machine of the last learner in a map, or nil.
func (w *world) lastLearner(m *partition.Map) (last *node) {
	for i := range m.Partitions {
		for _, r := range m.Partitions[i].Learners {
			last = w.machineOf(r.Node)
		}
	}
	return last
}

// removeReplica removes a node's replica from one partition's in-sync set.
func (w *world) removeReplica(m *partition.Map, id partition.NodeID) {
	for i := range m.Partitions {
		c := &m.Partitions[i]
		isSpareSecondary := c.InSync(id) && c.Primary != id && len(c.Replicas) > c.MinInSync
		if !isSpareSecondary || w.raft.restore.mapBehind {
			continue
		}

		change := partition.Change{Partition: c.ID, Epoch: c.Epoch, Primary: c.Primary, Reason: "injected fault"}
		for _, r := range c.Replicas {
			if r.Node != id {
				change.Replicas = append(change.Replicas, r)
			}
		}
		w.raft.propose(state.ChangePartitions{Changes: []partition.Change{change}})
		return
	}
}

// queueForLearner adds a message to the queue of the throttled link, and returns how long the message is delayed.
// The delay is zero if the throttle does not apply to the message.
func (n *node) queueForLearner(m *replica.Message) time.Duration {
	w := n.w
	carriesEntries := m.Kind == replica.Append && len(m.Entries) > 0
	if !carriesEntries || w.healed || w.now >= n.throttle.until {
		return 0
	}
	if c, placed := w.raft.machine.Map().Partition(m.Partition); !placed || !c.IsLearner(n.id) {
		return 0
	}

	size := 0
	for _, e := range m.Entries {
		size += e.Size()
	}
	transferTime := time.Duration(size) * time.Second / time.Duration(n.throttle.bytesPerSecond)
	n.throttle.busyUntil = max(n.throttle.busyUntil, w.now).add(transferTime)
	w.coverage[entriesSlowed]++
	return time.Duration(n.throttle.busyUntil - w.now)
}

// setLearnerLimit limits the log that a primary keeps for one learner. Without that limit a
// node's memory could fill up, and writes would be rejected.
func (p *process) setLearnerLimit(g *replica.ExecutorGroup, now replica.Time) {
	limit := p.n.w.profile.learnerLogLimit
	if p.n.w.healed || limit == noLimit {
		limit = replica.Unlimited
	}
	g.SetLearnerLogLimit(now, limit)
}

// checkLearnerLimit checks that primaries keep to the limit.
func (p *process) checkLearnerLimit(g *replica.ExecutorGroup) {
	w := p.n.w
	limit := w.profile.learnerLogLimit
	if w.healed || limit == noLimit {
		return
	}

	g.Statuses(func(s replica.Status) {
		for _, l := range s.Learners {
			if l.RetainedBytes > limit && !l.Promoting {
				w.fail(violation.Limit, "%s keeps %d bytes of the log of %s for learner %s, want at most %d",
					p.n.id, l.RetainedBytes, s.Partition, l.Node, limit)
			}
		}
	})
}

// notePausedLearners counts each partition's learners that may not catch up in time, because their primary has paused
// them (rule K1) until less than recoveryPeriod before the final checks. The count remains after a learner's
// promotion: a partition has one move at a time, so the pause also delays the next move.
func (w *world) notePausedLearners() {
	for _, c := range w.raft.machine.Map().Partitions {
		if c.Primary == "" || !w.machineOf(c.Primary).up {
			continue
		}

		p := w.machineOf(c.Primary).process
		s, _ := p.replicasWith(c.ID).Status(c.ID)
		for _, l := range s.Learners {
			pauseLeft := l.PausedUntil.Sub(p.now())
			if l.PausedUntil != 0 && pauseLeft+w.recoveryPeriod > probeTime {
				w.pausedLearners[c.ID]++
				w.longestPause = max(w.longestPause, pauseLeft)
			}
		}
	}
}

// hasDelayedLearner reports whether all replicas that the partition lacks are paused learners. Run checks such a
// partition again after the pause.
func (w *world) hasDelayedLearner(c *partition.Configuration) bool {
	paused := w.pausedLearners[c.ID]
	want := min(w.replicationFactor(), len(c.Replicas)+len(c.Learners))
	return paused > 0 && len(c.Replicas)+paused >= want
}
