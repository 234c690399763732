package state

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/partition"
)

// backupCluster is a cluster with a backup.
type backupCluster struct {
	*cluster
	backup []byte
}

// newBackupCluster makes a backup of a cluster.
func newBackupCluster(c *cluster) *backupCluster {
	return &backupCluster{cluster: c, backup: c.m.Snapshot()}
}

// restoreBackup restores the backup, and returns the map that the cluster had.
func (h *backupCluster) restoreBackup() *partition.Map {
	h.t.Helper()
	later := h.m.Map()
	m, err := Restore(h.backup)
	if err != nil {
		h.t.Fatal(err)
	}
	h.m = m
	return later
}

// reportOf returns the registration of node i after it has adopted a map, either by the same incarnation or, if
// restarted, by the next one.
func reportOf(m *partition.Map, i int, restarted bool) RegisterNode {
	known, _ := m.Node(node(i).ID)
	n := *known
	r := RegisterNode{MapStamp: m.Stamp(), Settings: m.Settings}
	if restarted {
		r.AcceptedIncarnation = n.Incarnation()
		n.IncarnationNumber++
		n.IncarnationID += 7
		r.MapStamp = partition.Stamp{}
	}
	r.Node = n
	for k := range m.Partitions {
		c := m.Partitions[k]
		if c.InSync(n.ID) || c.IsLearner(n.ID) {
			r.Replicas = append(r.Replicas, partition.StoredReplica{Partition: c.ID, Epoch: c.Epoch, Lineage: c.Lineage, Configuration: &c})
		}
	}
	return r
}

// recoverMap recovers the map with these nodes declared lost.
func (c *cluster) recoverMap(lost ...partition.NodeID) RecoveryPlan {
	c.t.Helper()
	p, err := c.m.PlanRecovery(lost)
	if err != nil {
		c.t.Fatal(err)
	}
	c.mustApply(RecoverMap{ReportsRevision: p.ReportsRevision, LostNodes: lost})
	if b := c.m.FrozenMap(); b.Since != 0 {
		c.t.Fatalf("the recovered map is still frozen: %+v", b)
	}
	return p
}

// Coordinators that were restored from an old backup must not change the map, whatever proves that it is old.
func TestOldMapIsFrozen(t *testing.T) {
	t.Parallel()
	for name, proof := range map[string]func(h *backupCluster, later *partition.Map) Command{
		"a node has adopted a higher epoch": func(_ *backupCluster, later *partition.Map) Command { return reportOf(later, 2, true) },
		"a process has a later map":         func(_ *backupCluster, later *partition.Map) Command { return reportOf(later, 4, false) },
		"a follower has a later map":        func(_ *backupCluster, later *partition.Map) Command { return ReportForeignMap{Stamp: later.Stamp()} },
		"another configuration of the same epoch": func(h *backupCluster, later *partition.Map) Command {
			h.mustApply(h.changePartition("n1", 1, 2))
			return reportOf(later, 2, true)
		},
		"a replica of a partition that is not placed": func(_ *backupCluster, later *partition.Map) Command { return reportOf(later, 1, true) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newBackupCluster(threeReplicas(t, 4))
			h.mustApply(h.changePartition("n2", 2, 3))
			later := h.restoreBackup()
			if name == "a replica of a partition that is not placed" {
				fresh := newCluster(t, later.Settings, 3)
				h.m = fresh.m
				h.index = fresh.index
			}

			before := h.m.Map()
			command := proof(h, later)
			if name == "another configuration of the same epoch" {
				before = h.m.Map()
			}
			if r := h.apply(command); r.Err != nil && !errors.Is(r.Err, ErrMapFrozen) {
				t.Fatal(r.Err)
			}
			if h.m.FrozenMap().Since == 0 {
				t.Fatal("the map is not frozen")
			}

			if before.Placed() {
				h.mustReject(h.changePartition("n1", 1, 2), ErrMapFrozen)
				h.mustReject(BeginMoves{Version: before.Version, Moves: []partition.Move{{Partition: 0, To: "n4"}}}, ErrMapFrozen)
				h.mustReject(RecoverPartition{Partition: 0, Node: "n2", Epoch: 1}, ErrMapFrozen)
				h.mustReject(UnsafeRecoverPartition{Partition: 0, Node: "n2", Epoch: 1, Lineage: 8}, ErrMapFrozen)
				h.mustReject(emptyStore(h.cluster, 2), ErrMapFrozen)
				h.mustReject(h.nextIncarnation(1), ErrMapFrozen)
			} else {
				h.mustReject(PlacePartitions{Configurations: later.Partitions}, ErrMapFrozen)
			}

			if err := h.apply(reportOf(later, 3, true)).Err; !errors.Is(err, ErrMapFrozen) || !strings.Contains(err.Error(), "recover map") {
				t.Errorf("registration: got %v, want %v", err, ErrMapFrozen)
			}
			if h.m.Map() != before {
				t.Error("the frozen map was changed")
			}
		})
	}
}

