package state

import (
	"fmt"
	"runtime"
	"testing"
	"weak"

	"github.com/holdfast-io/holdfast/partition"
)

// Callers may keep results and errors for long. Neither may keep an old map in memory.
func TestResultsKeepNoOldMapInMemory(t *testing.T) {
	t.Parallel()
	c := newCluster(t, partition.Settings{Partitions: 64, ReplicationFactor: 3, MinInSync: 2, ExpectNodes: 3}, 3)
	var placed []partition.Configuration
	for i := range 64 {
		placed = append(placed, partition.Configuration{ID: partition.ID(i), Epoch: 1, Lineage: 7, MinInSync: 2, Primary: "n1", Replicas: replicas(1, 2, 3)})
	}
	c.mustApply(PlacePartitions{Configurations: placed})

	var versions []weak.Pointer[partition.Configuration]
	var results []Result
	for i := range partition.ID(64) {
		m := c.m.Map()
		versions = append(versions, weak.Make(&m.Partitions[0]))
		raise := partition.Change{Partition: i, Epoch: 1, Primary: "n1", Replicas: replicas(1, 2, 3)}
		stale := raise
		stale.Epoch = 9
		results = append(results, c.apply(ChangePartitions{Changes: []partition.Change{raise, stale}}))
	}

	alive := 0
	for range 20 {
		runtime.GC()
		alive = 0
		for _, v := range versions {
			if v.Value() != nil {
				alive++
			}
		}
		if alive == 0 {
			break
		}
	}
	if alive != 0 {
		t.Errorf("got %d of %d old maps in memory, want none", alive, len(versions))
	}

	if v := results[3].Partitions; v[0].Current.Epoch != 2 || v[1].Err == nil {
		t.Errorf("got %+v, want epoch 2 and an error", v)
	}
	runtime.KeepAlive(c)
}

// newOvertakenCluster returns a cluster that was restored from a backup, and the nodes' map from the lost
// history. Both maps have the same version. In the nodes' map n3 is not in sync, in the cluster's it is.
func newOvertakenCluster(t *testing.T) (*backupCluster, *partition.Map) {
	t.Helper()
	h := newBackupCluster(threeReplicas(t, 4))
	from := h.index
	h.mustApply(h.changePartition("n1", 1, 2))
	later := h.restoreBackup()
	h.index = from
	for h.m.Map().Version < later.Version {
		h.mustApply(h.nextIncarnation(4)) // it has no replica, and proves nothing
	}
	if h.m.FrozenMap().Since != 0 || h.m.Map().Version != later.Version {
		t.Fatalf("got version %d and %+v, want version %d, not frozen", h.m.Map().Version, h.m.FrozenMap(), later.Version)
	}
	return h, later
}

// Restored coordinators use the same versions again, so only the history tells the maps apart.
func TestForeignHistoryFreezesMap(t *testing.T) {
	t.Parallel()
	for name, proof := range map[string]func(later *partition.Map) Command{
		"a node reports the map": func(later *partition.Map) Command { return ReportForeignMap{Stamp: later.Stamp()} },
		"a new node has the map": func(later *partition.Map) Command { return RegisterNode{Node: node(5), MapStamp: later.Stamp()} },
		"a node registers again": func(later *partition.Map) Command { return reportOf(later, 3, false) },
	} {
		for _, above := range []int{0, 3} {
			t.Run(fmt.Sprintf("%s after %d changes", name, above), func(t *testing.T) {
				t.Parallel()
				h, later := newOvertakenCluster(t)
				for range above {
					h.mustApply(h.nextIncarnation(4))
				}

				if d := h.m.CompareStamp(h.m.Map().Stamp()); d != KnownStamp {
					t.Errorf("current map: got relation %d, want %d", d, KnownStamp)
				}
				if d := h.m.CompareStamp(later.Stamp()); d != ForeignStamp {
					t.Errorf("map of the lost history: got relation %d, want %d", d, ForeignStamp)
				}

				h.apply(proof(later))
				if b := h.m.FrozenMap(); b.Since == 0 || b.HighestVersion < later.Version {
					t.Fatalf("got %+v, want a frozen map and version %d", b, later.Version)
				}
				h.mustReject(FailNode{Node: "n1", IncarnationNumber: 1, Changes: []partition.Change{
					{Partition: 0, Epoch: h.partition(0).Epoch, Primary: "n3", Replicas: replicas(3)},
				}}, ErrMapFrozen)
			})
		}
	}
}

