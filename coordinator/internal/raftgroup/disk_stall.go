package raftgroup

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// errDiskStalled means that a write of Raft's log takes too long.
var errDiskStalled = errors.New("the disk of the Raft log is stalled")

// probeInterval is how long a leader's disk may be idle before the leader writes a dummy value to test it.
const probeInterval = 500 * time.Millisecond

// stallResetAfter is how long after giving up leadership the stall limit returns to Config.DiskStallTimeout. The stall
// limit is how long a write may take before a leader gives up. It doubles with each stall, because with a fixed limit
// no coordinator could lead if all disks were slow.
const stallResetAfter = time.Minute

// maxStallFactor caps the stall limit, as a multiple of its configured value.
const maxStallFactor = 16

// writeTimer measures the writes of Raft's log, term and vote. Raft itself does not notice a stalled
// disk: its main loop waits for the write, while other goroutines continue sending heartbeats.
type writeTimer struct {
	mu        sync.Mutex
	lastWrite uint64               // the number of the latest write
	pending   map[uint64]time.Time // when each unfinished write began, by number
	idleSince time.Time            // when the last write ended
}

func newWriteTimer() *writeTimer {
	return &writeTimer{pending: map[uint64]time.Time{}, idleSince: time.Now()}
}

// begin notes the beginning of a write. The caller calls end after the write.
func (t *writeTimer) begin() (end func()) {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.lastWrite++
	number := t.lastWrite
	t.pending[number] = time.Now()

	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.pending, number)
		t.idleSince = time.Now()
	}
}

// durations returns how long the oldest unfinished write has been waiting or, if there is none, how
// long the disk has been idle.
func (t *writeTimer) durations(now time.Time) (waiting, idle time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()

	for _, since := range t.pending {
		waiting = max(waiting, now.Sub(since))
	}
	if len(t.pending) == 0 {
		idle = now.Sub(t.idleSince)
	}
	return waiting, idle
}

// diskLoop gives up leadership while the disk of the Raft log is stalled. It also updates which
// followers lag.
func (mb *Member) diskLoop() {
	stallLimit := mb.config.DiskStallTimeout
	var yieldedAt time.Time
	for mb.scope.WaitTick(mb.config.TickInterval) {
		running := mb.running.Load()
		if running == nil {
			continue // Raft has not started yet
		}
		mb.updateFollowerLag(running)

		waiting, idle := running.stores.writes.durations(time.Now())
		if idle > probeInterval && running.raft.State() == raft.Leader {
			mb.scope.Go(running.stores.probe)
		}

		if time.Since(yieldedAt) > stallResetAfter {
			stallLimit = mb.config.DiskStallTimeout
		}

		switch {
		case waiting > stallLimit:
			if mb.yieldLeadership(running, waiting) {
				stallLimit = min(2*stallLimit, maxStallFactor*mb.config.DiskStallTimeout)
				yieldedAt = time.Now()
			}
		case waiting == 0: // no write is pending
			mb.noteDiskIdle(running)
		}
	}
}

// noteDiskIdle reopens Raft's connections and, after a stall, tells leadershipLoop that the disk responds again.
func (mb *Member) noteDiskIdle(running *runningRaft) {
	running.layer.resume()
	if !mb.leadership.diskStalled.Load() {
		return
	}

	select {
	case mb.leadership.diskResumed <- struct{}{}:
	default: // leadershipLoop has not handled the previous signal yet
	}
}

// yieldLeadership marks the disk as stalled. If this coordinator is the leader, it also closes Raft's connections
// so that the others elect a new one, and reports whether this call did so.
func (mb *Member) yieldLeadership(running *runningRaft, waiting time.Duration) bool {
	isLeader := running.raft.State() == raft.Leader
	if wasStalled := mb.leadership.diskStalled.Swap(true); !wasStalled {
		mb.log.Error("the disk of the Raft log is stalled: this coordinator does not lead until it recovers",
			"waiting", waiting, "leading", isLeader)
	}

	if !isLeader {
		return false
	}
	return running.layer.pause()
}

// resumeAfterStall lets this coordinator lead again. Another one may have been elected meanwhile.
func (mb *Member) resumeAfterStall(running *runningRaft) {
	if !mb.leadership.diskStalled.Load() {
		return
	}

	// Clear ready first, so that Leading stays false until becomeLeader has confirmed the leadership.
	mb.leadership.ready.Store(false)
	mb.leadership.diskStalled.Store(false)
	mb.log.Info("the disk of Raft's log responds again")
	if running.raft.State() == raft.Leader {
		mb.becomeLeader(running)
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
	running := mb.running.Load()
	if running == nil {
		return 0
	}
	waiting, _ := running.stores.writes.durations(time.Now())
	return waiting
}
