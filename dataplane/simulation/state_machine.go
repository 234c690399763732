package simulation

import (
	"maps"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
)

// commit handles the notification that the first n entries are committed.
func (c *coordinator) commit(n int) {
	if n <= c.committed {
		return
	}

	c.committed = n
	if w := c.w; !c.isRaftLeader && !w.healed && w.chance(w.profile.slowCommits) {
		c.applyPausedUntil = w.now.add(w.between(0, time.Second))
	}
	c.apply()
}

// apply applies the committed entries to this coordinator's state machine, and publishes a
// new map.
func (c *coordinator) apply() {
	w := c.w
	if c.applied >= c.committed || c.applyPausedUntil > w.now {
		return
	}

	before := c.machine.Map()
	for c.applied < c.committed && !w.hasFailed() {
		e := c.log[c.applied]
		c.applied++
		result := state.Result{}
		if e.command != nil {
			var err error
			if result, err = c.machine.ApplyEntry(e.term, uint64(c.applied), e.time, e.command); err != nil {
				w.fail(violation.Coordinators, "%s cannot apply an entry: %v", c.name(), err)
				return
			}
		}

		c.checkMachine(e)
		if len(c.pendingResults) > 0 && c.pendingResults[0].index == c.applied {
			next := c.pendingResults[0]
			c.pendingResults = c.pendingResults[1:]
			next.reply(&result)
		}
	}

	c.restartIfTooOld()
	if c.applied-c.snapshotIndex >= c.snapshotInterval {
		c.snapshot = c.machine.Snapshot()
		c.snapshotIndex = c.applied
		c.checkSnapshotResults()
	}
	if c.machine.Map() != before {
		c.publishMap()
	}
}

// checkMachine checks that the state after an entry is the same as at the other
// coordinators.
func (c *coordinator) checkMachine(e *logEntry) {
	s := c.machine.Map().Stamp()
	hashDiffers := e.snapshotHash != notHashed && e.snapshotHash != snapshotHash(c.machine)
	if s != e.mapStamp || c.machine.LastEvent() != e.lastEvent || hashDiffers {
		c.w.fail(violation.Coordinators, "%s has a different state than the other coordinators after entry %d: map %v, want %v",
			c.name(), c.applied, s, e.mapStamp)
	}
}

// checkSnapshotResults checks that a new snapshot contains the results of admin commands. The hashes cannot show that,
// because they are computed from snapshots too, and a retry rarely reaches a leader that has just restored one.
func (c *coordinator) checkSnapshotResults() {
	restored, err := state.Restore(c.snapshot)
	if err != nil {
		c.w.fail(violation.Coordinators, "restore a snapshot of %s: %v", c.name(), err)
		return
	}

	for _, id := range slices.Sorted(maps.Keys(c.w.admin.commands)) {
		want, _ := c.machine.Operation(id)
		if got, _ := restored.Operation(id); got != want {
			c.w.fail(violation.AdminCommand, "the snapshot of %s has the result %+v for %s, want %+v", c.name(), got, id, want)
		}
	}
}

// snapshotHash hashes the whole state. It sets the lowest bit, so that the result differs from notHashed.
func snapshotHash(m *state.Machine) uint64 { return xxhash.Sum64(m.Snapshot()) | 1 }

// restoreSnapshot replaces the state machine by a snapshot that covers a number of entries.
func (c *coordinator) restoreSnapshot(snapshot []byte, covered int) {
	m := state.New()
	if covered > 0 {
		var err error
		if m, err = state.Restore(snapshot); err != nil {
			c.w.fail(violation.Coordinators, "restore a snapshot at %s: %v", c.name(), err)
			return
		}
	}

	c.machine = m
	c.snapshot = snapshot
	c.snapshotIndex = covered
	c.applied = covered
	c.committed = max(c.committed, covered)
}
