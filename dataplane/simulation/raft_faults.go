package simulation

import (
	"time"
)

const (
	splitNodesChance  = 0.3 // the isolation of a coordinator splits the nodes too
	isolatedNodeShare = 0.3 // the share of nodes that end up on that coordinator's side
)

// maxLeaderStall bounds a stall of the leader's disk. In this model the leader keeps its
// leadership meanwhile, so the coordinators commit no failover.
const maxLeaderStall = 5 * time.Second

// cutCoordinators cuts a coordinator, usually the leader, off from one of the others or from
// both.
func (w *world) cutCoordinators(kind int) {
	c := w.pickLikelyLeader()
	d := w.drawDuration(5 * time.Second)
	others := []*coordinator{
		w.coordinators[(c.position()+1)%coordinatorCount],
		w.coordinators[(c.position()+2)%coordinatorCount],
	}
	chosen := w.pick(2)

	switch kind {
	case kindCoordinatorCutOneWay:
		w.coverage[faultCoordinatorCutOneWay]++
		from, to := c, others[chosen]
		if w.chance(0.5) {
			from, to = to, from
		}
		w.logf("cut from %s to %s for %v", from.name(), to.name(), d)
		w.net.cut(from.index, to.index, d)
	case kindCoordinatorCutBothWays:
		w.coverage[faultCoordinatorCutBothWays]++
		w.disconnectCoordinators(c, others[chosen], d)
	case kindCoordinatorIsolated:
		w.coverage[faultCoordinatorIsolated]++
		for _, o := range others {
			w.disconnectCoordinators(c, o, d)
		}
		if w.chance(splitNodesChance) {
			w.splitNodesBetween(c, others, d)
		}
	}
}

// pickLikelyLeader draws a coordinator. Half of the time that is the leader.
func (w *world) pickLikelyLeader() *coordinator {
	if leader := w.raft.leader(); leader != nil && w.chance(0.5) {
		return leader
	}
	return w.randomCoordinator()
}

// disconnectCoordinators cuts two coordinators off from each other.
func (w *world) disconnectCoordinators(a, b *coordinator, d time.Duration) {
	w.logf("cut between %s and %s for %v", a.name(), b.name(), d)
	w.net.cut(a.index, b.index, d)
	w.net.cut(b.index, a.index, d)
}

// splitNodesBetween puts some of the nodes on the side of an isolated coordinator. They
// reach only that one.
func (w *world) splitNodesBetween(c *coordinator, others []*coordinator, d time.Duration) {
	isolated := make([]bool, len(w.nodes))
	for i := range isolated {
		isolated[i] = w.chance(isolatedNodeShare)
	}

	cut := func(a, b int) {
		w.net.cut(a, b, d)
		w.net.cut(b, a, d)
		w.breakCutLinks(a, b, d)
	}

	for i := range w.nodes {
		if !isolated[i] {
			cut(i, c.index)
			continue
		}
		for _, o := range others {
			cut(i, o.index)
		}
		for j := range w.nodes {
			if !isolated[j] {
				cut(i, j)
			}
		}
	}
}

// isolateStalledLeader cuts the leader off from the other coordinators while the leader's disk
// stalls. Raft's main loop waits for the disk, so the leader does not notice that its lease
// has expired. The coordinator continues as the leader, and nodes still reach it.
func (w *world) isolateStalledLeader() {
	leader := w.raft.leader()
	if leader == nil {
		return
	}

	w.coverage[faultStaleLeader]++
	d := w.between(500*time.Millisecond, 4*time.Second)
	w.stallDisk(leader, d)
	for _, o := range w.coordinators {
		if o != leader {
			w.disconnectCoordinators(leader, o, w.between(d/2, d+d/2))
		}
	}
}

func (w *world) crashCoordinator(c *coordinator) {
	if !c.up {
		return
	}

	w.coverage[faultCoordinatorCrash]++
	w.logf("%s crashes", c.name())
	c.stop()
	w.after(w.drawDuration(6*time.Second), func() {
		if !c.up {
			c.start()
		}
	})
}

// crashAllCoordinators crashes all coordinators at the same instant.
func (w *world) crashAllCoordinators() {
	w.coverage[faultAllCoordinatorsCrash]++
	for _, c := range w.coordinators {
		w.crashCoordinator(c)
	}
}

// forceElection takes the leadership away for less than a second.
func (w *world) forceElection() {
	w.coverage[faultLeaderChange]++
	w.suspendLeadership(w.between(50*time.Millisecond, time.Second))
}

// injectCoordinatorOutage leaves the coordinators without a leader for seconds.
func (w *world) injectCoordinatorOutage() {
	w.coverage[faultCoordinatorOutage]++
	w.suspendLeadership(w.between(time.Second, 8*time.Second))
}

// stallLeader stalls the disk of the leader, if there is one.
func (w *world) stallLeader() {
	if leader := w.raft.leader(); leader != nil {
		w.coverage[faultLeaderStalled]++
		w.stallDisk(leader, w.drawDuration(maxLeaderStall))
	}
}

// stallFollower stalls the disk of a random coordinator, if that is a running follower.
func (w *world) stallFollower() {
	c := w.randomCoordinator()
	if c.up && c != w.raft.leader() {
		w.coverage[faultFollowerStalled]++
		w.stallDisk(c, w.drawDuration(5*time.Second))
	}
}

func (w *world) stallDisk(c *coordinator, d time.Duration) {
	w.logf("the disk of %s stalls for %v", c.name(), d)
	c.stalledUntil = max(c.stalledUntil, w.now.add(d))
	if c.isRaftLeader {
		c.barrier(ignoreResult) // Raft's main loop always has something to write
	}
}

// healCoordinators ends all faults of coordinators.
func (w *world) healCoordinators() {
	w.raft.noElectionBefore = w.now
	for _, c := range w.coordinators {
		c.stalledUntil = w.now
		c.applyPausedUntil = w.now
		if !c.up {
			c.start()
		}
	}
}
