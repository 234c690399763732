package simulation

import (
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
)

// The model of an election has three stages. A member that hears from no leader campaigns. If a majority supports it,
// it becomes Raft's leader (isRaftLeader). Once it has applied all earlier entries, it also leads the coordinators
// (isLeading). It steps down when it sees a later term, or when a majority has not replied within its lease.

// Raft's timings, as a coordinator configures them.
const (
	raftTick            = 50 * time.Millisecond // the time between two heartbeats
	raftLease           = 200 * time.Millisecond
	raftElectionTimeout = 300 * time.Millisecond // the shortest timeout; the longest is twice as long
)

// tick sends the leaders' heartbeats, and starts elections at members without a leader.
func (r *raftGroup) tick() {
	r.after(raftTick, r.tick)
	for _, c := range r.coordinators {
		if c.up && c.isRaftLeader {
			c.completeWrites()
			c.sendRaftHeartbeats()
		}
	}

	for _, c := range r.coordinators {
		if c.up {
			c.apply()
			c.campaign()
		}
	}
}

// isDiskStalled reports whether the member's disk currently completes no writes.
func (c *coordinator) isDiskStalled() bool { return c.stalledUntil > c.w.now }

// waitsForDisk reports whether Raft's main loop waits for the disk. The member still sends
// heartbeats, but it notices nothing that happens.
func (c *coordinator) waitsForDisk() bool { return c.isDiskStalled() && len(c.pendingWrites) > 0 }

// sendRaftHeartbeats sends a leader's heartbeat to all other members. A leader steps down
// if it has not heard from a majority within its lease.
func (c *coordinator) sendRaftHeartbeats() {
	w := c.w
	reached := 0
	voters := 0
	for i, other := range w.raft.coordinators {
		if !other.voter {
			continue
		}
		voters++
		if other == c {
			reached++
			continue
		}

		if isDeposed := c.sendRaftHeartbeat(other); isDeposed {
			c.stepDown()
			return
		}
		isWithinLease := w.now <= c.peers[i].lastHeard.add(raftLease)
		if isWithinLease {
			reached++
		}
	}

	if reached <= voters/2 && !c.waitsForDisk() {
		w.coverage[raftLeasesLost]++
		w.logf("%s has lost its majority", c.name())
		c.stepDown()
	}
}

// sendRaftHeartbeat sends one member a heartbeat, and the log if the member is behind. It reports whether the leader
// has learned of a later term from the reply.
func (c *coordinator) sendRaftHeartbeat(to *coordinator) (isDeposed bool) {
	w := c.w
	if !to.up || w.net.isCut(c.index, to.index) {
		return false
	}

	progress := &c.peers[to.position()]
	accepts := to.acceptLeader(c)
	replies := !w.net.isCut(to.index, c.index)
	switch {
	case accepts && replies:
		progress.lastHeard = w.now
	case replies && to.term > c.term && !c.waitsForDisk():
		return true
	}

	if progress.matched < len(c.log) || to.committed < c.committed {
		c.replicate(to)
	}
	return false
}

// acceptLeader handles a leader's heartbeat, and reports whether the member follows that leader. A
// new term must be written to disk first, so a member with a stalled disk rejects the term.
func (c *coordinator) acceptLeader(leader *coordinator) bool {
	if c.term > leader.term || (c.term < leader.term && c.isDiskStalled()) {
		return false
	}
	if c.term < leader.term {
		c.stepDown()
		c.term = leader.term
	}
	c.raftLeader = leader
	c.lastHeard = c.w.now
	return true
}

// resetElectionTimer restarts the timeout after which the member campaigns.
func (c *coordinator) resetElectionTimer() {
	c.lastHeard = c.w.now
	c.electionTimeout = c.w.between(raftElectionTimeout, 2*raftElectionTimeout)
}

