package state

import (
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

// The nodes that could prove that the map is old may be silent. A mark in a restored directory freezes the map
// without them.
func TestMarkedRestoreFreezesMap(t *testing.T) {
	t.Parallel()
	h := newBackupCluster(threeReplicas(t, 4))
	from := h.index
	h.mustApply(h.changePartition("n1", 1, 2)) // n3 does not learn of it
	later := h.restoreBackup()
	h.index = from

	h.mustApply(ReportRestore{LastEntry: RaftPosition{1, from}, Term: 2})
	failover := FailNode{Node: "n1", IncarnationNumber: 1, Changes: []partition.Change{{Partition: 0, Epoch: 1, Primary: "n3", Replicas: replicas(3)}}}
	h.mustReject(failover, ErrMapFrozen)

	for _, i := range []int{2, 3, 4} {
		h.apply(reportOf(later, i, false))
	}
	p, err := h.m.PlanRecovery(nil)
	if err != nil {
		t.Fatal(err)
	}
	if len(p.MissingNodes) != 1 || p.MissingNodes[0] != "n1" {
		t.Fatalf("got missing %v, want n1, which is silent", p.MissingNodes)
	}
	h.mustReject(RecoverMap{ReportsRevision: p.ReportsRevision}, ErrReportsMissing)

	h.apply(reportOf(later, 1, false))
	h.recoverMap()
	c := h.partition(0)
	if c.Primary != "n1" {
		t.Errorf("got primary %q, want n1", c.Primary)
	}
	if c.InSync("n3") {
		t.Errorf("got in-sync replicas %v, want none on n3", c.Replicas)
	}
	if c.Epoch <= 2 {
		t.Errorf("got epoch %d, want one above 2", c.Epoch)
	}
}

// Every restored coordinator reports its mark, some only after the map was recovered.
func TestRestoreFreezesMapOnce(t *testing.T) {
	t.Parallel()
	h := newBackupCluster(threeReplicas(t, 3))
	from := h.index

	h.mustApply(ReportRestore{LastEntry: RaftPosition{3, from}, Term: 5})
	since := h.m.FrozenMap().Since
	h.mustApply(ReportRestore{LastEntry: RaftPosition{3, from - 1}, Term: 5})
	if b := h.m.FrozenMap(); since == 0 || b.Since != since {
		t.Fatalf("got a map frozen since command %d, then since %d, want the same", since, b.Since)
	}

	for i := range 3 {
		h.apply(reportOf(h.m.Map(), i+1, false))
	}
	m, err := Restore(h.m.Snapshot())
	if err != nil {
		t.Fatal(err)
	}
	h.m = m

	h.mustApply(ReportRestore{LastEntry: RaftPosition{3, from}, Term: 5})
	h.recoverMap()

	// One directory has further entries, which were never committed.
	h.mustApply(ReportRestore{LastEntry: RaftPosition{4, from + 100}, Term: 6})
	if b := h.m.FrozenMap(); b.Since != 0 {
		t.Fatalf("a mark of the same restore froze the map again: %+v", b)
	}

	// The next backup was made after the first restore.
	h.mustApply(ReportRestore{LastEntry: RaftPosition{5, h.index}, Term: 6})
	if h.m.FrozenMap().Since == 0 {
		t.Fatal("the next restore did not freeze the map")
	}
}

// The backup was made while the map was frozen. Its reports are old, but its highest known version still counts.
func TestReportsFromBeforeRestoreAreDropped(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	c.mustApply(ReportRestore{LastEntry: RaftPosition{1, c.index}, Term: 2})
	c.mustApply(ReportForeignMap{Stamp: partition.Stamp{Version: 1 << 30, History: 5}})
	for i := range 3 {
		c.apply(reportOf(c.m.Map(), i+1, false))
	}

	h := newBackupCluster(c)
	h.recoverMap()
	later := h.restoreBackup()

	h.mustApply(ReportRestore{LastEntry: RaftPosition{2, h.index}, Term: 3})
	p, err := h.m.PlanRecovery(nil)
	if err != nil {
		t.Fatal(err)
	}
	if len(p.MissingNodes) != 3 {
		t.Fatalf("got missing %v, want all three nodes", p.MissingNodes)
	}
	if p.Version <= 1<<30 {
		t.Fatalf("got version %d, want one above %d", p.Version, 1<<30)
	}

	for i := range 3 {
		h.apply(reportOf(later, i+1, false))
	}
	h.recoverMap()
	got := h.partition(0).Epoch
	was := later.Partitions[0].Epoch
	if got <= was {
		t.Errorf("got epoch %d, want one above %d", got, was)
	}
}
