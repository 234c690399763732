package simulation

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// clone returns a copy of the directory, as an operator makes one while no process uses the directory.
func (d *disk) clone() *disk {
	return &disk{
		w:              d.w,
		store:          d.store,
		clusterVersion: d.clusterVersion,
		incarnations:   d.incarnations,
		heldPromise:    d.heldPromise,
		verifiedLogs:   d.verifiedLogs,
		copies:         slices.Clone(d.copies),
	}
}

// maybeBackUp copies the directory before some of the starts.
func (n *node) maybeBackUp() {
	canBackUp := !n.runsOnRestoredDisk() && n.disk.incarnations.hasStarted()
	if canBackUp && (n.backup == nil || n.w.chance(0.5)) {
		n.backup = n.disk.clone()
	}
}

// runsOnRestoredDisk reports whether an earlier copy has taken the place of the node's directory.
func (n *node) runsOnRestoredDisk() bool { return n.originalDisk != nil }

// mappedDisk returns the directory that the map's incarnation used. While a restored copy
// runs that the coordinators have not accepted, that is the original directory.
func (n *node) mappedDisk() *disk {
	if n.runsOnRestoredDisk() && !n.isLatestIn(n.w.raft.machine.Map()) {
		return n.originalDisk
	}
	return n.disk
}

// isLatestIn reports whether a map names the latest incarnation on the directory in use.
func (n *node) isLatestIn(m *partition.Map) bool {
	mapped, known := m.Node(n.id)
	return known && mapped.Store == n.disk.store && mapped.Incarnation() == n.disk.incarnations.latest
}

// hasDisputedDisk reports whether some node runs on a restored copy of its directory, or
// has a clone.
func (w *world) hasDisputedDisk() bool {
	return !w.spare().isIdle() || slices.ContainsFunc(w.nodes, (*node).runsOnRestoredDisk)
}

// restoreDirectory stops a node's process, and starts the next one on a copy of the
// directory from before the last start. The coordinators must reject that process. After some seconds
// the operator puts the original directory back.
func (w *world) restoreDirectory(n *node) {
	b := n.backup
	if b == nil || b.store != n.disk.store || w.profile.unsafeRecovery {
		return
	}
	isRunning := n.up && !n.isReplaced() && !n.process.shuttingDown
	isAccepted := n.disk.incarnations.accepted == n.disk.incarnations.latest
	if !isRunning || !isAccepted || w.hasDisputedDisk() {
		return
	}

	w.coverage[faultRestoredDirectory]++
	n.crash(processExit)
	n.originalDisk = n.disk
	n.disk = b.clone()
	w.logf("the directory of %s is restored from a copy made before incarnation %v",
		n.id, n.originalDisk.incarnations.latest)
	n.startAfter(w.between(10*time.Millisecond, 500*time.Millisecond))

	original := n.originalDisk
	w.after(w.between(time.Second, 6*time.Second), func() {
		if n.originalDisk == original {
			n.restoreOriginalDisk()
			n.start()
		}
	})
}

// restoreOriginalDisk stops the process on a restored copy, and puts the original directory
// back.
func (n *node) restoreOriginalDisk() {
	if !n.runsOnRestoredDisk() {
		return
	}
	n.crash(processExit)
	n.disk = n.originalDisk
	n.originalDisk = nil
	n.w.logf("%s gets its original directory back", n.id)
}

// moveDirectory stops a node's process, and starts the next one on the same directory at
// another address.
func (w *world) moveDirectory(n *node) {
	isCurrent := n.up && !n.isReplaced() && n.isLatestIn(w.raft.machine.Map())
	if !isCurrent || !w.canMove(n) {
		return
	}

	w.coverage[faultMovedDirectory]++
	kind := processExit
	if w.chance(0.5) {
		kind = powerLoss
	}
	n.crash(kind)
	n.address = w.newAddress()
	w.logf("%s moves to another address", n.id)
	n.startAfter(w.drawDuration(3 * time.Second))
}
