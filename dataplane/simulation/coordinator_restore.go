package simulation

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// Coordinators that are restored from a backup have an outdated map. They must freeze it, which stops all changes,
// until it is recovered from the nodes' reports. They learn of the restore from a node with a map that they do not
// know.

// recreateChance is the chance that there is no backup, so that the operator recreates the cluster from its ID and
// settings.
const recreateChance = 0.35

// coordinatorRestore is the state of coordinators that are restored from an old backup.
type coordinatorRestore struct {
	count            uint64  // the number of restores
	pending          bool    // a backup has been made, and will be restored
	mapBehind        bool    // the backup was restored, and the map is not recovered yet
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
	recreate := w.chance(recreateChance)
	if recreate {
		b = w.recreatedBackup()
	}

	waitUntil := w.now.add(9 * time.Second)
	var try func()
	try = func() {
		// Only the nodes can reveal a restore from a backup, so wait until they are all reachable.
		mustWait := !recreate && !w.isUndisturbed()
		if mustWait && w.now < waitUntil {
			w.after(50*time.Millisecond, try)
			return
		}

		w.raft.restore.pending = false
		if mustWait || w.healed || w.hasFailed() {
			return
		}

		w.coverage[faultCoordinatorsRestored]++
		if recreate {
			w.coverage[faultCoordinatorsRecreated]++
		}
		w.logf("the coordinators are restored from a backup: the log goes back from entry %d to %d",
			len(w.raft.log), len(b.log))
		w.raft.startFromBackup(&b)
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

// startFromBackup starts all coordinators on a backup, within 250 ms. No other fault is injected
// meanwhile, and the nodes show that the map is old.
func (r *raftGroup) startFromBackup(b *backup) {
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
	if !isMapFrozen(m) && r.chance(0.5) {
		r.advanceBeyond(b, newest.Version+uint64(r.pick(3)))
	}
	r.restore.mapBehind = m.Map().Stamp() != newest.Stamp()
	r.restore.undisturbedUntil = r.now.add(undisturbedTime)
	r.restoreDirectories(b)
}

// restoreDirectories gives each stopped coordinator its directory from a backup, and schedules its start.
func (r *raftGroup) restoreDirectories(b *backup) {
	for i, c := range r.coordinators {
		d := &b.members[i]
		c.term = d.term
		c.log = d.log
		c.snapshot = d.snapshot
		c.snapshotIndex = d.snapshotIndex
		r.after(r.between(10*time.Millisecond, 250*time.Millisecond), func() {
			if !c.up {
				c.start()
			}
		})
	}
}

// undisturbedTime is how long no other fault is injected after a restore. By
// then a leader has heard from every node, or a node has been silent for too long.
const undisturbedTime = 6 * time.Second

// allowsFaults reports whether a fault may begin now. After a restore, nothing is promised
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

// checkFreeze checks, after a command was applied, that coordinators that were never restored have not frozen the map.
func (r *raftGroup) checkFreeze(a *appliedCommand) {
	if !a.wasRestored && isMapFrozen(r.machine) {
		r.fail(violation.AdminCommand, "the coordinators freeze their map after %T, but were never restored", a.command)
	}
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
