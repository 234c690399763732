package simulation

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// runOperator periodically cleans up after faults as an operator would. It recovers the map, accepts
// directories, corrects addresses, and recovers partitions without a usable in-sync or eligible replica.
func (w *world) runOperator() {
	w.after(300*time.Millisecond, w.runOperator)
	asked := w.raft.randomCoordinator()
	if !asked.up {
		return
	}

	m := asked.machine.Map()
	w.admin.seenMap = m
	defer func() { w.admin.seenMap = nil }()

	if w.healed {
		w.admin.undrainAll(m)
	}
	if w.recoverMap() {
		return
	}
	w.acceptIncarnations(asked)
	w.adoptLateClones()
	w.correctAddresses()

	for i := range m.Partitions {
		w.recoverPartition(&m.Partitions[i])
	}
}

// recoverPartition runs the command that recovers a partition, if it lacks a usable in-sync replica.
func (w *world) recoverPartition(c *partition.Configuration) {
	unusable := w.onlyUnusableReplica(c)
	canIntervene := w.healed && w.raft.leader() != nil
	switch {
	case len(c.Eligible) > 0:
		r := c.Eligible[w.pick(len(c.Eligible))]
		if len(c.Replicas) == 0 && !w.healed { // the command races the coordinators' own promotion
			w.admin.run(state.RecoverPartition{Partition: c.ID, Node: r.Node, Epoch: c.Epoch})
		}
	case len(c.Replicas) == 0 && w.profile.unsafeRecovery:
		w.recoverUnsafely(c)
	case unusable != nil && c.MinInSync == 1 && canIntervene:
		w.profile.unsafeRecovery = true // with min-in-sync 1 no replica is eligible, so this is the only way
		unusable.stopForRecovery()
		w.recoverUnsafely(c)
	}
}

// stopReplacedSolePrimary keeps an assumption of rule C5: the operator stops the only in-sync replica before a new
// disk takes its ID and address. That replica reads without a lease, so the protocol cannot fence it.
func (w *world) stopReplacedSolePrimary(old, next *partition.Configuration) {
	if len(old.Replicas) != 1 || len(next.Replicas) > 0 || len(next.Eligible) == 0 {
		return
	}

	sole := old.Replicas[0]
	if mapped, known := w.raft.machine.Map().Node(sole.Node); known && mapped.Store == sole.Store {
		return // the replica has left for another reason, such as a clean stop
	}

	n := w.machineOf(sole.Node)
	w.after(0, func() {
		if n.up && n.isReplaced() {
			n.stopForRecovery()
		}
	})
}

// stopForRecovery stops the node of an unusable replica for a while, as the runbook does before a recovery.
func (n *node) stopForRecovery() {
	n.crash(processExit)
	n.startAfter(2 * time.Second)
}

// onlyUnusableReplica returns the node of a partition's only in-sync replica, if that replica is corrupt
// and serves nothing. A failover leaves this state if the failover comes before the removal of the replica.
func (w *world) onlyUnusableReplica(c *partition.Configuration) *node {
	if len(c.Replicas) != 1 {
		return nil
	}
	n := w.machineOf(c.Replicas[0].Node)
	if !n.up {
		return nil
	}

	s, ok := n.process.replicasWith(c.ID).Status(c.ID)
	if ok && s.Epoch == c.Epoch && s.Mark == partition.Diverged {
		return n
	}
	return nil
}

// isRemoved reports whether the leader knows that this disk was removed from the cluster.
func (p *process) isRemoved() bool {
	leader := p.n.w.raft.leader()
	self := partition.Replica{Node: p.n.id, Store: p.self.Store}
	return leader != nil && slices.Contains(leader.machine.RemovedStores(), self)
}

// rejoinWithEmptyDisk plays the operator for a removed or abandoned node, by restarting it with an empty disk.
func (p *process) rejoinWithEmptyDisk() {
	n := p.n
	p.later(time.Second, func() {
		if n == n.w.spare() {
			n.w.resolveClone()
			return
		}
		n.wipe()
		n.start()
	})
}
