package simulation

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// Coordinators that are restored from a backup have an outdated map. They must freeze it, which stops all changes,
// until it is recovered from the nodes' reports. They learn of the restore either from a mark that the operator has
// put on their directories, or from a node with a map that they do not know.

// How the operator restores the coordinators.
const (
	recreateChance = 0.35 // there is no backup, so the cluster is recreated from its ID and settings
	markChance     = 0.8  // an operator who marks the first directory as restored also marks a further one
)

// notMarked is the restoreMark of a directory that is not marked as restored.
var notMarked state.RaftPosition

// isMarkedRestored reports whether the coordinator's directory carries a restore mark that is not committed yet.
func (c *coordinator) isMarkedRestored() bool { return c.restoreMark.Index != notMarked.Index }

// coordinatorRestore is the state of coordinators that are restored from an old backup.
type coordinatorRestore struct {
	count            uint64  // the number of restores
	pending          bool    // a backup has been made, and will be restored
	mapBehind        bool    // the backup was restored, and the map is not recovered yet
	marked           int     // the number of directories that were marked as restored
	mustFreeze       bool    // at least one mark takes effect, because no earlier restore supersedes it
	reported         bool    // the map has been frozen since the restore
	lastTerm         uint64  // the latest term in the backup
	undisturbedUntil instant // no other fault is injected before this instant
}

// wasRestored reports whether the coordinators were restored at any time in this schedule.
func (r *raftGroup) wasRestored() bool { return r.restore.count > 0 }

// backup holds the directories of all coordinators at one point in time.
type backup struct {
	machine []byte
	log     []*logEntry // the committed entries
	members [coordinatorCount]raftDirectory
}

// backUp copies all directories, with the uncommitted entries of their logs.
func (r *raftGroup) backUp() backup {
	b := backup{machine: r.machine.Snapshot(), log: slices.Clip(r.log)}
	for i, c := range r.coordinators {
		b.members[i] = raftDirectory{
			term:          c.term,
			log:           slices.Clip(c.log),
			snapshot:      c.snapshot,
			snapshotIndex: c.snapshotIndex,
		}
	}
	return b
}

// restoreFromBackup backs up all coordinators now and restores them a few seconds later, which
// takes them back to an earlier map and log.
func (w *world) restoreFromBackup() {
	inProgress := w.raft.restore.pending || w.raft.restore.mapBehind
	if !w.profile.restoredCoordinators || inProgress || !w.raft.machine.Map().Placed() {
		return
	}

	w.raft.restore.pending = true
	b := w.raft.backUp()
	marked := w.chance(0.5)
	recreate := w.chance(recreateChance)
	if recreate {
		b = w.recreatedBackup()
		marked = false
	}

	waitUntil := w.now.add(9 * time.Second)
	var try func()
	try = func() {
		// Without marks, only the nodes can reveal the restore, so wait until they are all reachable.
		reliesOnNodes := !marked && !recreate
		if reliesOnNodes && !w.isUndisturbed() && w.now < waitUntil {
			w.after(50*time.Millisecond, try)
			return
		}

		w.raft.restore.pending = false
		if w.healed || w.hasFailed() {
			return
		}

		if reliesOnNodes && !w.isUndisturbed() { // the wait was in vain
			marked = true
		}
		w.coverage[faultCoordinatorsRestored]++
		if recreate {
			w.coverage[faultCoordinatorsRecreated]++
		}
		w.logf("the coordinators are restored from a backup (marked: %v): the log goes back from entry %d to %d",
			marked, len(w.raft.log), len(b.log))
		w.raft.startFromBackup(&b, marked)
	}
	w.after(w.between(300*time.Millisecond, 6*time.Second), try)
}

