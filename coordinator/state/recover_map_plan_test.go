package state

import (
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

// Two histories have used the same epoch. Writes were acknowledged only in a configuration that all its in-sync
// replicas have adopted.
func TestRecoverMapWithTwoConfigurationsOfOneEpoch(t *testing.T) {
	t.Parallel()
	t.Run("one was adopted by all its replicas", func(t *testing.T) {
		t.Parallel()
		h := newBackupCluster(threeReplicas(t, 3))
		h.mustApply(h.changePartition("n2", 2, 3))
		later := h.restoreBackup()
		h.mustApply(h.nextIncarnation(1)) // raises the epoch too, before a node proves that the map is old
		mine := h.m.Map()
		h.apply(reportOf(mine, 1, false))
		h.apply(reportOf(later, 2, true))
		h.apply(reportOf(later, 3, true))
		h.apply(reportOf(mine, 1, false))
		h.recoverMap()
		h.wantPartition("1048578 n2 [n2 n3] [n1] [] []")
	})
	t.Run("both were adopted", func(t *testing.T) {
		t.Parallel()
		h := newBackupCluster(threeReplicas(t, 3))
		h.mustApply(h.changePartition("n2", 2))
		later := h.restoreBackup()
		h.mustApply(h.changePartition("n1", 1))
		mine := h.m.Map()
		h.apply(reportOf(later, 2, true))
		h.apply(reportOf(mine, 1, false))
		h.apply(reportOf(later, 3, true))
		if p := h.recoverMap(); !strings.Contains(p.Partitions[0].MayLose, "two histories") {
			t.Errorf("got possible loss %q, want two histories", p.Partitions[0].MayLose)
		}
		if at := h.partition(0); at.Primary != "" || len(at.Replicas) > 0 || len(at.Learners) != 3 {
			t.Errorf("got %+v, want three learners", at)
		}
	})
}

// A replica was lost after the backup, and copied again as a learner before a node proved that the map is old. It
// does not have the writes of the lost history.
func TestRecoverMapWithReplacedReplica(t *testing.T) {
	t.Parallel()
	h := newBackupCluster(threeReplicas(t, 3))
	h.mustApply(h.changePartition("n2", 2, 3))
	later := h.restoreBackup()
	damaged := reportOf(h.m.Map(), 2, true)
	damaged.Replicas = []partition.StoredReplica{{Partition: 0}}
	h.apply(damaged)
	h.wantPartition("2 n1 [n1 n3] [n2] [] []")
	mine := h.m.Map()
	h.apply(reportOf(later, 3, true))
	h.apply(reportOf(later, 1, false))
	h.apply(reportOf(mine, 2, false))
	h.recoverMap()
	h.wantPartition("1048578 n3 [n3] [n1 n2] [] []")
}
