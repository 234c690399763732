package state

import (
	"errors"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

// The backup is from before the first placement, and all replicas of one partition are lost. The other
// partitions can still be recovered.
func TestRecoverMapPlacesPartitionWithoutReplicas(t *testing.T) {
	t.Parallel()
	settings := partition.Settings{Partitions: 2, ReplicationFactor: 1, MinInSync: 1, ExpectNodes: 2}
	h := newBackupCluster(newCluster(t, settings, 2))
	h.mustApply(PlacePartitions{Configurations: []partition.Configuration{
		{ID: 0, Epoch: 1, Lineage: 7, MinInSync: 1, Primary: "n1", Replicas: replicas(1)},
		{ID: 1, Epoch: 1, Lineage: 8, MinInSync: 1, Primary: "n2", Replicas: replicas(2)},
	}})
	later := h.restoreBackup()

	h.apply(reportOf(later, 1, false))
	if _, err := h.m.PlanRecovery(nil); !errors.Is(err, ErrNoReplica) || !strings.Contains(err.Error(), "--lost") {
		t.Errorf("without a report of partition-1: got %v, want %v and the flag --lost", err, ErrNoReplica)
	}

	p := h.recoverMap("n2")
	h.wantPartition("1048577 n1 [n1] [] [] []")
	if p.Partitions[0].MayLose != "" || !strings.Contains(p.Partitions[1].MayLose, "all data") {
		t.Errorf("got possible losses %q and %q, want none and all data", p.Partitions[0].MayLose, p.Partitions[1].MayLose)
	}

	at := h.partition(1)
	if at.Primary != "" {
		t.Errorf("partition 1: got primary %q, want none", at.Primary)
	}
	if len(at.Replicas) > 0 {
		t.Errorf("partition 1: got in-sync replicas %v, want none", at.Replicas)
	}
	if len(at.Learners) != 1 || at.Learners[0].Node != "n1" {
		t.Errorf("partition 1: got learners %v, want only one on n1", at.Learners)
	}

	h.mustApply(UnsafeRecoverPartition{Partition: 1, Node: "n1", Lineage: 9, Epoch: h.partition(1).Epoch})
}

// Recreated coordinators change nothing before the nodes have reported, and continue only with the settings
// that the nodes know.
func TestRecreatedCoordinators(t *testing.T) {
	t.Parallel()
	settings := partition.Settings{Partitions: 2, ReplicationFactor: 1, MinInSync: 1, ExpectNodes: 2}
	before := newCluster(t, settings, 3)
	before.mustApply(PlacePartitions{Configurations: []partition.Configuration{
		{ID: 0, Epoch: 1, Lineage: 7, MinInSync: 1, Primary: "n1", Replicas: replicas(1)},
		{ID: 1, Epoch: 1, Lineage: 8, MinInSync: 1, Primary: "n2", Replicas: replicas(2)},
	}})
	right := "--partitions 2"

	for name, test := range map[string]struct {
		change  func(*partition.Settings)
		nodes   []int // those that report
		know    bool  // the nodes know the settings
		wantErr string
	}{
		"the same settings": {func(*partition.Settings) {}, []int{1, 2}, true, ""},
		"fewer partitions":  {func(s *partition.Settings) { s.Partitions = 1 }, []int{1, 2}, true, right},
		"more partitions":   {func(s *partition.Settings) { s.Partitions = 3 }, []int{1, 2}, true, right},
		"another min-in-sync": {func(s *partition.Settings) {
			s.ReplicationFactor = 2
			s.MinInSync = 2
		}, []int{1, 2}, true, ""},
		"no reports": {func(*partition.Settings) {}, nil, true, "no node has reported a replica yet"},
		"only a node without replicas has reported": {func(*partition.Settings) {}, []int{3}, true, "start the nodes"},
		"only one node with replicas has reported": {
			func(*partition.Settings) {},
			[]int{1},
			true,
			"retry in a few seconds. If the error remains, start the nodes",
		},
		"unknown settings":                    {func(*partition.Settings) {}, []int{1, 2}, false, ""},
		"unknown settings, a node is missing": {func(*partition.Settings) {}, []int{1}, false, "start the nodes that are missing"},
		"unknown settings, more partitions":   {func(s *partition.Settings) { s.Partitions = 3 }, []int{1, 2}, false, "start the nodes that are missing"},
	} {
		s := settings
		test.change(&s)
		c := &cluster{t: t, m: New()}
		c.mustApply(CreateCluster{ClusterID: "c", Application: "a", Settings: s, Recreated: true})
		c.mustReject(PlacePartitions{}, ErrMapFrozen)

		for _, i := range test.nodes {
			r := reportOf(before.m.Map(), i, false)
			if !test.know {
				r.Settings = partition.Settings{}
			}
			c.apply(r)
		}

		p, err := c.m.PlanRecovery(nil)
		if test.wantErr != "" {
			if err == nil || !strings.Contains(err.Error(), test.wantErr) {
				t.Errorf("%s: got %v, want %q", name, err, test.wantErr)
			}
			continue
		}
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}

		restored, err := Restore(c.m.Snapshot())
		if err != nil {
			t.Fatal(err)
		}
		c.m = restored
		c.mustApply(RecoverMap{ReportsRevision: p.ReportsRevision})
		if got := c.m.Map().Settings; got != settings {
			t.Errorf("%s: got %+v, want the nodes' settings", name, got)
		}
		for i, node := range []partition.NodeID{"n1", "n2"} {
			if at, _ := c.m.Map().Partition(partition.ID(i)); at.Primary != node || at.Lineage != uint32(7+i) {
				t.Errorf("%s: got %+v, want primary %s and lineage %d", name, at, node, 7+i)
			}
		}
	}
}