// recreatedBackup returns directories for coordinators that have lost all of theirs: they
// hold only the cluster's ID and settings, as an operator gives them.
func (w *world) recreatedBackup() backup {
	create := state.CreateCluster{
		ClusterID:      "simulated",
		Application:    "holdfast",
		Settings:       w.settings,
		Recreated:      true,
		ClusterVersion: partition.OldestSupportedClusterVersion,
	}
	raw, err := state.Encode(create)
	if err != nil {
		w.fail(violation.Internal, "encode the command that creates the cluster again: %v", err)
		return backup{}
	}

	m := state.New()
	e := &logEntry{term: 1, command: raw}
	m.Apply(1, create)
	e.mapStamp = m.Map().Stamp()
	e.lastEvent = m.LastEvent()

	b := backup{machine: m.Snapshot(), log: []*logEntry{e}}
	for i := range b.members {
		b.members[i] = raftDirectory{term: 1, log: slices.Clip(b.log)}
	}
	return b
}

// startFromBackup starts all coordinators on a backup, within 250 ms. If the operator has
// marked the directories, or some of them, the coordinators freeze their map themselves. If
// not, no other fault is injected meanwhile, and the nodes show that the map is old.
func (r *raftGroup) startFromBackup(b *backup, marked bool) {
	m, err := state.Restore(b.machine)
	if err != nil {
		r.fail(violation.Internal, "restore the backup of the coordinators: %v", err)
		return
	}

	for _, c := range r.coordinators {
		c.stop()
	}
	r.suspendLeadership(r.between(300*time.Millisecond, time.Second))
	r.restore.count++

	newest := r.machine.Map()
	r.machine = m
	r.log = b.log
	switch {
	case marked:
		r.coverage[faultRestoredMarked]++
	case !isMapFrozen(m) && r.chance(0.5):
		r.advanceBeyond(b, newest.Version+uint64(r.pick(3)))
	}
	r.restore.mapBehind = marked || m.Map().Stamp() != newest.Stamp()
	if !marked {
		r.restore.undisturbedUntil = r.now.add(undisturbedTime)
	}
	r.restoreDirectories(b, marked)
}

// restoreDirectories gives each stopped coordinator its directory from a backup, and schedules its start.
func (r *raftGroup) restoreDirectories(b *backup, marked bool) {
	r.restore.marked = 0
	r.restore.reported = false
	r.restore.lastTerm = 0
	r.restore.mustFreeze = false
	for i, c := range r.coordinators {
		d := &b.members[i]
		r.restore.lastTerm = max(r.restore.lastTerm, d.term)
		c.term = d.term
		c.log = d.log
		c.snapshot = d.snapshot
		c.snapshotIndex = d.snapshotIndex
		c.restoreMark = notMarked
		if marked && (i == 0 || r.chance(markChance)) {
			r.restore.marked++
			isSuperseded := len(c.log) < lastReportIndex(b.log)
			r.restore.mustFreeze = r.restore.mustFreeze || !isSuperseded
			c.restoreMark = state.RaftPosition{Term: c.lastLogTerm(), Index: uint64(len(c.log))}
			r.after(r.between(0, 300*time.Millisecond), c.reportRestored)
		}
		r.after(r.between(10*time.Millisecond, 250*time.Millisecond), func() {
			if !c.up {
				c.start()
			}
		})
	}
}

// lastReportIndex returns the index of the last ReportRestore in a log that froze the map; 0 if there is none.
func lastReportIndex(log []*logEntry) int {
	var last state.RaftPosition
	for i, e := range log {
		c, _ := state.Decode(e.command) // a barrier has no command
		if report, ok := c.(state.ReportRestore); ok && !last.IsAfter(report.LastEntry) {
			last = state.RaftPosition{Term: e.term, Index: uint64(i + 1)}
		}
	}
	return int(last.Index)
}

// undisturbedTime is how long no other fault is injected after a restore without marks. By
// then a leader has heard from every node, or a node has been silent for too long.
const undisturbedTime = 6 * time.Second

// allowsFaults reports whether a fault may begin now. After an unmarked restore, nothing is promised
// while the nodes with newer maps are silent.
func (w *world) allowsFaults() bool { return !w.healed && w.now >= w.raft.restore.undisturbedUntil }

