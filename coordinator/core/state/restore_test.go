package state

import (
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

func restoreStep(id string, phase partition.RestorePhase, partitions int, previous string) SetRestore {
	r := partition.Restore{Backup: "b", ID: id, Phase: phase, Partitions: partitions}
	return SetRestore{Step: partition.RestoreStep{Restore: r, Previous: previous}, Mask: 8}
}

func TestRestoreOnlyMovesForward(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	for i, s := range []struct {
		step         SetRestore
		err          error
		isNewLineage bool
	}{
		{restoreStep("", "checking", 0, ""), ErrInvalid, false},
		{restoreStep("1", "unknown", 0, ""), ErrInvalid, false},
		{restoreStep("1", "writing", 0, ""), ErrStale, false},
		{restoreStep("1", "checking", 0, ""), nil, true},
		{restoreStep("1", "checking", 0, ""), nil, false},
		{restoreStep("2", "checking", 0, "1"), ErrStale, false},
		{restoreStep("1", "complete", 5, ""), ErrStale, false},
		{restoreStep("1", "writing", 5, ""), nil, false},
		{restoreStep("1", "writing", 3, ""), nil, false},
		{restoreStep("1", "rejected", 0, ""), ErrStale, false}, // the keys are those of a second command
		{restoreStep("1", "aborted", 5, ""), nil, true},
		{restoreStep("1", "checking", 0, "1"), ErrStale, false},
		{restoreStep("2", "checking", 0, ""), ErrStale, false}, // the command was paused during restore 1
		{restoreStep("2", "checking", 0, "1"), nil, true},
		{restoreStep("2", "rejected", 0, ""), nil, false},
		{restoreStep("2", "writing", 0, ""), ErrStale, false},
		{restoreStep("3", "checking", 0, "2"), nil, true},
		{restoreStep("3", "writing", 0, ""), nil, false},
		{restoreStep("1", "complete", 8, ""), ErrStale, false},
		{restoreStep("3", "complete", 8, ""), nil, true},
		{restoreStep("3", "complete", 8, ""), nil, false},
		{restoreStep("3", "writing", 8, ""), ErrStale, false},
	} {
		old := c.m.Map()
		if s.err != nil {
			c.mustReject(s.step, s.err)
			continue
		}

		c.mustApply(s.step)
		m, err := old.Apply(partition.NewDelta(old, c.m.Map()))
		if err != nil {
			t.Fatal(err)
		}

		want := s.step.Step.Restore
		if want.Phase == old.Restore.Phase {
			want.Partitions = max(want.Partitions, old.Restore.Partitions)
		}
		if m.Restore != want || (m.Partitions[0].Lineage != old.Partitions[0].Lineage) != s.isNewLineage {
			t.Errorf("step %d: got %+v, %+v; want %+v, new lineage: %v", i, m.Restore, m.Partitions[0], want, s.isNewLineage)
		}
	}
}

func TestRestoreBeginsWithFence(t *testing.T) {
	t.Parallel()
	for version, want := range map[partition.ClusterVersion]bool{partition.ClusterVersion4: false, partition.ClusterVersion5: true} {
		c := &cluster{t: t, m: New()}
		c.mustApply(CreateCluster{
			ClusterID: "a", Application: DataNodeApplication, ClusterVersion: version,
			Settings: partition.Settings{Partitions: 1, ReplicationFactor: 1, MinInSync: 1, ExpectNodes: 1},
		})
		n := node(1)
		n.HighestClusterVersion = version
		c.mustApply(RegisterNode{Node: n})
		c.mustApply(PlacePartitions{Configurations: []partition.Configuration{
			{ID: 0, Epoch: 1, Lineage: 7, MinInSync: 1, Primary: "n1", Replicas: replicas(1)},
		}})

		c.mustApply(restoreStep("1", "checking", 0, ""))
		if p := c.m.Map().Partitions[0]; partition.Epoch(1).IsFencedBy(p.Epoch) != want || p.Lineage == 7 {
			t.Errorf("cluster version %d: got %+v, want a new lineage, and a fence: %t", version, p, want)
		}
	}
}

// The copy of the coordinators' directories was made during a restore, which may have ended long ago.
func TestRestoreDoesNotContinueWithRecoveredMap(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	c.mustApply(restoreStep("1", "checking", 0, ""))
	c.mustApply(restoreStep("1", "writing", 0, ""))

	c.mustApply(ReportRestore{LastEntry: RaftPosition{Term: 1, Index: c.index}, Term: 2})
	m := c.m.Map()
	for _, n := range m.Nodes {
		r := RegisterNode{Node: n, MapStamp: m.Stamp(), Settings: m.Settings, AcceptedIncarnation: n.Incarnation()}
		for _, p := range m.Partitions {
			r.Replicas = append(r.Replicas, partition.StoredReplica{Partition: p.ID, Epoch: p.Epoch, Lineage: p.Lineage, Configuration: &p})
		}
		c.index++
		c.m.Apply(c.index, r)
	}

	c.mustApply(RecoverMap{ReportsRevision: c.m.FrozenMap().ReportsRevision})
	if r := c.m.Map().Restore; r.Admits("") || r.Admits("1") {
		t.Errorf("got %+v, want a restore that admits no request", r)
	}
	c.mustReject(restoreStep("1", "writing", 1, ""), ErrStale)
	c.mustApply(restoreStep("1", "aborted", 0, ""))
}

func TestUnsafeRecoveryRestartsRestore(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	c.mustApply(restoreStep("1", "checking", 0, ""))
	c.mustApply(restoreStep("1", "writing", 5, ""))
	c.mustApply(UnsafeRecoverPartition{Node: "n3", Lineage: 77, Epoch: c.m.Map().Partitions[0].Epoch})
	r := c.m.Map().Restore
	if r.Partitions != 0 {
		t.Errorf("got %d restored partitions, want none", r.Partitions)
	}
	for _, id := range []string{"", "1"} {
		if r.Admits(id) {
			t.Errorf("%+v admits requests with the restore ID %q, want them rejected", r, id)
		}
	}

	c.mustReject(restoreStep("1", "writing", 6, ""), ErrStale)
	c.mustReject(restoreStep("1", "complete", 8, ""), ErrStale)
	c.mustApply(restoreStep(r.ID, "complete", 8, ""))
}
