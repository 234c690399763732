package state

import (
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

// Replicas may have acknowledged writes in a configuration that no remaining node knows. So all lost disks
// count, whatever role they have in the known configurations.
func TestRecoverMapCountsAllLostDisks(t *testing.T) {
	t.Parallel()
	moved := func(t *testing.T, begin bool) (h *backupCluster, seen *partition.Map) {
		h = newBackupCluster(threeReplicas(t, 4))
		begins := h.beginMove(partition.Move{To: "n4"})
		if begin {
			h.mustApply(begins)
		}
		seen = h.m.Map() // n2 and n3 adopt nothing later
		h.mustApply(h.changePartition("n1", 1))
		if !begin {
			begins.Version = h.m.Map().Version
			h.mustApply(begins)
		}
		h.mustApply(h.changePartition("n1", 1, 4)) // n1 and n4 acknowledge writes
		h.restoreBackup()
		return h, seen
	}

	for name, begun := range map[string]bool{"n4 is a known learner": true, "n4 is an unknown replica": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h, seen := moved(t, begun)
			h.mustApply(ReportForeignMap{Stamp: partition.Stamp{Version: 99}})
			h.apply(reportOf(seen, 2, true))
			h.apply(reportOf(seen, 3, true))
			if p := h.recoverMap("n1", "n4"); !strings.Contains(p.Partitions[0].MayLose, "acknowledged") {
				t.Errorf("got possible loss %q, want acknowledged writes", p.Partitions[0].MayLose)
			}
		})
	}

	t.Run("a replaced disk", func(t *testing.T) {
		t.Parallel()
		h, seen := moved(t, true)
		h.apply(reportOf(seen, 2, true))
		h.apply(reportOf(seen, 3, true))
		empty := RegisterNode{Node: node(4)}
		empty.Node.Store = 500
		h.apply(empty)
		if p := h.recoverMap("n1"); !strings.Contains(p.Partitions[0].MayLose, "acknowledged") {
			t.Errorf("got possible loss %q, want acknowledged writes", p.Partitions[0].MayLose)
		}
	})

	t.Run("all in-sync replicas have reported", func(t *testing.T) {
		t.Parallel()
		h := newBackupCluster(threeReplicas(t, 5))
		later := h.restoreBackup()
		h.mustApply(ReportForeignMap{Stamp: partition.Stamp{Version: 99}})
		for i := range 3 {
			h.apply(reportOf(later, i+1, false))
		}
		if p := h.recoverMap("n4", "n5"); p.Partitions[0].MayLose != "" {
			t.Errorf("got possible loss %q, want none", p.Partitions[0].MayLose)
		}
	})
}

// RecoverPartition must not lose writes. If a replica may lack some, only UnsafeRecoverPartition can promote it.
func TestRecoverMapEligibleReplicasLackNothing(t *testing.T) {
	t.Parallel()
	h := newBackupCluster(threeReplicas(t, 4))
	h.mustApply(h.beginMove(partition.Move{To: "n4"}))
	h.mustApply(h.changePartition("n1", 1)) // below min-in-sync, so n2 and n3 are eligible
	seen := h.m.Map()
	h.mustApply(h.changePartition("n1", 1, 4)) // min-in-sync again, so they are not eligible
	h.restoreBackup()

	h.apply(reportOf(seen, 2, true))
	h.apply(reportOf(seen, 3, true))
	if p := h.recoverMap("n1", "n4"); !strings.Contains(p.Partitions[0].MayLose, "recover partition --allow-data-loss") {
		t.Errorf("got possible loss %q, want recover partition --allow-data-loss", p.Partitions[0].MayLose)
	}

	h.mustReject(h.recoverPartition("n2"), ErrNotEligible)
	h.mustApply(h.unsafeRecoverPartition("n2", 8))
}

// The coordinators and the data directory of n1 were restored from backups of the same night. So the map
// knows no later incarnation of n1, and accepts the directory.
func TestRecoverMapWithRestoredNodeDirectory(t *testing.T) {
	t.Parallel()
	h := newBackupCluster(threeReplicas(t, 3))
	old := h.m.Map()
	h.mustApply(h.nextIncarnation(1))
	h.mustApply(h.changePartition("n2", 1, 2, 3))
	later := h.restoreBackup()
	h.apply(reportOf(later, 2, false))
	h.apply(reportOf(later, 3, false))
	h.apply(reportOf(old, 1, true))
	h.recoverMap()
	h.wantPartition("1048579 n2 [n2 n3] [n1] [] []")
}
