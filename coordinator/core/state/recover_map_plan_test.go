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
		h.mustApply(h.nextIncarnation(1)) // the restart raises the epoch too, before a node proves that the map is old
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

		at := h.partition(0)
		if at.Primary != "" {
			t.Errorf("got primary %q, want none", at.Primary)
		}
		if len(at.Replicas) > 0 {
			t.Errorf("got in-sync replicas %v, want none", at.Replicas)
		}
		if len(at.Learners) != 3 {
			t.Errorf("got learners %v, want three", at.Learners)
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

// A node that a recovery continued without does not freeze the map again when it returns.
func TestAbandonedNodeDoesNotFreezeMap(t *testing.T) {
	t.Parallel()
	returns := func(later *partition.Map, i int) RegisterNode {
		r := reportOf(later, i, true)
		r.AcceptedMapVersion = later.Version
		return r
	}

	t.Run("declared lost", func(t *testing.T) {
		t.Parallel()
		h := newBackupCluster(threeReplicas(t, 4))
		h.mustApply(h.nextIncarnation(3)) // accepted after the backup
		later := h.restoreBackup()
		for _, i := range []int{1, 2, 4} {
			h.apply(reportOf(later, i, false))
		}
		h.recoverMap("n3")

		h.mustReject(returns(later, 3), ErrStoreAbandoned)
		h.mustApply(h.changePartition("n1", 1))
		h.mustApply(emptyStore(h.cluster, 3))
	})

	t.Run("unknown to the restored coordinators", func(t *testing.T) {
		t.Parallel()
		h := newBackupCluster(threeReplicas(t, 3))
		h.mustApply(RegisterNode{Node: node(4)})
		later := h.restoreBackup()
		for i := range 3 {
			h.apply(reportOf(later, i+1, false))
		}
		h.recoverMap()

		h.mustReject(returns(later, 4), ErrStoreAbandoned)
		if h.m.FrozenMap().Since != 0 {
			t.Error("the abandoned node froze the map")
		}

		// The node had no replica, so no report named it. It returns once its operator follows the error's advice.
		empty := node(4)
		empty.Store++
		h.mustApply(RegisterNode{Node: empty})
	})

	t.Run("accepted after the recovery", func(t *testing.T) {
		t.Parallel()
		h := newBackupCluster(threeReplicas(t, 3))
		h.mustApply(ReportForeignMap{Stamp: partition.Stamp{Version: 99}})
		for i := range 3 {
			h.apply(reportOf(h.m.Map(), i+1, false))
		}
		h.recoverMap()

		again := newBackupCluster(h.cluster)
		again.mustApply(again.nextIncarnation(3))
		later := again.restoreBackup()
		again.mustReject(returns(later, 3), ErrMapFrozen)
		if again.m.FrozenMap().Since == 0 {
			t.Error("the later map of the node did not freeze this one")
		}
	})
}

// A stateless application has its replicas while it runs. It reports those of the newest map that it has applied.
func TestRecoverMapOfStatelessApplications(t *testing.T) {
	t.Parallel()
	t.Run("restarted", func(t *testing.T) {
		t.Parallel()
		h := newBackupCluster(threeReplicas(t, 3))
		later := h.restoreBackup()
		h.mustApply(ReportForeignMap{Stamp: partition.Stamp{Version: 99}})
		for _, i := range []int{1, 2} {
			r := reportOf(later, i, false)
			r.Stateless = true
			h.apply(r)
		}

		again := RegisterNode{Node: node(3), Stateless: true}
		again.Node.Store = 500
		h.apply(again)
		h.recoverMap()
		h.wantPartition("1048577 n1 [n1 n2] [n3] [] []")
	})

	t.Run("removed since the backup", func(t *testing.T) {
		t.Parallel()
		h := newBackupCluster(threeReplicas(t, 3))
		h.mustApply(h.changePartition("n2", 2, 3)) // writes continue without n1
		later := h.restoreBackup()
		for i := range 3 {
			r := reportOf(later, i+1, false)
			r.Stateless = true
			h.apply(r)
		}
		h.recoverMap()
		h.wantPartition("1048578 n2 [n2 n3] [n1] [] []")
	})

	t.Run("without replicas in the reports", func(t *testing.T) {
		t.Parallel()
		h := newBackupCluster(threeReplicas(t, 3))
		for i := range 3 {
			h.apply(RegisterNode{Node: node(i + 1), Stateless: true, MapStamp: partition.Stamp{Version: 99}})
		}
		if p := h.recoverMap(); !strings.Contains(p.Partitions[0].MayLose, "recover partition --allow-data-loss") {
			t.Errorf("got possible loss %q, want recover partition --allow-data-loss", p.Partitions[0].MayLose)
		}
		h.wantPartition("1048577  [] [n1 n2 n3] [] [n1 n2 n3]")
	})
}
