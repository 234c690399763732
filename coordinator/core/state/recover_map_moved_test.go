package state

import (
	"errors"
	"slices"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

// movedReport returns the report of node i from another address, after its incarnation there was found silent.
func movedReport(m *partition.Map, i int, silent partition.Incarnation) RegisterNode {
	r := reportOf(m, i, true)
	r.Node.PeerAddr = "other:7071"
	r.SilentIncarnation = silent
	return r
}

// The earlier process may still run, without a connection to the coordinators. So a node that moved while the
// map was frozen is not in sync beside other replicas.
func TestRecoverMapWithMovedNode(t *testing.T) {
	t.Parallel()
	frozen := func(t *testing.T, inSync ...int) (*backupCluster, *partition.Map) {
		h := newBackupCluster(threeReplicas(t, 3))
		h.mustApply(h.changePartition("n1", inSync...))
		later := h.restoreBackup()
		h.apply(reportOf(later, 2, false))
		h.apply(reportOf(later, 3, false))
		return h, later
	}

	t.Run("another replica is in sync", func(t *testing.T) {
		t.Parallel()
		h, later := frozen(t, 1, 2)
		h.apply(movedReport(later, 1, firstIncarnation(1)))
		h.recoverMap()
		h.wantPartition("1048578 n2 [n2] [n1 n3] [] []")
	})

	t.Run("with the only replica", func(t *testing.T) {
		t.Parallel()
		h, later := frozen(t, 1)
		r := movedReport(later, 1, firstIncarnation(1))
		h.apply(r)
		p, err := h.m.PlanRecovery(nil)
		if err != nil || !slices.Equal(p.UnapprovedNodes, []partition.NodeID{"n1"}) {
			t.Fatalf("got unapproved %v, %v, want n1", p.UnapprovedNodes, err)
		}
		h.mustReject(RecoverMap{ReportsRevision: p.ReportsRevision}, ErrOnlyReplica)

		h.mustApply(AcceptIncarnation{Node: "n1", Store: node(1).Store, Incarnation: r.Node.Incarnation(), AcceptedIncarnation: r.AcceptedIncarnation})
		h.mustReject(RecoverMap{ReportsRevision: p.ReportsRevision}, ErrStale)
		h.apply(r) // the same report again
		h.recoverMap()
		h.wantPartition("1048578 n1 [n1] [n2 n3] [n2 n3] []")
	})

	t.Run("retried registrations", func(t *testing.T) {
		t.Parallel()
		h, later := frozen(t, 1)
		r := movedReport(later, 1, firstIncarnation(1))
		r.AcceptedIncarnation = partition.Incarnation{Number: 6, ID: 66} // after the backup
		r.Node.IncarnationNumber = 7
		r.Node.IncarnationID = 77
		for range 3 {
			h.mustReject(r, ErrMapFrozen)
		}

		h.mustApply(AcceptIncarnation{Node: "n1", Store: node(1).Store, Incarnation: r.Node.Incarnation(), AcceptedIncarnation: r.AcceptedIncarnation})
		h.mustReject(r, ErrMapFrozen)
		h.recoverMap()
		h.wantPartition("1048578 n1 [n1] [n2 n3] [n2 n3] []")
	})

	t.Run("another directory is approved", func(t *testing.T) {
		t.Parallel()
		h, later := frozen(t, 1)
		wrong := movedReport(later, 1, firstIncarnation(1))
		h.apply(wrong)
		right := reportOf(later, 1, true)
		right.AcceptedIncarnation = partition.Incarnation{Number: 1, ID: 4242}
		right.Node.IncarnationID += 7
		h.mustReject(right, ErrConflictingIncarnations)

		h.mustApply(AcceptIncarnation{Node: "n1", Store: node(1).Store, Incarnation: right.Node.Incarnation(), AcceptedIncarnation: right.AcceptedIncarnation})
		if p, err := h.m.PlanRecovery(nil); err != nil || !slices.Equal(p.UnapprovedNodes, []partition.NodeID{"n1"}) {
			t.Errorf("got unapproved %v, %v, want n1: the approval was for another directory", p.UnapprovedNodes, err)
		}
	})

	t.Run("declared lost", func(t *testing.T) {
		t.Parallel()
		h, later := frozen(t, 1)
		h.apply(movedReport(later, 1, firstIncarnation(1)))
		h.recoverMap("n1")
		h.wantPartition("1048578  [] [n2 n3] [n2 n3] [n1]")
	})

	t.Run("moved since an earlier report", func(t *testing.T) {
		t.Parallel()
		h, later := frozen(t, 1)
		h.apply(reportOf(later, 1, false))
		again := movedReport(later, 1, firstIncarnation(1))
		h.apply(again)

		back := again
		back.LaterIncarnations = append(slices.Clone(back.LaterIncarnations), again.Node.Incarnation())
		// Started again at the new address.
		back.Node.IncarnationNumber = 9
		back.Node.IncarnationID = 99
		h.apply(back)
		if p, err := h.m.PlanRecovery(nil); err != nil || !slices.Equal(p.UnapprovedNodes, []partition.NodeID{"n1"}) {
			t.Errorf("got unapproved %v, %v, want n1", p.UnapprovedNodes, err)
		}
	})

	t.Run("only eligible", func(t *testing.T) {
		t.Parallel()
		h := newBackupCluster(threeReplicas(t, 3))
		h.mustApply(h.changePartition("n1", 1, 2))
		h.mustApply(h.changePartition("n1", 1)) // n2 is eligible
		later := h.restoreBackup()
		r := movedReport(later, 2, firstIncarnation(2))
		h.apply(r)
		h.apply(reportOf(later, 3, false))

		p, err := h.m.PlanRecovery([]partition.NodeID{"n1"})
		if err != nil || !slices.Equal(p.UnapprovedNodes, []partition.NodeID{"n2"}) {
			t.Fatalf("got unapproved %v, %v, want n2", p.UnapprovedNodes, err)
		}
		h.mustApply(AcceptIncarnation{Node: "n2", Store: node(2).Store, Incarnation: r.Node.Incarnation(), AcceptedIncarnation: r.AcceptedIncarnation})
		h.recoverMap("n1")
		h.mustApply(h.recoverPartition("n2"))
	})
}

// While the map is frozen, a process with another store at another address cannot report for a node. The
// process that the map names can always report.
func TestOtherProcessCannotReportForNode(t *testing.T) {
	t.Parallel()
	frozen := func(t *testing.T) (*backupCluster, *partition.Map) {
		h := newBackupCluster(threeReplicas(t, 3))
		h.mustApply(h.changePartition("n1", 1))
		later := h.restoreBackup()
		h.apply(reportOf(later, 2, false))
		h.apply(reportOf(later, 3, false))
		return h, later
	}
	other := RegisterNode{Node: node(1)}
	other.Node.Store = 500
	other.Node.IncarnationID = 5
	other.Node.PeerAddr = "b:1"

	t.Run("an empty directory", func(t *testing.T) {
		t.Parallel()
		h, later := frozen(t)
		h.mustReject(other, ErrNodeIDTaken)
		h.mustReject(reportOf(later, 1, false), ErrMapFrozen)
		h.recoverMap()
		h.wantPartition("1048578 n1 [n1] [n2 n3] [n2 n3] []")
	})

	t.Run("a directory that was accepted after the backup", func(t *testing.T) {
		t.Parallel()
		h, later := frozen(t)
		r := other
		r.AcceptedIncarnation = firstIncarnation(9)
		h.mustReject(r, ErrMapFrozen)
		h.mustReject(reportOf(later, 1, false), ErrMapFrozen)
		if b := h.m.FrozenMap(); b.Reports[0].Node.Store != 500 {
			t.Errorf("got a report of store %v, want that of 500", b.Reports[0].Node.Store)
		}
	})
}

// A node may move twice while the map is frozen. Its registration is compared with its last report, not with
// the map.
func TestNodeMovesTwiceWhileMapIsFrozen(t *testing.T) {
	t.Parallel()
	h := newBackupCluster(threeReplicas(t, 3))
	h.mustApply(h.nextIncarnation(1))
	later := h.restoreBackup()
	runs := reportOf(later, 1, false) // incarnation 2
	runs.AcceptedIncarnation = firstIncarnation(1)
	h.mustReject(runs, ErrMapFrozen)

	for i, addr := range []string{"b:1", "c:1"} {
		r := reportOf(later, 1, true)
		r.Node.PeerAddr = addr
		r.Node.IncarnationNumber = uint64(7 + i)
		r.Node.IncarnationID = partition.IncarnationID(70 + i)
		h.mustReject(r, ErrPreviousMayRun) // the earlier incarnation was not found silent yet

		b := h.m.FrozenMap()
		against, _ := b.WithReported(h.m.Map(), &r.Node).Node("n1")
		r.SilentIncarnation = against.Incarnation()
		h.mustReject(r, ErrMapFrozen)
		if b = h.m.FrozenMap(); b.Reports[0].Node.PeerAddr != addr {
			t.Fatalf("got a report from %s, want one from %s", b.Reports[0].Node.PeerAddr, addr)
		}
	}

	named, _ := h.m.Map().Node("n1")
	if b := h.m.FrozenMap(); b.WithReported(h.m.Map(), named) != h.m.Map() {
		t.Error("the process that the map names is compared with another one")
	}
}

// An operator can also choose one of two histories of a data directory while the map is frozen.
func TestOperatorChoosesHistoryWhileMapIsFrozen(t *testing.T) {
	t.Parallel()
	conflicting := func(t *testing.T, inSync ...int) (h *backupCluster, chosen RegisterNode) {
		h = newBackupCluster(threeReplicas(t, 3))
		h.mustApply(h.changePartition("n1", inSync...))
		later := h.restoreBackup()
		h.apply(reportOf(later, 2, false))
		h.apply(reportOf(later, 3, false))

		r := reportOf(later, 1, true)
		r.AcceptedIncarnation = partition.Incarnation{Number: 1, ID: 4242} // the number in the map, with another ID
		result := h.apply(r)
		if !errors.Is(result.Err, ErrConflictingIncarnations) {
			t.Fatal(result.Err)
		}
		if p, err := h.m.PlanRecovery(nil); err != nil || !slices.Equal(p.MissingNodes, []partition.NodeID{"n1"}) {
			t.Fatalf("got missing %v, %v, want n1", p.MissingNodes, err)
		}

		h.mustApply(AcceptIncarnation{Node: "n1", Store: node(1).Store, Incarnation: r.Node.Incarnation(), AcceptedIncarnation: r.AcceptedIncarnation})
		h.mustReject(r, ErrConflictingIncarnations) // it needs a higher number
		r.LaterIncarnations = []partition.Incarnation{r.Node.Incarnation()}
		r.Node.IncarnationNumber = result.HighestIncarnation + 1
		r.Node.IncarnationID = 99
		h.mustReject(r, ErrMapFrozen)
		return h, r
	}

	t.Run("the only replica", func(t *testing.T) {
		t.Parallel()
		h, chosen := conflicting(t, 1)
		h.mustReject(chosen, ErrMapFrozen)
		h.recoverMap()
		h.wantPartition("1048578 n1 [n1] [n2 n3] [n2 n3] []")
		h.mustApply(chosen)
	})

	t.Run("beside another in-sync replica", func(t *testing.T) {
		t.Parallel()
		h, _ := conflicting(t, 1, 2)
		h.recoverMap()
		h.wantPartition("1048578 n2 [n2] [n1 n3] [] []")
	})
}
