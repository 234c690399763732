package raftgroup

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// errDiskStalled means that a write of Raft's log takes too long.
var errDiskStalled = errors.New("the disk of the Raft log is stalled")

// probeInterval is how long a leader's disk may be idle before the leader writes a probe.
const probeInterval = 500 * time.Millisecond

// stallResetAfter is how long after giving up leadership the stall limit returns to its configured
// value. Until then the limit doubles with each stall. Otherwise no coordinator could lead if all disks are
// slow.
const stallResetAfter = time.Minute

// maxStallFactor caps the stall limit, as a multiple of its configured value.
const maxStallFactor = 16

// writeTimer measures the writes of Raft's log, term and vote. Raft itself does not notice a stalled
// disk: its main loop waits for the write, while other goroutines continue sending heartbeats.
type writeTimer struct {
	mu        sync.Mutex
	lastWrite uint64
	pending   map[uint64]time.Time // when each unfinished write began, by number
	idleSince time.Time            // when the last write ended
}

func newWriteTimer() *writeTimer {
	return &writeTimer{pending: map[uint64]time.Time{}, idleSince: time.Now()}
}

// begin notes the beginning of a write. The caller calls end after the write.
func (l *writeTimer) begin() (end func()) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.lastWrite++
	number := l.lastWrite
	l.pending[number] = time.Now()

	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.pending, number)
		l.idleSince = time.Now()
	}
}

// writeState returns how long the oldest unfinished write has been waiting or, if there is none, how
// long the disk has been idle.
func (l *writeTimer) writeState(now time.Time) (waiting, idle time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()

	for _, since := range l.pending {
		waiting = max(waiting, now.Sub(since))
	}
	if len(l.pending) == 0 {
		idle = now.Sub(l.idleSince)
	}
	return waiting, idle
}

// diskLoop gives up leadership while the disk of the Raft log is stalled. It also updates which
// followers lag.
func (mb *Member) diskLoop() {
	stallLimit := mb.config.DiskStallTimeout
	var yieldedAt time.Time
	for mb.scope.WaitTick(mb.config.TickInterval) {
		g := mb.running.Load()
		if g == nil {
			continue
		}
		mb.updateFollowerLag(g)

		waiting, idle := g.stores.writes.writeState(time.Now())
		if idle > probeInterval && g.raft.State() == raft.Leader {
			mb.scope.Go(g.stores.probe)
		}

		if time.Since(yieldedAt) > stallResetAfter {
			stallLimit = mb.config.DiskStallTimeout
		}
		if waiting == 0 {
			g.layer.resume()
		}

		switch {
		case waiting > stallLimit:
			if mb.yieldLeadership(g, waiting) {
				stallLimit = min(2*stallLimit, maxStallFactor*mb.config.DiskStallTimeout)
				yieldedAt = time.Now()
			}
		case waiting == 0 && mb.leadership.diskStalled.Load():
			select {
			case mb.leadership.diskResumed <- struct{}{}:
			default: // leadershipLoop has not handled the previous signal yet
			}
		}
	}
}

// yieldLeadership marks the disk as stalled. If this coordinator is the leader, it also closes Raft's connections
// so that the others elect a new one, and reports whether this call did so.
func (mb *Member) yieldLeadership(g *runningRaft, waiting time.Duration) bool {
	isLeader := g.raft.State() == raft.Leader
	if mb.leadership.diskStalled.CompareAndSwap(false, true) {
		mb.log.Error("the disk of the Raft log is stalled: this coordinator does not lead until it recovers",
			"waiting", waiting, "leading", isLeader)
	}
	return isLeader && g.layer.pause()
}

// resumeAfterStall lets this coordinator lead again. Another one may have been elected meanwhile.
func (mb *Member) resumeAfterStall(g *runningRaft) {
	if !mb.leadership.diskStalled.Load() {
		return
	}

	mb.leadership.ready.Store(false)
	mb.leadership.diskStalled.Store(false)
	mb.log.Info("the disk of Raft's log responds again")
	if g.raft.State() == raft.Leader {
		mb.becomeLeader(g)
	}
}

// diskStallError returns errDiskStalled with the duration, or nil if the disk responds.
func (mb *Member) diskStallError() error {
	if !mb.leadership.diskStalled.Load() {
		return nil
	}

	waiting := mb.DiskWait()
	if waiting == 0 {
		return errors.New("the disk of Raft's log is recovering from a stall")
	}
	return fmt.Errorf("%w: a write has been waiting for %v", errDiskStalled, waiting.Round(100*time.Millisecond))
}

// DiskWait returns how long the oldest unfinished write of Raft's log has been waiting, or 0.
func (mb *Member) DiskWait() time.Duration {
	g := mb.running.Load()
	if g == nil {
		return 0
	}
	waiting, _ := g.stores.writes.writeState(time.Now())
	return waiting
}

// lagAfter is how long a follower may lack a committed entry before it counts as lagging.
const lagAfter = 3 * time.Second

// followerLag is what a leader knows about the other coordinators' logs.
type followerLag struct {
	mu      sync.Mutex
	awaited map[string]awaitedEntry // keyed by coordinator ID; empty unless this coordinator leads
}

// awaitedEntry is an entry that a follower should store soon.
type awaitedEntry struct {
	index uint64
	since time.Time
}

// update compares each follower's last entry with the one that is awaited. Once a follower reaches
// that entry, the newest committed entry becomes its next target.
func (l *followerLag) update(now time.Time, followers []string, committed uint64, lastIndexes map[string]uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()

	awaited := make(map[string]awaitedEntry, len(followers))
	for _, id := range followers {
		entry, known := l.awaited[id]
		if !known || lastIndexes[id] >= entry.index {
			entry = awaitedEntry{index: committed, since: now}
		}
		awaited[id] = entry
	}
	l.awaited = awaited
}

// isLagging reports whether a follower has lacked a committed entry for longer than lagAfter.
func (l *followerLag) isLagging(id string, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	entry, known := l.awaited[id]
	return known && now.Sub(entry.since) > lagAfter
}

// updateFollowerLag updates the followers' lag on the leader.
func (mb *Member) updateFollowerLag(g *runningRaft) {
	if g.raft.State() != raft.Leader {
		mb.leadership.followerLag.update(time.Now(), nil, 0, nil) // only a leader has followers
		return
	}

	followers := slices.DeleteFunc(mb.Members().IDs(), func(id string) bool { return id == mb.config.ID })
	mb.leadership.followerLag.update(time.Now(), followers, g.raft.CommitIndex(), g.transport.followerIndexes())
}
