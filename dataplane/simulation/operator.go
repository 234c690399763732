package simulation

import (
	"time"

	"github.com/holdfast-io/holdfast/coordinator/state"
	"github.com/holdfast-io/holdfast/partition"
)

// runOperator does periodically what an operator does after faults: the operator recovers the map,
// accepts directories and corrects addresses. It also recovers partitions whose in-sync
// disks are lost or unusable from an eligible replica.
func (w *world) runOperator() {
	w.after(300*time.Millisecond, w.runOperator)
	asked := w.coordinators[w.pick(coordinatorCount)]
	if !asked.up {
		return
	}
	m := asked.machine.Map()
	w.operatorMap = m
	defer func() { w.operatorMap = nil }()
	if w.healed {
		w.undrainAll(m)
	}
	if w.recoverMap() {
		return
	}
	w.acceptIncarnations(asked)
	w.adoptLateClones()
	w.correctAddresses()
	for i := range m.Partitions {
		c := &m.Partitions[i]
		unusable := w.onlyUnusableReplica(c)
		if len(c.Replicas) > 0 && unusable == nil {
			continue
		}
		if len(c.Eligible) == 0 {
			if unusable == nil && w.profile.unsafeRecovery {
				w.recoverUnsafely(c)
			} else if unusable != nil && c.MinInSync == 1 && w.healed && w.raft.leader() != nil {
				w.profile.unsafeRecovery = true // with min-in-sync 1 no replica is eligible, so this is the only way
				w.stopForRecovery(unusable)
				w.recoverUnsafely(c)
			}
			continue
		}
		r := c.Eligible[w.pick(len(c.Eligible))]
		n := w.machineOf(r.Node)
		if n.up && n.disk.store == r.Store && n.originalDisk == nil && !w.hasUnawareProcess() {
			if unusable != nil {
				w.stopForRecovery(unusable)
			}
			w.coverage[recoveries]++
			w.runAdminCommand(state.RecoverPartition{Partition: c.ID, Node: r.Node, Epoch: c.Epoch})
		}
	}
}

// stopForRecovery stops the node of an unusable replica for a while, as the runbook does before a recovery.
func (w *world) stopForRecovery(n *node) {
	n.crash(false)
	w.restart(n, 2*time.Second)
}

// onlyUnusableReplica returns the node of a partition's only in-sync replica, if that replica is corrupt
// and serves nothing. A failover leaves this state if the failover comes before the removal of the replica.
func (w *world) onlyUnusableReplica(c *partition.Configuration) *node {
	if len(c.Replicas) != 1 {
		return nil
	}
	if n := w.machineOf(c.Replicas[0].Node); n.up {
		if s, ok := n.process.replicasWith(c.ID).Status(c.ID); ok && s.Epoch == c.Epoch && s.Invalid && s.CorruptReason != "" {
			return n
		}
	}
	return nil
}
