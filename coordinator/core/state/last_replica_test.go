package state

import (
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

// Every machine with a replica is permanently gone. The partition must still have a learner, because
// UnsafeRecoverPartition starts it empty there.
func TestLastReplicaIsRemoved(t *testing.T) {
	t.Parallel()
	t.Run("with another node", func(t *testing.T) {
		t.Parallel()
		c := threeReplicas(t, 5)
		for _, id := range []partition.NodeID{"n1", "n2", "n3"} {
			c.mustApply(c.removeLostNode(id, "n5"))
		}
		c.wantPartition("4  [] [n5] [] [n3]")
		c.mustApply(c.unsafeRecoverPartition("n5", 8))
		c.wantPartition("5 n5 [n5] [] [] []")
	})

	t.Run("without another node", func(t *testing.T) {
		t.Parallel()
		c := newCluster(t, partition.Settings{Partitions: 1, ReplicationFactor: 1, MinInSync: 1, ExpectNodes: 1}, 1)
		c.mustApply(PlacePartitions{Configurations: []partition.Configuration{{Epoch: 1, Lineage: 7, MinInSync: 1, Primary: "n1", Replicas: replicas(1)}}})
		c.mustApply(c.removeLostNode("n1"))
		replacement := RegisterNode{Node: node(1)} // the runbook says so
		replacement.Node.Store = 999
		replacement.Node.IncarnationID = 999
		replacement.Node.PeerAddr = "host9:7071"
		c.mustApply(replacement)
		c.mustApply(c.unsafeRecoverPartition("n1", 8))
		c.wantPartition("4 n1 [n1] [] [] []")
	})

	t.Run("while another one is added", func(t *testing.T) {
		t.Parallel()
		c := threeReplicas(t, 4)
		c.mustApply(c.removeLostNode("n2", "n1"))
		c.mustApply(c.removeLostNode("n3", "n1"))
		c.mustApply(c.beginMove(partition.Move{Partition: 0, To: "n4"}))
		started := c.m.Map().Moves[0].StartVersion
		c.mustApply(c.removeLostNode("n1", "n4"))
		c.mustApply(EndMoves{Moves: []MoveEnd{{StartVersion: started, Cancel: true}}})
		c.mustApply(c.unsafeRecoverPartition("n4", 8))
	})

	t.Run("by recover map", func(t *testing.T) {
		t.Parallel()
		h := newBackupCluster(threeReplicas(t, 4))
		h.mustApply(h.changePartition("n1", 1, 2))
		later := h.restoreBackup()
		h.apply(reportOf(later, 4, false))
		if p := h.recoverMap("n1", "n2", "n3"); !strings.Contains(p.Partitions[0].MayLose, "all data") {
			t.Errorf("possible loss: got %q, want all data", p.Partitions[0].MayLose)
		}
		h.mustApply(h.unsafeRecoverPartition("n4", 8))
	})
}

// A volume may be missing at one start only. Nothing was committed while the partition had no in-sync replica, so the
// replica on the volume is eligible.
func TestLastInSyncStoreReturns(t *testing.T) {
	t.Parallel()
	t.Run("after an empty disk in its place", func(t *testing.T) {
		t.Parallel()
		c := threeReplicas(t, 3)
		c.mustApply(c.changePartition("n1", 1, 2))
		c.mustApply(c.changePartition("n1", 1))
		back := c.registration(1, 2, 22, firstIncarnation(1))

		for _, n := range []uint64{2, 3} { // twice
			empty := emptyStore(c, 1)
			empty.Node.Store += partition.StoreID(n)
			c.mustApply(empty)
			back.Node.IncarnationNumber = n
			c.mustApply(back)
			back.AcceptedIncarnation = back.Node.Incarnation()
			back.Node.IncarnationID++
		}
		c.wantPartition("7  [] [n1 n2 n3] [n1 n2] [n1]")

		c.mustApply(c.recoverPartition("n1"))
		c.wantPartition("8 n1 [n1] [n2 n3] [n2] []")
	})

	t.Run("after an unsafe recovery", func(t *testing.T) {
		t.Parallel()
		c := threeReplicas(t, 3)
		c.mustApply(c.changePartition("n1", 1))
		c.mustApply(emptyStore(c, 1))
		c.mustApply(c.unsafeRecoverPartition("n2", 8))
		c.mustApply(c.registration(1, 2, 22, firstIncarnation(1)))
		c.wantPartition("5 n2 [n2] [n1 n3] [] []")
	})

	t.Run("with a corrupt replica", func(t *testing.T) {
		t.Parallel()
		c := threeReplicas(t, 3)
		c.mustApply(c.changePartition("n1", 1))
		c.mustApply(emptyStore(c, 1))
		damaged := c.registration(1, 2, 22, firstIncarnation(1))
		damaged.Replicas = []partition.StoredReplica{{Partition: 0}}
		c.mustApply(damaged)
		c.mustReject(c.recoverPartition("n1"), ErrNotEligible)
	})

	t.Run("after recover map declared it lost", func(t *testing.T) {
		t.Parallel()
		h := newBackupCluster(threeReplicas(t, 3))
		h.mustApply(h.changePartition("n1", 1))
		later := h.restoreBackup()
		h.apply(reportOf(later, 2, false))
		h.apply(reportOf(later, 3, false))
		h.recoverMap("n1")
		h.mustApply(reportOf(later, 1, true))
		h.wantPartition("1048579  [] [n1 n2 n3] [n1 n2 n3] [n1]")
	})
}
