package simulation

import (
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
)

// enqueueTimeout is how long a proposal may wait for Raft's main loop, as in the
// coordinator.
const enqueueTimeout = time.Second

// snapshotThreshold is the number of missing entries above which a member gets a snapshot.
const snapshotThreshold = 40

// propose appends a command to the leader's log. reply gets the result, or nil if the
// outcome is unknown.
func (c *coordinator) propose(command state.Command, reply func(*state.Result)) {
	w := c.w
	switch {
	case !c.up || !c.isRaftLeader:
		w.coverage[proposalsWithoutLeader]++
		reply(nil)
		return
	case !c.mayPropose(command):
		w.coverage[commandsDeferred]++
		reply(nil)
		return
	}

	raw, err := state.EncodeAt(c.machine.Map().ClusterVersion, command)
	if err != nil {
		w.fail(violation.Internal, "encode %T: %v", command, err)
		return
	}

	e := &logEntry{command: raw}
	if register, ok := command.(state.RegisterNode); ok {
		e.registeredNode = register.Node.ID
	}
	if newest := w.raft.leader(); newest != nil && newest.term > c.term {
		w.coverage[staleProposals]++
	}
	c.enqueue(e, reply)
}

// barrier calls reply once this coordinator has applied everything that was in its log
// before.
func (c *coordinator) barrier(reply func(*state.Result)) { c.enqueue(&logEntry{}, reply) }

// enqueue queues an entry for the leader's disk.
func (c *coordinator) enqueue(e *logEntry, reply func(*state.Result)) {
	w := c.w
	writeTime := w.between(500*time.Microsecond, 6*time.Millisecond)
	if !w.healed && w.chance(w.profile.slowCommits) {
		writeTime += w.between(0, 600*time.Millisecond)
	}

	// Commands that have waited for longer than enqueueTimeout are dropped, and take no disk time.
	diskFreeAt := max(c.writesDoneAt, w.now)
	beginsAt := min(diskFreeAt, w.now.add(enqueueTimeout))
	c.writesDoneAt = beginsAt.add(writeTime)
	c.pendingWrites = append(c.pendingWrites, pendingWrite{
		entry:      e,
		proposedAt: w.now,
		doneAt:     c.writesDoneAt,
		isFirst:    len(c.pendingWrites) == 0,
		reply:      reply,
	})
	w.at(c.writesDoneAt, c.whileRunning(c.completeWrites))
}

// whileRunning returns a function that calls run if this process still runs.
func (c *coordinator) whileRunning(run func()) func() {
	pid := c.pid
	return func() {
		if c.up && c.pid == pid {
			run()
		}
	}
}

// completeWrites appends the entries that the leader's disk has written by now, and
// replicates them. The leader sends nothing earlier.
func (c *coordinator) completeWrites() {
	w := c.w
	before := len(c.log)
	for len(c.pendingWrites) > 0 && c.pendingWrites[0].doneAt <= w.now && !c.isDiskStalled() {
		next := c.pendingWrites[0]
		c.pendingWrites = c.pendingWrites[1:]

		// Only a queued write times out, because Raft's main loop took the first one at once.
		if !next.isFirst && w.now > next.proposedAt.add(enqueueTimeout) {
			next.reply(nil)
			continue
		}

		next.entry.term = c.term
		next.entry.time = access.Time(time.Duration(w.now).Milliseconds())
		c.log = append(c.log, next.entry)
		c.pendingResults = append(c.pendingResults, pendingResult{len(c.log), next.reply})
	}

	if len(c.log) > before {
		for _, to := range w.raft.coordinators {
			c.replicate(to)
		}
	}
}

// replicate sends a member the leader's log. A message that is lost is resent with the
// next heartbeat.
func (c *coordinator) replicate(to *coordinator) {
	w := c.w
	p := &c.peers[to.position()]
	if to == c || !to.voter || p.inFlight {
		return
	}

	p.inFlight = true
	term := c.term
	senderPID := c.pid
	receiverPID := to.pid
	w.after(w.between(time.Millisecond, 6*time.Millisecond), func() {
		if c.pid == senderPID {
			p.inFlight = false
		}

		// The message arrives even if the leader has exited or stepped down meanwhile.
		canReceive := to.up && to.pid == receiverPID && !to.isDiskStalled()
		arrives := canReceive && !w.net.isCut(c.index, to.index)
		if c.term == term && arrives && to.acceptLeader(c) {
			to.acceptLog(c)
			c.scheduleAppendReply(to, len(c.log))
		}
	})
}

// acceptLog replaces the member's log by the leader's. A member that is far behind gets a
// snapshot.
func (c *coordinator) acceptLog(leader *coordinator) {
	n := len(leader.log)
	if lacksLastEntry := n > 0 && (len(c.log) < n || c.log[n-1] != leader.log[n-1]); lacksLastEntry {
		c.countOverwritten(leader.log)
		c.log = leader.log[:n:n] // without spare capacity, an append cannot overwrite the leader's entries
	}

	if c.applied < leader.snapshotIndex && leader.snapshotIndex-c.applied > snapshotThreshold {
		c.w.coverage[raftSnapshots]++
		c.restoreSnapshot(leader.snapshot, leader.snapshotIndex)
		c.publishMap() // later entries might not change the map, and then would not publish it
	}
	c.commit(min(leader.committed, n))
}

// countOverwritten counts the commands that are not in a later leader's log.
func (c *coordinator) countOverwritten(leaderLog []*logEntry) {
	for i := len(c.log) - 1; i >= 0 && (i >= len(leaderLog) || leaderLog[i] != c.log[i]); i-- {
		if c.log[i].command != nil {
			c.w.coverage[commandsLost]++
		}
	}
}

// scheduleAppendReply lets a member's reply reach the leader after a delay. stored is the length of the member's log.
func (c *coordinator) scheduleAppendReply(follower *coordinator, stored int) {
	w := c.w
	term := c.term
	w.after(w.between(200*time.Microsecond, 2*time.Millisecond), c.whileRunning(func() {
		if !c.isRaftLeader || c.term != term || w.net.isCut(follower.index, c.index) {
			return
		}

		p := &c.peers[follower.position()]
		p.lastHeard = w.now
		p.matched = max(p.matched, stored)
		c.advanceCommit(p.matched)
	}))
}

// advanceCommit commits as many of the leader's first upTo entries as a majority stores. As Raft requires, it counts
// only the copies of entries from the leader's own term. Earlier entries commit with them.
func (c *coordinator) advanceCommit(upTo int) {
	for n := upTo; n > c.committed && n <= len(c.log) && c.log[n-1].term == c.term; n-- {
		if c.isOnMajority(n) {
			c.w.raft.commit(c.term, c.log[:n], c.w.checkApplied)
			c.commit(n)
			return
		}
	}
}

// isOnMajority reports whether a majority of the voters stores the first n entries on disk.
func (c *coordinator) isOnMajority(n int) bool {
	storedBy := 0
	voters := 0
	for i, o := range c.w.raft.coordinators {
		if !o.voter {
			continue
		}
		voters++
		if o == c || c.peers[i].matched >= n {
			storedBy++
		}
	}
	return storedBy > voters/2
}