// The coordinators know their earlier maps, also after a restart.
func TestOwnMapsAreKnown(t *testing.T) {
	t.Parallel()
	h, later := newOvertakenCluster(t)
	var own []partition.Stamp
	for range 5 {
		own = append(own, h.m.Map().Stamp())
		h.mustApply(h.nextIncarnation(4))
		m, err := Restore(h.m.Snapshot())
		if err != nil {
			t.Fatal(err)
		}
		h.m = m
	}

	for _, s := range append(own, partition.Stamp{}, h.m.Map().Stamp()) {
		if d := h.m.CompareStamp(s); d != KnownStamp {
			t.Errorf("own map %+v: got relation %d, want %d", s, d, KnownStamp)
		}
	}
	next := h.m.Map().Stamp()
	next.Version++
	if d := h.m.CompareStamp(next); d != NewerStamp {
		t.Errorf("later map: got relation %d, want %d", d, NewerStamp)
	}
	if d := h.m.CompareStamp(later.Stamp()); d != ForeignStamp {
		t.Errorf("map of the lost history: got relation %d, want %d", d, ForeignStamp)
	}

	h.apply(reportOf(later, 1, false))
	h.apply(reportOf(later, 2, false))
	h.apply(reportOf(later, 3, false))
	h.apply(reportOf(h.m.Map(), 4, false))
	h.recoverMap()

	// The nodes have the map of the lost history until they receive the next one.
	h.mustApply(ReportForeignMap{Stamp: later.Stamp()})
	if b := h.m.FrozenMap(); b.Since != 0 || h.m.CompareStamp(later.Stamp()) != KnownStamp {
		t.Errorf("the recovered map is frozen again: %+v", b)
	}
}

// Two machines with the same map have different histories if one command differed.
func TestHistoryDependsOnEveryCommand(t *testing.T) {
	t.Parallel()
	a, b := threeReplicas(t, 4), threeReplicas(t, 4)
	if a.m.Map().Stamp() != b.m.Map().Stamp() {
		t.Fatal("the same commands gave two histories")
	}
	a.mustApply(ConfirmReplicas{Nodes: replicas(1)})
	b.mustApply(ConfirmReplicas{Nodes: replicas(2)})
	a.mustApply(a.nextIncarnation(4))
	b.mustApply(b.nextIncarnation(4))
	if x, y := a.m.Map().Stamp(), b.m.Map().Stamp(); x.Version != y.Version || x.History == y.History {
		t.Errorf("got stamps %+v and %+v, want the same version and different histories", x, y)
	}
}

func TestRecentStampsAreLimited(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 4)
	first := c.m.Map().Stamp()
	for range 3 * maxRecentStamps {
		c.mustApply(c.nextIncarnation(4))
		if n := len(c.m.bookkeeping.History.RecentStamps); n > maxRecentStamps {
			t.Fatalf("got %d stamps, want at most %d", n, maxRecentStamps)
		}
	}

	if d := c.m.CompareStamp(first); d != KnownStamp {
		t.Errorf("map older than all that are remembered: got relation %d, want %d", d, KnownStamp)
	}

	foreign := c.m.Map().Stamp()
	foreign.Version -= maxRecentStamps / 4
	foreign.History++
	if d := c.m.CompareStamp(foreign); d != ForeignStamp {
		t.Errorf("other history of a version that is remembered: got relation %d, want %d", d, ForeignStamp)
	}
}

// A process that starts has no map. The configurations that it has adopted prove another history, even
// after the coordinators have used their epochs again.
func TestForeignConfigurationFreezesMap(t *testing.T) {
	t.Parallel()
	for restarts := range maxEpochHashes - 2 {
		h := newBackupCluster(threeReplicas(t, 4))
		h.mustApply(h.changePartition("n1", 1, 2)) // n1 and n2 acknowledge in epoch 2
		later := h.restoreBackup()
		for range restarts {
			h.mustApply(h.nextIncarnation(3)) // each raises the epoch
		}
		m, err := Restore(h.m.Snapshot())
		if err != nil {
			t.Fatal(err)
		}
		h.m = m

		h.apply(reportOf(later, 1, true))
		if h.m.FrozenMap().Since == 0 {
			t.Errorf("the map is not frozen, in epoch %d", h.partition(0).Epoch)
		}
	}

	// A configuration of this history never freezes the map.
	c := threeReplicas(t, 4)
	old := c.m.Map()
	for range 2 * maxEpochHashes {
		c.mustApply(c.nextIncarnation(3))
		c.apply(ReportForeignMap{Stamp: old.Stamp()})
		r := reportOf(old, 1, true)
		r.Node.IncarnationNumber = 1 + c.m.Map().Nodes[0].IncarnationNumber
		r.AcceptedIncarnation = c.m.Map().Nodes[0].Incarnation()
		c.apply(r)
		if b := c.m.FrozenMap(); b.Since != 0 {
			t.Fatalf("got %+v, want a map that is not frozen", b)
		}
	}
}
