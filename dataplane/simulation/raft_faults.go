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
	c := w.raft.pickLikelyLeader()
	d := w.drawDuration(5 * time.Second)
	others := []*coordinator{
		w.raft.coordinators[(c.position()+1)%coordinatorCount],
		w.raft.coordinators[(c.position()+2)%coordinatorCount],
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
		w.raft.disconnect(c, others[chosen], d)
	case kindCoordinatorIsolated:
		w.coverage[faultCoordinatorIsolated]++
		for _, o := range others {
			w.raft.disconnect(c, o, d)
		}
		if w.chance(splitNodesChance) {
			w.splitNodesBetween(c, others, d)
		}
	}
}

// pickLikelyLeader draws a coordinator. Half of the time that is the leader.
func (r *raftGroup) pickLikelyLeader() *coordinator {
	if leader := r.leader(); leader != nil && r.chance(0.5) {
		return leader
	}
	return r.randomCoordinator()
}

// disconnect cuts two coordinators off from each other.
func (r *raftGroup) disconnect(a, b *coordinator, d time.Duration) {
	r.logf("cut between %s and %s for %v", a.name(), b.name(), d)
	r.net.cut(a.index, b.index, d)
	r.net.cut(b.index, a.index, d)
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
func (r *raftGroup) isolateStalledLeader() {
	leader := r.leader()
	if leader == nil {
		return
	}

	r.coverage[faultStaleLeader]++
	d := r.between(500*time.Millisecond, 4*time.Second)
	leader.stallDisk(d)
	for _, o := range r.coordinators {
		if o != leader {
			r.disconnect(leader, o, r.between(d/2, d+d/2))
		}
	}
}

func (c *coordinator) crash() {
	w := c.w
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

// crashAll crashes all coordinators at the same instant.
func (r *raftGroup) crashAll() {
	r.coverage[faultAllCoordinatorsCrash]++
	for _, c := range r.coordinators {
		c.crash()
	}
}

// forceElection takes the leadership away for less than a second.
func (r *raftGroup) forceElection() {
	r.coverage[faultLeaderChange]++
	r.suspendLeadership(r.between(50*time.Millisecond, time.Second))
}

// injectOutage leaves the coordinators without a leader for seconds.
func (r *raftGroup) injectOutage() {
	r.coverage[faultCoordinatorOutage]++
	r.suspendLeadership(r.between(time.Second, 8*time.Second))
}

// suspendLeadership leaves the coordinators without a leader for a while. A leader whose
// main loop waits for its disk does not notice, and continues.
func (r *raftGroup) suspendLeadership(d time.Duration) {
	r.logf("the coordinators have no leader for %v", d)
	r.noElectionBefore = max(r.noElectionBefore, r.now.add(d))
	for _, c := range r.coordinators {
		if c.isRaftLeader && c.waitsForDisk() {
			continue
		}
		c.stepDown()
		c.raftLeader = nil
		c.lastHeard = r.now
		c.electionTimeout = d + r.between(0, raftTick)
	}
}

// stallLeader stalls the disk of the leader, if there is one.
func (r *raftGroup) stallLeader() {
	if leader := r.leader(); leader != nil {
		r.coverage[faultLeaderStalled]++
		leader.stallDisk(r.drawDuration(maxLeaderStall))
	}
}

// stallFollower stalls the disk of a random coordinator, if that is a running follower.
func (r *raftGroup) stallFollower() {
	c := r.randomCoordinator()
	if c.up && c != r.leader() {
		r.coverage[faultFollowerStalled]++
		c.stallDisk(r.drawDuration(5 * time.Second))
	}
}

func (c *coordinator) stallDisk(d time.Duration) {
	c.w.logf("the disk of %s stalls for %v", c.name(), d)
	c.stalledUntil = max(c.stalledUntil, c.w.now.add(d))
	if c.isRaftLeader {
		c.barrier(ignoreResult) // Raft's main loop always has something to write
	}
}

// loseCoordinator loses a coordinator's disk, if no other one is lost. An operator then
// removes the coordinator from the group, and adds it again with an empty directory.
func (r *raftGroup) loseCoordinator() {
	for _, c := range r.coordinators {
		if !c.voter || c.isDiskLost {
			return
		}
	}

	c := r.randomCoordinator()
	r.coverage[faultCoordinatorDiskLost]++
	r.logf("%s loses its disk", c.name())
	c.stop()
	c.isDiskLost = true
	c.term = 0
	c.log = nil
	c.snapshot = nil
	c.snapshotIndex = 0
	r.after(r.drawDuration(3*time.Second), func() { r.removeCoordinator(c) })
}

// canChangeMembers reports whether a change of the members would commit: the leader and all
// other voters, except one, store every committed entry.
func (r *raftGroup) canChangeMembers(leader, except *coordinator) bool {
	if leader == nil || leader == except || leader.committed < len(r.log) {
		return false
	}

	for i, o := range r.coordinators {
		if o == leader || o == except || !o.voter {
			continue
		}
		if !o.up || !r.net.isConnected(leader.index, o.index) || leader.peers[i].matched < len(r.log) {
			return false
		}
	}
	return true
}

// removeCoordinator removes a lost coordinator from the group as soon as the others can
// commit that.
func (r *raftGroup) removeCoordinator(c *coordinator) {
	leader := r.leader()
	if !r.canChangeMembers(leader, c) {
		r.after(300*time.Millisecond, func() { r.removeCoordinator(c) })
		return
	}

	c.voter = false
	r.coverage[coordinatorRemoved]++
	r.logf("%s is removed", c.name())
	r.after(r.between(100*time.Millisecond, 2*time.Second), func() { r.addCoordinator(c) })
}

// addCoordinator adds a coordinator with an empty directory to the group. It counts as a
// voter at once, and receives the log a little later.
func (r *raftGroup) addCoordinator(c *coordinator) {
	leader := r.leader()
	if !r.canChangeMembers(leader, c) {
		r.after(300*time.Millisecond, func() { r.addCoordinator(c) })
		return
	}

	r.coverage[coordinatorAdded]++
	r.logf("%s is added", c.name())
	c.voter = true
	c.isDiskLost = false
	c.start()
}

// heal ends all faults of coordinators.
func (r *raftGroup) heal() {
	r.noElectionBefore = r.now
	for _, c := range r.coordinators {
		c.stalledUntil = r.now
		c.applyPausedUntil = r.now
		if !c.up {
			c.start()
		}
	}
}
