package partition

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"testing"
	"weak"

	"pgregory.net/rapid"
)

// randomNext returns a later map with random changes: higher epochs, and nodes that left,
// changed and joined.
func randomNext(t *rapid.T, m *Map) *Map {
	next := *m
	next.Version += rapid.Uint64Range(1, 5).Draw(t, "versions")

	next.Partitions = slices.Clone(m.Partitions)
	for i := range next.Partitions {
		if rapid.Bool().Draw(t, "changes") {
			c := &next.Partitions[i]
			c.Epoch++
			c.Learners = c.Replicas[:1:1]
			c.Replicas = c.Replicas[1:]
			c.Primary = ""
		}
	}

	next.Nodes = nil
	for _, n := range m.Nodes {
		switch rapid.IntRange(0, 3).Draw(t, "node") {
		case 0:
			continue
		case 1:
			n.IncarnationNumber++
			n.Services = map[string]string{"kv": ":1"}
		}
		next.Nodes = append(next.Nodes, n)
	}

	if rapid.Bool().Draw(t, "joins") {
		next.Nodes = append(next.Nodes, Node{ID: "z", Store: 999, IncarnationNumber: 1, Weight: 1})
	}
	return &next
}

func TestDeltaRoundTrip(t *testing.T) {
	t.Parallel()
	nodes := nodesIn("", "", "", "")
	first := placedMap(t, nodes, settings(12, 3))
	rapid.Check(t, func(t *rapid.T) {
		next := randomNext(t, first)
		text, err := json.Marshal(NewDelta(first, next))
		if err != nil {
			t.Fatal(err)
		}
		var d Delta
		if err := json.Unmarshal(text, &d); err != nil {
			t.Fatal(err)
		}

		before := fmt.Sprintf("%#v", *first) // a copy of the struct would share its slices
		got, err := first.Apply(d)
		if err != nil {
			t.Fatal(err)
		}
		if diff := Diff(got, next); len(diff.Nodes)+len(diff.Partitions) > 0 || got.Version != next.Version {
			t.Fatalf("got %+v, want %+v", got, next)
		}
		if after := fmt.Sprintf("%#v", *first); after != before {
			t.Fatalf("Apply modified the old map:\ngot  %s\nwant %s", after, before)
		}
	})
}

func TestDeltaFromEmptyMap(t *testing.T) {
	t.Parallel()
	m := placedMap(t, nodesIn("", "", ""), settings(5, 3))
	got, err := (&Map{}).Apply(NewDelta(&Map{}, m))
	if err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(got, m) {
		t.Errorf("got %+v, want %+v", got, m)
	}
}

func TestDeltaHasOnlyChanges(t *testing.T) {
	t.Parallel()
	m := placedMap(t, nodesIn("", "", ""), settings(5, 3))
	next := *m
	next.Version++
	next.Partitions = slices.Clone(m.Partitions)
	next.Partitions[2].Epoch++
	d := NewDelta(m, &next)
	if len(d.Partitions) != 1 || d.Partitions[0].ID != 2 {
		t.Errorf("got the partitions %+v, want only partition 2", d.Partitions)
	}
	if d.Cluster != nil {
		t.Errorf("got the cluster %+v, want nil", d.Cluster)
	}
	if len(d.Nodes)+len(d.RemovedNodes) > 0 {
		t.Errorf("got the nodes %+v and the removed nodes %v, want none", d.Nodes, d.RemovedNodes)
	}

	got, err := m.Apply(d)
	if err != nil {
		t.Fatal(err)
	}
	if &got.Nodes[0] != &m.Nodes[0] {
		t.Error("the maps do not share the unchanged nodes")
	}
}

func TestApplyRejectsOtherBase(t *testing.T) {
	t.Parallel()
	m := placedMap(t, nodesIn("", "", ""), settings(5, 3)) // at version 7
	for _, d := range []Delta{
		{BaseVersion: 6, Version: 8},
		{BaseVersion: 8, Version: 9},
		{BaseVersion: 7, Version: 6},
		{BaseVersion: 7, BaseHistory: 1, Version: 8},
	} {
		if _, err := m.Apply(d); !errors.Is(err, ErrGap) {
			t.Errorf("Apply(%+v) = %v, want ErrGap", d, err)
		}
	}
	if _, err := m.Apply(Delta{BaseVersion: 7, Version: 8, Partitions: []Configuration{{ID: 5}}}); err == nil {
		t.Error("applied a delta with a partition that the map does not have")
	}
}

func TestDiffNodes(t *testing.T) {
	t.Parallel()
	old := &Map{Nodes: []Node{{ID: "a"}, {ID: "b"}, {ID: "d"}}}
	next := &Map{Nodes: []Node{{ID: "b", Store: 2}, {ID: "c"}, {ID: "d"}}}
	var got []string
	for _, c := range Diff(old, next).Nodes {
		switch {
		case c.Old == nil:
			got = append(got, "+"+string(c.New.ID))
		case c.New == nil:
			got = append(got, "-"+string(c.Old.ID))
		default:
			got = append(got, "~"+string(c.New.ID))
		}
	}
	if !slices.Equal(got, []string{"-a", "~b", "+c"}) {
		t.Errorf("got %v, want -a ~b +c", got)
	}
}

// The coordinators keep deltas for followers that reconnect. A delta must not keep a map in
// memory.
func TestDeltaDoesNotRetainMap(t *testing.T) {
	t.Parallel()
	d, whole := func() (Delta, weak.Pointer[Map]) {
		old := &Map{Version: 1, ClusterID: "c"}
		next := &Map{Version: 2, ClusterID: "c", Rebalance: RebalanceSettings{Paused: true}, Partitions: make([]Configuration, 64)}
		return NewDelta(old, next), weak.Make(next)
	}()

	for range 20 {
		runtime.GC()
		if whole.Value() == nil {
			break
		}
	}
	if whole.Value() != nil {
		t.Error("the delta keeps the new map in memory")
	}
	if d.Rebalance == nil || !d.Rebalance.Paused {
		t.Errorf("got %+v, want a paused rebalance setting", d)
	}
}
