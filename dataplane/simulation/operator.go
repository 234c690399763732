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
			if w.profile.unsafeRecovery {
				w.recoverUnsafely(c)
			}
			continue
		}
		r := c.Eligible[w.pick(len(c.Eligible))]
		n := w.machineOf(r.Node)
		if n.up && n.disk.store == r.Store && n.originalDisk == nil && !w.hasUnawareProcess() {
			if unusable != nil { // the runbook first stops the node of the unusable replica
				unusable.crash(false)
				w.restart(unusable, 2*time.Second)
			}
			w.coverage[recoveries]++
			w.runAdminCommand(state.RecoverPartition{Partition: c.ID, Node: r.Node, Epoch: c.Epoch})
		}
	}
}

// onlyUnusableReplica returns the node of a partition's only in-sync replica, if that replica is corrupt
// and serves nothing while another one is eligible. A failover leaves this state if the failover comes before the
// replica's report of its corruption.
func (w *world) onlyUnusableReplica(c *partition.Configuration) *node {
	if len(c.Replicas) != 1 || len(c.Eligible) == 0 {
		return nil
	}
	if n := w.machineOf(c.Replicas[0].Node); n.up {
		if s, ok := n.process.replicasWith(c.ID).Status(c.ID); ok && s.Epoch == c.Epoch && s.Invalid && s.CorruptReason != "" {
			return n
		}
	}
	return nil
}