// campaign asks for votes if the member has heard from no leader for too long. The whole election takes place in one
// step, and terms rise only if the member wins.
func (c *coordinator) campaign() {
	w := c.w
	if c.isRaftLeader || !c.voter || w.now <= c.lastHeard.add(c.electionTimeout) {
		return
	}

	c.raftLeader = nil
	c.resetElectionTimer()
	if c.isDiskStalled() || w.now < w.raft.noElectionBefore {
		return
	}

	supporters, term, hasMajority := c.findSupporters()
	if !hasMajority {
		return
	}

	for _, other := range supporters {
		other.term = term + 1
		other.raftLeader = nil
		other.resetElectionTimer()
	}
	c.becomeRaftLeader()
}

// findSupporters returns the members that would vote for this one, including itself, and their highest term.
func (c *coordinator) findSupporters() (supporters []*coordinator, term uint64, hasMajority bool) {
	w := c.w
	term = c.term
	voters := 0
	for _, other := range w.raft.coordinators {
		if !other.voter {
			continue
		}
		voters++
		isReachable := other.up && w.net.isConnected(c.index, other.index)
		if other == c || (isReachable && other.grantsVote(c)) {
			supporters = append(supporters, other)
			term = max(term, other.term)
		}
	}
	return supporters, term, len(supporters) > voters/2
}

// grantsVote reports whether a member votes for a candidate: the member knows no leader, its disk
// can store the vote, and its log is not newer than the candidate's.
func (c *coordinator) grantsVote(candidate *coordinator) bool {
	if c.isRaftLeader || c.raftLeader != nil || c.isDiskStalled() {
		return false
	}
	own := c.lastLogTerm()
	other := candidate.lastLogTerm()
	return own < other || (own == other && len(c.log) <= len(candidate.log))
}

func (c *coordinator) lastLogTerm() uint64 {
	if len(c.log) == 0 {
		return 0
	}
	return c.log[len(c.log)-1].term
}

// becomeRaftLeader makes the member Raft's leader. It starts to lead the coordinators after
// it has applied all entries that were committed before.
func (c *coordinator) becomeRaftLeader() {
	w := c.w
	w.raft.checkLeader(c)
	w.logf("%s is elected in term %d", c.name(), c.term)
	for _, o := range w.raft.coordinators {
		if o != c && o.up && o.isRaftLeader {
			w.coverage[staleLeaders]++
			w.logf("%s has not stepped down yet", o.name())
		}
	}

	c.isRaftLeader = true
	c.raftLeader = c
	for i := range c.peers {
		c.peers[i] = peer{lastHeard: w.now}
	}

	c.leadAfterBarrier(c.term)
}

// leadAfterBarrier calls startLeading once the member has applied all earlier entries, or has failed to.
func (c *coordinator) leadAfterBarrier(term uint64) {
	c.barrier(func(done *state.Result) { c.startLeading(term, done) })
}

// startLeading begins to lead the coordinators. committed is the result of the leader's barrier, or nil if that must be
// retried.
func (c *coordinator) startLeading(term uint64, committed *state.Result) {
	w := c.w
	switch {
	case !c.up || !c.isRaftLeader || c.term != term:
		return
	case committed == nil:
		w.after(25*time.Millisecond, c.whileRunning(func() { c.leadAfterBarrier(term) }))
		return
	}

	c.detector.BecameLeader(c.now())
	w.coverage[leadersElected]++
	w.logf("%s leads", c.name())
	c.isLeading = true
	c.runLeader(term)
}

// stepDown ends a leader's term. The outcome of all commands without a result is unknown.
func (c *coordinator) stepDown() {
	if !c.isRaftLeader {
		return
	}

	c.isRaftLeader = false
	c.isLeading = false
	c.raftLeader = nil
	c.resetElectionTimer()

	waiting := c.pendingResults
	writes := c.pendingWrites
	c.pendingResults = nil
	c.pendingWrites = nil
	for _, next := range waiting {
		next.reply(nil)
	}
	for _, next := range writes {
		next.reply(nil)
	}
}
