package partition

import (
	"fmt"
	"slices"
	"testing"
)

// spaceMap returns a balanced map of the nodes n1, n2 and so on, without zones.
func spaceMap(t *testing.T, nodes, partitions, factor int) *Map {
	t.Helper()
	m := &Map{
		Version: 1, ClusterID: "c", Application: "a",
		Settings: Settings{Partitions: partitions, ReplicationFactor: factor, MinInSync: 1, ExpectNodes: factor},
	}
	for i := range nodes {
		m.Nodes = append(m.Nodes, Node{ID: NodeID(fmt.Sprint("n", i+1)), Store: StoreID(i + 1), IncarnationNumber: 1, Weight: 1})
	}
	var err error
	if m.Partitions, err = Place(m.Nodes, m.Settings, func() uint32 { return 1 }); err != nil {
		t.Fatal(err)
	}
	return m
}

// n1 has the partitions 0, 2, 4 and 6, of 100, 300, 500 and 700 bytes.
func TestShortNodeShedsLargestReplicasThatFit(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		shortage, available int64
		want                []ID
		unplaced            int
	}{{0, 9999, nil, 0}, {1, 9999, []ID{6}, 0}, {701, 9999, []ID{6, 4}, 0}, {701, 600, []ID{4, 0}, 0}, {1, 99, nil, 1}} {
		e := Explain(spaceMap(t, 2, 8, 1), PlanOptions{
			Size:  func(id ID) int64 { return 100 * int64(id+1) },
			Space: map[NodeID]Space{"n1": {Available: -1, Shortage: test.shortage}, "n2": {Available: test.available}},
		})

		var got []ID
		for _, v := range e.Moves {
			got = append(got, v.Partition)
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%+v: got moves of %v, want %v", test, got, test.want)
		}
		if len(e.Unplaced) != test.unplaced {
			t.Errorf("%+v: got the unplaced partitions %v, want %d", test, e.Unplaced, test.unplaced)
		}
		if want := test.shortage > 0; (len(e.Obstacles) > 0) != want {
			t.Errorf("%+v: got the obstacles %q, want some: %t", test, e.Obstacles, want)
		}
	}
}

func TestDrainWithoutSpaceIsExplained(t *testing.T) {
	t.Parallel()
	m := spaceMap(t, 2, 8, 1)
	m.Nodes[0].Membership = Draining
	e := Explain(m, PlanOptions{Size: func(ID) int64 { return 100 }, Space: map[NodeID]Space{"n2": {Available: 99}}})
	if len(e.Moves) > 0 {
		t.Errorf("got the moves %v, want none", e.Moves)
	}
	if len(e.Unplaced) != 4 {
		t.Errorf("got the unplaced partitions %v, want 4", e.Unplaced)
	}
	if want := "n2 has disk space for only 4 of its share of 8 replicas"; !slices.Contains(e.Obstacles, want) {
		t.Errorf("got the obstacles %q, want %q among them", e.Obstacles, want)
	}
}

func TestLearnersOnFullDisksMakeNoReplicaSpare(t *testing.T) {
	t.Parallel()
	m := spaceMap(t, 4, 1, 4)
	m.Settings.ReplicationFactor = 3
	c := &m.Partitions[0]
	c.Learners = c.Replicas[2:]
	c.Replicas = c.Replicas[:2]
	if moves := Plan(m, PlanOptions{IsFull: c.IsLearner}); len(moves) > 0 {
		t.Errorf("got %v, want no moves", moves)
	}
}

func TestRepairBesideSmallDiskSearchesFewChains(t *testing.T) {
	t.Parallel()
	m := spaceMap(t, 6, 16384, 3)
	m.Nodes[0].Membership = Replaced
	p := newPlan(m, PlanOptions{Size: func(ID) int64 { return 100 }, Space: map[NodeID]Space{"n2": {}}})
	p.addMissing()
	if got := len(p.moves()); got != 8192 || p.failedSearches != 4 {
		t.Errorf("got %d moves after %d failed searches, want 8192 after 4", got, p.failedSearches)
	}
}
