package state

import (
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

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
		c.mustRefuse(c.recoverPartition("n1"), ErrNotEligible)
	})
	t.Run("after recover-map named it lost", func(t *testing.T) {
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