func TestRecoverMapContinuesFromAdoptedConfiguration(t *testing.T) {
	t.Parallel()
	h := newBackupCluster(threeReplicas(t, 4))
	h.mustApply(h.changePartition("n2", 2, 3)) // n1 is removed, and writes continue without it
	later := h.restoreBackup()

	h.apply(reportOf(later, 2, true))
	h.mustReject(RecoverMap{ReportsRevision: h.m.FrozenMap().ReportsRevision}, ErrReportsMissing)
	for _, i := range []int{1, 3, 4} {
		h.apply(reportOf(later, i, false))
	}

	p := h.recoverMap()
	h.wantPartition("1048578 n2 [n2 n3] [n1] [] []")
	if got := h.partition(0).Lineage; got != 7 {
		t.Errorf("got lineage %d, want 7", got)
	}
	if got := h.m.Map().Version; got <= later.Version {
		t.Errorf("got version %d, want one above %d", got, later.Version)
	}
	if got := p.Partitions[0].MayLose; got != "" {
		t.Errorf("got possible loss %q, want none", got)
	}
	if n, _ := h.m.Map().Node("n2"); n.IncarnationNumber != 2 {
		t.Errorf("got n2 with incarnation %d, want 2, which has reported", n.IncarnationNumber)
	}

	h.mustReject(RecoverMap{ReportsRevision: p.ReportsRevision}, ErrMapNotFrozen)
	h.mustApply(h.changePartition("n2", 1, 2, 3))
}

// If the map has a later configuration than any node has adopted, the partition continues from the map's.
func TestRecoverMapKeepsNewerConfigurationOfMap(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	early := c.m.Map()
	c.mustApply(c.changePartition("n1", 1, 2))

	c.mustApply(ReportForeignMap{Stamp: partition.Stamp{Version: 99}})
	for i := range 3 {
		c.apply(reportOf(early, i+1, false))
	}
	c.recoverMap()
	c.wantPartition("1048578 n1 [n1 n2] [n3] [] []")
	if v := c.m.Map().Version; v <= 99 {
		t.Errorf("got version %d, want one above 99, which a process has", v)
	}
}

func TestRecoverMapWithLostDisk(t *testing.T) {
	t.Parallel()
	t.Run("one in-sync replica", func(t *testing.T) {
		t.Parallel()
		h := newBackupCluster(threeReplicas(t, 3))
		h.mustApply(h.changePartition("n2", 2, 3))
		later := h.restoreBackup()
		h.apply(reportOf(later, 1, true))
		h.apply(reportOf(later, 3, true))
		if p, err := h.m.PlanRecovery(nil); err != nil || !slices.Equal(p.MissingNodes, []partition.NodeID{"n2"}) {
			t.Fatalf("got missing %v, %v, want n2", p.MissingNodes, err)
		}
		h.mustReject(RecoverMap{ReportsRevision: h.m.FrozenMap().ReportsRevision}, ErrReportsMissing)
		if p := h.recoverMap("n2"); p.Partitions[0].MayLose != "" {
			t.Errorf("got possible loss %q, want none", p.Partitions[0].MayLose)
		}
		h.wantPartition("1048578 n3 [n3] [n1] [] []")
	})

	t.Run("all in-sync replicas", func(t *testing.T) {
		t.Parallel()
		h := newBackupCluster(threeReplicas(t, 3))
		h.mustApply(h.changePartition("n2", 2, 3))
		later := h.restoreBackup()
		h.apply(reportOf(later, 1, true))
		if p := h.recoverMap("n2", "n3"); !strings.Contains(p.Partitions[0].MayLose, "recover partition --allow-data-loss") {
			t.Errorf("got possible loss %q, want recover partition --allow-data-loss", p.Partitions[0].MayLose)
		}
		h.wantPartition("1048578  [] [n1] [] [n2 n3]") // n1 is not promoted
		h.mustApply(h.unsafeRecoverPartition("n1", 8))
	})

	t.Run("eligible replicas remain", func(t *testing.T) {
		t.Parallel()
		h := newBackupCluster(threeReplicas(t, 3))
		h.mustApply(h.changePartition("n3", 3)) // below min-in-sync
		later := h.restoreBackup()
		h.apply(reportOf(later, 1, true))
		h.apply(reportOf(later, 2, true))
		h.recoverMap("n3")
		h.wantPartition("1048578  [] [n1 n2] [n1 n2] [n3]")
		h.mustApply(h.recoverPartition("n1"))
	})

	t.Run("replaced by an empty disk", func(t *testing.T) {
		t.Parallel()
		h := newBackupCluster(threeReplicas(t, 3))
		h.mustApply(h.changePartition("n2", 2, 3))
		later := h.restoreBackup()
		h.apply(reportOf(later, 1, true))
		h.apply(reportOf(later, 3, true))

		empty := reportOf(later, 2, false)
		empty.Node.Store = 500
		empty.Node.IncarnationNumber = 1
		empty.Replicas = nil
		empty.MapStamp = partition.Stamp{}
		empty.AcceptedIncarnation = partition.Incarnation{}
		h.apply(empty)

		h.recoverMap()
		h.wantPartition("1048578 n3 [n3] [n1 n2] [] []")
		if r, _ := partition.FindReplica(h.partition(0).Learners, "n2"); r.Store != 500 {
			t.Errorf("got n2 as a learner on store %v, want 500", r.Store)
		}
	})

	t.Run("a report of the lost node", func(t *testing.T) {
		t.Parallel()
		h := newBackupCluster(threeReplicas(t, 3))
		h.mustApply(h.changePartition("n2", 2))
		other := h.m.Map() // a map of another history
		h.restoreBackup()
		h.apply(reportOf(other, 2, true))
		for _, i := range []int{1, 3} {
			h.apply(reportOf(h.m.Map(), i, false))
		}
		h.recoverMap("n2")
		h.wantPartition("1048578 n1 [n1 n3] [] [] []") // in an epoch above what n2 has
	})
}