// isUndisturbed reports whether every node runs, is not about to exit, and has no delayed heartbeats.
func (w *world) isUndisturbed() bool {
	isDisturbed := func(n *node) bool {
		if !n.disk.incarnations.hasStarted() {
			return false
		}
		isRunning := n.up && !n.paused
		return !isRunning || n.pendingCrash != nil || n.process.shuttingDown
	}

	return !slices.ContainsFunc(w.nodes, isDisturbed) &&
		!w.net.hasFaults() &&
		!slices.ContainsFunc(w.raft.coordinators, (*coordinator).isDiskStalled)
}

// checkRestoreMarks checks a command that was applied. If all coordinators are marked as
// restored, they must freeze the map before they apply a new command. Entries that were in
// the logs of the backup are not new. Coordinators that were never restored must not freeze the map.
func (r *raftGroup) checkRestoreMarks(a *appliedCommand) {
	r.restore.reported = r.restore.reported || isMapFrozen(r.machine)
	isNewChange := a.before != a.after && a.term > r.restore.lastTerm
	if r.restore.marked == coordinatorCount && !r.restore.reported && isNewChange {
		r.fail(violation.AdminCommand, "the coordinators are marked as restored, and apply %T before they freeze the map", a.command)
	}
	if !a.wasRestored && isMapFrozen(r.machine) {
		r.fail(violation.AdminCommand, "the coordinators freeze their map after %T, but were never restored", a.command)
	}
}

// checkRestoreReported checks at the end that marked coordinators froze their map.
func (r *raftGroup) checkRestoreReported() {
	if r.restore.mustFreeze && !r.restore.reported {
		r.fail(violation.AdminCommand, "%d coordinators are marked as restored, but the map was never frozen", r.restore.marked)
	}
}

// reportRestored asks the leader to commit the mark of this coordinator's directory, and retries
// until the mark is committed.
func (c *coordinator) reportRestored() {
	mark := c.restoreMark
	if !c.isMarkedRestored() {
		return
	}

	if c.up {
		c.forwardToLeader(func(leader *coordinator) {
			leader.propose(state.ReportRestore{LastEntry: mark}, func(done *state.Result) {
				if done != nil && c.restoreMark == mark {
					c.restoreMark = notMarked
					c.publishMap() // a marked coordinator sends no map
				}
			})
		})
	}
	c.w.after(50*time.Millisecond, c.reportRestored)
}

// advanceBeyond makes the restored coordinators apply commands until their map reaches a
// version, while they hear from no node. The map's version then no longer shows that they
// were restored. The new entries are also added to the directories in b, from which the coordinators will start.
func (r *raftGroup) advanceBeyond(b *backup, version uint64) {
	r.coverage[faultHistoryOvertaken]++
	term := uint64(0)
	m := r.machine
	for i := range b.members {
		term = max(term, b.members[i].term+1)
	}

	// Switching a node's weight between 1 and 2 changes the map every time, and so raises its version.
	id := m.Map().Nodes[r.pick(len(m.Map().Nodes))].ID
	for m.Map().Version < version {
		n, _ := m.Map().Node(id)
		toggle := state.SetWeight{Node: id, Weight: partition.Weight(int(n.Weight)%2 + 1)}
		raw, err := state.EncodeAt(m.Map().ClusterVersion, toggle)
		if err != nil {
			r.fail(violation.Internal, "encode a weight for %s: %v", id, err)
			return
		}

		e := &logEntry{term: term, command: raw}
		r.log = append(r.log, e)
		if result := m.Apply(uint64(len(r.log)), r.codec.decodeCommand(e)); result.Err != nil {
			r.fail(violation.Internal, "the restored coordinators reject a weight for %s: %v", id, result.Err)
			return
		}
		e.mapStamp = m.Map().Stamp()
		e.lastEvent = m.LastEvent()
	}

	for i := range b.members {
		b.members[i].term = term
		b.members[i].log = slices.Clip(r.log)
	}
}
