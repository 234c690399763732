package simulation

import "time"

// loseCoordinator loses a coordinator's disk, if no other one is lost. An operator then
// removes the coordinator from the group, and adds it again with an empty directory.
func (w *world) loseCoordinator() {
	for _, c := range w.coordinators {
		if !c.voter || c.isDiskLost {
			return
		}
	}

	c := w.randomCoordinator()
	w.coverage[faultCoordinatorDiskLost]++
	w.logf("%s loses its disk", c.name())
	c.stop()
	c.isDiskLost = true
	c.term = 0
	c.log = nil
	c.snapshot = nil
	c.snapshotIndex = 0
	w.after(w.drawDuration(3*time.Second), func() { w.removeCoordinator(c) })
}

// canChangeMembers reports whether a change of the members would commit: the leader and all
// other voters, except one, store every committed entry.
func (r *raftGroup) canChangeMembers(leader, except *coordinator) bool {
	if leader == nil || leader == except || leader.committed < len(r.log) {
		return false
	}

	for i, o := range r.w.coordinators {
		if o == leader || o == except || !o.voter {
			continue
		}
		if !o.up || !r.w.net.isConnected(leader.index, o.index) || leader.peers[i].matched < len(r.log) {
			return false
		}
	}
	return true
}

// removeCoordinator removes a lost coordinator from the group as soon as the others can
// commit that.
func (w *world) removeCoordinator(c *coordinator) {
	leader := w.raft.leader()
	if !w.raft.canChangeMembers(leader, c) {
		w.after(300*time.Millisecond, func() { w.removeCoordinator(c) })
		return
	}

	c.voter = false
	w.coverage[coordinatorRemoved]++
	w.logf("%s is removed", c.name())
	w.after(w.between(100*time.Millisecond, 2*time.Second), func() { w.addCoordinator(c) })
}

// addCoordinator adds a coordinator with an empty directory to the group. It counts as a
// voter at once, and receives the log a little later.
func (w *world) addCoordinator(c *coordinator) {
	leader := w.raft.leader()
	if !w.raft.canChangeMembers(leader, c) {
		w.after(300*time.Millisecond, func() { w.addCoordinator(c) })
		return
	}

	w.coverage[coordinatorAdded]++
	w.logf("%s is added", c.name())
	c.voter = true
	c.isDiskLost = false
	c.start()
}