// The new map has each node as it runs now, even if it was added or restarted after the backup.
func TestRecoverMapUsesReportedNodes(t *testing.T) {
	t.Parallel()
	h := newBackupCluster(threeReplicas(t, 3))
	h.mustApply(RegisterNode{Node: node(4)})
	h.mustApply(BeginMoves{Version: h.m.Map().Version, Moves: []partition.Move{{Partition: 0, From: "n3", To: "n4"}}})
	h.mustApply(h.changePartition("n1", 1, 2, 3, 4))
	h.mustApply(h.changePartition("n1", 1, 2, 4)) // the move ends with it
	later := h.restoreBackup()

	for i := range 3 {
		h.apply(reportOf(later, i+1, true))
	}
	if p, err := h.m.PlanRecovery(nil); err != nil || !slices.Equal(p.MissingNodes, []partition.NodeID{"n4"}) {
		t.Fatalf("got missing %v, %v, want n4, which an adopted configuration names", p.MissingNodes, err)
	}

	h.apply(reportOf(later, 4, true))
	h.recoverMap()
	h.wantPartition("1048580 n1 [n1 n2 n4] [] [] []")
	for i := range 4 {
		id := node(i + 1).ID
		n, known := h.m.Map().Node(id)
		if !known {
			t.Fatalf("%s is not in the map", id)
		}
		if n.IncarnationNumber != 2 {
			t.Errorf("%s: got incarnation %d, want 2", id, n.IncarnationNumber)
		}
		if n.Membership != partition.Active {
			t.Errorf("%s is %v, want active", id, n.Membership)
		}
	}
}

func TestRecoverMapDropsMoves(t *testing.T) {
	t.Parallel()
	h := newBackupCluster(threeReplicas(t, 4))
	h.mustApply(BeginMoves{Version: h.m.Map().Version, Moves: []partition.Move{{Partition: 0, From: "n3", To: "n4"}}})
	later := h.restoreBackup()
	for i := range 4 {
		h.apply(reportOf(later, i+1, false))
	}
	h.recoverMap()
	h.wantPartition("1048578 n1 [n1 n2 n3] [] [] []")
	if moves := h.m.Map().Moves; len(moves) > 0 {
		t.Errorf("got moves %v, want none", moves)
	}
}

// The command is rejected if another node has reported since the operator's preview.
func TestRecoverMapOfOldReportsIsRejected(t *testing.T) {
	t.Parallel()
	h := newBackupCluster(threeReplicas(t, 3))
	h.mustApply(h.changePartition("n2", 2, 3))
	later := h.restoreBackup()
	for _, i := range []int{1, 2} {
		h.apply(reportOf(later, i, true))
	}
	p, err := h.m.PlanRecovery([]partition.NodeID{"n3"})
	if err != nil {
		t.Fatal(err)
	}

	h.apply(reportOf(later, 2, true)) // the same report again
	if now := h.m.FrozenMap().ReportsRevision; now != p.ReportsRevision {
		t.Errorf("a duplicate report changed the revision from %d to %d", p.ReportsRevision, now)
	}

	h.apply(reportOf(later, 3, true))
	h.mustReject(RecoverMap{ReportsRevision: p.ReportsRevision, LostNodes: []partition.NodeID{"n3"}}, ErrStale)
	h.recoverMap()
	h.wantPartition("1048578 n2 [n2 n3] [n1] [] []")
}

