package state

import (
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

func setFactor(n int) ChangeSettings {
	return ChangeSettings{Change: partition.SettingsChange{ReplicationFactor: &n}}
}

// setMinInSync changes the setting, and asks for the adjustment of partition 0, twice in one command.
func (c *cluster) setMinInSync(n int) {
	c.t.Helper()
	c.mustApply(ChangeSettings{Change: partition.SettingsChange{MinInSync: &n}})
	c.mustApply(AdjustMinInSync{Partitions: []partition.ID{0, 0, 99}})
}

func (c *cluster) wantMinInSync(want int) {
	c.t.Helper()
	if got := c.partition(0).MinInSync; got != want {
		c.t.Errorf("partition-0: got min-in-sync %d, want %d", got, want)
	}
}

func TestReplicationFactorNeedsActiveNodes(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 4)
	planned := c.beginMove(partition.Move{From: "n3", To: "n4"})
	c.mustReject(setFactor(5), ErrInvalid)

	c.mustApply(setFactor(4))
	c.mustReject(planned, ErrStale)
	c.mustReject(SetMembership{Node: "n4", Membership: partition.Draining}, ErrTooFewNodes)
	c.wantPartition("1 n1 [n1 n2 n3] [] [] []")
	c.wantMinInSync(2)

	c.mustApply(c.removeLostNode("n4"))
	c.setMinInSync(1) // the other settings may change while nodes are missing
	c.mustApply(setFactor(2))
	c.mustApply(SetMembership{Node: "n3", Membership: partition.Draining})
}

func TestHigherMinInSyncWaitsForReplicas(t *testing.T) { // C10
	t.Parallel()
	c := threeReplicas(t, 3)
	c.mustApply(c.changePartition("n1", 1, 2))

	c.setMinInSync(3)
	c.wantPartition("2 n1 [n1 n2] [n3] [] []")
	c.wantMinInSync(2)

	c.mustApply(c.changePartition("n1", 1, 2, 3))
	c.mustApply(c.changePartition("n1", 1, 2)) // the partition's number decides, not the setting
	c.wantPartition("4 n1 [n1 n2] [n3] [] []")

	c.mustApply(c.changePartition("n1", 1, 2, 3))
	c.setMinInSync(3)
	c.wantMinInSync(3)
	c.mustApply(c.changePartition("n1", 1, 2))
	c.wantPartition("7 n1 [n1 n2] [n3] [n3] []")
}

func TestLowerMinInSyncEndsEligibility(t *testing.T) { // C5, C10
	t.Parallel()
	c := threeReplicas(t, 3)
	c.setMinInSync(3)
	c.mustApply(c.changePartition("n1", 1))
	c.setMinInSync(2)
	c.wantPartition("4 n1 [n1] [n2 n3] [n2 n3] []")
	c.setMinInSync(1)
	c.wantPartition("5 n1 [n1] [n2 n3] [] []")
	c.mustReject(c.recoverPartition("n2"), ErrNotEligible)
}

// The factor in the settings falls before the partitions' min-in-sync does.
func TestLowerFactorRemovesNoNeededReplica(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	c.mustApply(c.changePartition("n1", 1, 2))
	c.mustApply(setFactor(1))
	c.mustApply(c.beginMove(partition.Move{From: "n2"}))
	c.mustReject(c.endMove(false), ErrMoveNotDone) // n2 is needed for writes
	c.mustApply(c.changePartition("n1", 1))
	c.mustReject(c.endMove(false), ErrMoveNotDone) // n2 is eligible
	c.mustApply(AdjustMinInSync{Partitions: []partition.ID{0}})
	c.wantMinInSync(1)
	c.mustApply(c.endMove(false))
}

// With the settings of the backup, the rebalancer would delete the replicas that were added since.
func TestRecoverMapTakesNewestSettings(t *testing.T) {
	t.Parallel()
	h := newBackupCluster(threeReplicas(t, 4))
	old := h.m.Map()
	h.mustApply(setFactor(4))
	h.mustApply(scheduleAt("/mnt", 1))
	h.setMinInSync(3)
	later := h.restoreBackup()

	h.apply(reportOf(later, 1, false))
	h.apply(reportOf(later, 2, true))
	h.apply(reportOf(old, 4, true))
	h.recoverMap("n3")
	if got := h.m.Map().Settings; got != later.Settings {
		t.Errorf("got %+v, want %+v", got, later.Settings)
	}
	h.wantMinInSync(3)
}

// Only the lost primary has adopted the lower min-in-sync. The setting may have risen again, but not the number of
// a partition with one replica in sync.
func TestRecoverMapAssumesLowestMinInSync(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		beforeBackup, afterBackup []int
		mayLose                   bool
	}{
		"lowered":                   {afterBackup: []int{1}, mayLose: true},
		"lowered and raised":        {afterBackup: []int{1, 2}, mayLose: true},
		"lowered before the backup": {beforeBackup: []int{1}, afterBackup: []int{2}, mayLose: true},
		"raised":                    {afterBackup: []int{3}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := threeReplicas(t, 4)
			for _, n := range tc.beforeBackup {
				c.mustApply(ChangeSettings{Change: partition.SettingsChange{MinInSync: &n}})
			}

			h := newBackupCluster(c)
			old := h.m.Map()
			h.mustApply(h.changePartition("n1", 1))
			h.mustApply(AdjustMinInSync{Partitions: []partition.ID{0}})
			for _, n := range tc.afterBackup {
				h.setMinInSync(n)
			}
			later := h.restoreBackup()

			h.apply(reportOf(later, 4, false))
			h.apply(reportOf(old, 2, true))
			h.apply(reportOf(old, 3, true))
			if got := h.recoverMap("n1").Partitions[0].MayLose; strings.Contains(got, "acknowledged") != tc.mayLose {
				t.Errorf("got possible loss %q, want one of acknowledged writes: %t", got, tc.mayLose)
			}
		})
	}
}
