package simulation

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// canWipe reports whether a node's disk can be lost without losing an acknowledged write. That is the
// case if another in-sync or eligible copy of every partition is complete.
//
// One disk is lost at a time. Until the coordinators have noticed the first loss, they could
// remove the replicas that still have the data, and keep the lost one.
func (w *world) canWipe(n *node) bool {
	noExcuse := func(*partition.Configuration) bool { return false }
	return !w.raft.restore.mapBehind && !w.cloneMayRegister() && w.hasOtherCopies(n, noExcuse)
}

// canMove reports whether a node may start at another address. Its replicas are then out of sync until they have
// caught up, so each partition requires another complete copy, unless the node is its only in-sync replica.
func (w *world) canMove(n *node) bool {
	return w.hasOtherCopies(n, func(c *partition.Configuration) bool { return c.InSync(n.id) && len(c.Replicas) == 1 })
}

// hasOtherCopies reports whether every partition has a copy with all acknowledged writes
// outside n, except the partitions for which excused returns true. A corrupt copy does not
// count, because it is replaced when it is found.
func (w *world) hasOtherCopies(n *node, excused func(c *partition.Configuration) bool) bool {
	m := w.raft.machine.Map()
	if !m.Placed() || w.hasDisputedDisk() {
		return false
	}

	for i := range m.Partitions {
		c := &m.Partitions[i]
		if w.hasUnrepairedCopy(c, n) {
			return false
		}

		isOtherCopy := func(r partition.Replica) bool {
			other := w.machineOf(r.Node)
			return other != n && other.disk.copies[c.ID].exists
		}
		if !slices.ContainsFunc(c.Complete(), isOtherCopy) && !excused(c) {
			return false
		}
	}
	return true
}

// hasUnrepairedCopy reports whether a configuration still relies on a copy that an earlier fault has struck. It ignores
// corruption at victim, whose copy the next fault takes away anyway.
func (w *world) hasUnrepairedCopy(c *partition.Configuration, victim *node) bool {
	isLost := func(r partition.Replica) bool {
		d := w.machineOf(r.Node).disk
		return d.store != r.Store || d.copies[c.ID].damaged
	}

	for _, r := range c.Complete() {
		n := w.machineOf(r.Node)
		isDisplaced := !n.isAtMappedAddress() || n.isReplaced()
		isCorrupt := n != victim && n.disk.copies[c.ID].isCorrupt()
		if isLost(r) || isDisplaced || isCorrupt {
			return true
		}
	}

	// A learner may already be in the in-sync set that is about to be committed.
	return slices.ContainsFunc(c.Learners, isLost)
}

func (w *world) injectWipe(n *node) {
	if w.canWipe(n) {
		w.coverage[faultWipe]++
		n.wipe()
		n.startAfter(w.drawDuration(5 * time.Second))
	}
}

// wipe stops a node's process and replaces the disk by an empty one.
func (n *node) wipe() {
	n.crash(powerLoss)
	n.originalDisk = nil
	n.backup = nil
	n.useMappedAddress() // an empty disk must start where the lost one ran
	n.w.lostDisks = append(n.w.lostDisks, n.disk)
	n.disk = n.w.newDisk()
	n.w.logf("%s has an empty disk, store %s", n.id, n.disk.store)
}

// damageCopy stops a node's process and damages one partition's copy. The next start finds
// the damaged file, and continues without the copy.
func (w *world) damageCopy(n *node) {
	id := w.pick(w.settings.Partitions)
	if !n.up || !n.disk.copies[id].exists || !w.canWipe(n) {
		return
	}

	w.coverage[faultDamagedCopy]++
	n.crash(processExit)
	n.loseCopy(id)
	w.logf("the copy of %s at %s is damaged", partition.ID(id), n.id)
	n.startAfter(w.drawDuration(3 * time.Second))
}

// loseCopy removes a partition's copy from the disk. The checks still remember what it contained.
func (n *node) loseCopy(id int) {
	w := n.w
	w.lostDisks = append(w.lostDisks, &disk{w: w, copies: slices.Clone(n.disk.copies)})
	n.disk.copies[id] = diskCopy{damaged: true}
}

// loseAllInSync damages all in-sync copies of a partition, provided that another copy exists. The
// surviving copy may lack acknowledged writes.
func (w *world) loseAllInSync() {
	m := w.raft.machine.Map()
	id := w.pick(w.settings.Partitions)
	if !m.Placed() || w.hasDisputedDisk() {
		return
	}

	c := &m.Partitions[id]
	survives := func(n *node) bool { return !c.InSync(n.id) && c.Contains(n.id) && n.disk.copies[id].exists }
	if !slices.ContainsFunc(w.nodes, survives) {
		return
	}

	w.coverage[faultAllInSyncLost]++
	w.logf("all in-sync copies of %s are lost", c.ID)
	for _, r := range c.Replicas {
		n := w.nodes[nodeIndex(r.Node)]
		n.crash(powerLoss)
		n.loseCopy(id)
		n.startAfter(w.drawDuration(3 * time.Second))
	}
}