// A learner stays a learner, although it has adopted the highest configuration.
func TestRecoverMapKeepsLearners(t *testing.T) {
	t.Parallel()
	h := newBackupCluster(threeReplicas(t, 3))
	h.mustApply(h.changePartition("n2", 2, 3))
	later := h.restoreBackup()
	for i := range 3 {
		h.apply(reportOf(later, i+1, true))
	}
	h.recoverMap()
	h.wantPartition("1048578 n2 [n2 n3] [n1] [] []")
}

// If the backup is from before the first placement, the nodes' reports have it.
func TestRecoverMapBeforePlacement(t *testing.T) {
	t.Parallel()
	settings := partition.Settings{Partitions: 2, ReplicationFactor: 1, MinInSync: 1, ExpectNodes: 2}
	placed := []partition.Configuration{
		{ID: 0, Epoch: 1, Lineage: 7, MinInSync: 1, Primary: "n1", Replicas: replicas(1)},
		{ID: 1, Epoch: 1, Lineage: 8, MinInSync: 1, Primary: "n2", Replicas: replicas(2)},
	}
	h := newBackupCluster(newCluster(t, settings, 2))
	h.mustApply(PlacePartitions{Configurations: placed})
	later := h.restoreBackup()

	h.apply(reportOf(later, 1, false))
	if _, err := h.m.PlanRecovery(nil); !errors.Is(err, ErrNoReplica) {
		t.Errorf("without a report of partition-1: got %v, want %v", err, ErrNoReplica)
	}

	h.apply(reportOf(later, 2, false))
	h.recoverMap()
	h.wantPartition("1048577 n1 [n1] [] [] []")
	if at := h.partition(1); at.Primary != "n2" || at.Lineage != 8 {
		t.Errorf("got %+v, want primary n2 and lineage 8", at)
	}
}

// A stolen node key can report forged replicas. They do not count once its certificates are revoked.
func TestReportsOfRevokedNodesDoNotCount(t *testing.T) {
	t.Parallel()
	h := newBackupCluster(threeReplicas(t, 3))
	later := h.restoreBackup()
	h.mustApply(ReportForeignMap{Stamp: partition.Stamp{Version: 1 << 40, History: 5}})

	forged := reportOf(later, 3, false)
	for i := range forged.Replicas {
		c := *forged.Replicas[i].Configuration
		c.Epoch += 1000
		c.Primary = "n3"
		c.Replicas = replicas(3)
		forged.Replicas[i].Epoch = c.Epoch
		forged.Replicas[i].Configuration = &c
	}
	for _, r := range []RegisterNode{reportOf(later, 1, false), reportOf(later, 2, false), forged} {
		h.apply(r)
	}

	h.mustApply(ChangeRBACPolicy{Change: access.RevokeCertificate{Revocation: access.Revocation{Subject: "node/n3"}}})
	p, err := h.m.PlanRecovery(nil)
	if err != nil || !slices.Equal(p.MissingNodes, []partition.NodeID{"n3"}) {
		t.Fatalf("got %+v, %v, want that n3 is missing", p, err)
	}

	h.recoverMap("n3")
	at := h.partition(0)
	if len(at.Replicas) != 2 {
		t.Errorf("got replicas %v, want those on n1 and n2", at.Replicas)
	}
	if at.Primary == "n3" || at.Primary == "" {
		t.Errorf("got primary %q, want n1 or n2", at.Primary)
	}
}

func BenchmarkPlanRecovery(b *testing.B) {
	c := newCluster(b, partition.Settings{Partitions: partition.MaxPartitions, ReplicationFactor: 3, MinInSync: 2, ExpectNodes: 10}, 10)
	placed, err := partition.Place(c.m.Map().Nodes, c.m.Map().Settings, func() uint32 { return 7 })
	if err != nil {
		b.Fatal(err)
	}
	c.mustApply(PlacePartitions{placed})

	c.mustApply(ReportRestore{LastEntry: RaftPosition{Term: 1, Index: c.index}, Term: 1})
	m := c.m.Map()
	for _, n := range m.Nodes {
		r := RegisterNode{Node: n, MapStamp: m.Stamp(), Settings: m.Settings, AcceptedIncarnation: n.Incarnation()}
		for _, p := range m.Partitions {
			if p.InSync(n.ID) {
				r.Replicas = append(r.Replicas, partition.StoredReplica{Partition: p.ID, Epoch: p.Epoch, Lineage: p.Lineage, Configuration: &p})
			}
		}
		c.index++
		c.m.Apply(c.index, r)
	}

	for b.Loop() {
		if plan, err := c.m.PlanRecovery(nil); err != nil || len(plan.MissingNodes) > 0 {
			b.Fatal(plan.MissingNodes, err)
		}
	}
}
