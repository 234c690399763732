package cluster

import (
	"context"
	"runtime"
	"sync/atomic"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

// smallMap returns a map with two nodes and two partitions.
func smallMap() *partition.Map {
	m := &partition.Map{Version: 1, ClusterID: "c", Application: "a", Nodes: []partition.Node{
		{ID: "n1", Store: 1, IncarnationNumber: 1, IncarnationID: 1, Services: map[string]string{"kv": "here:1"}}, {ID: "n2", Store: 2, IncarnationNumber: 1},
	}}
	for i := range 2 {
		m.Partitions = append(m.Partitions, partition.Configuration{
			ID: partition.ID(i), Epoch: 1, Primary: "n1", Replicas: []partition.Replica{{Node: "n1", Store: 1}, {Node: "n2", Store: 2}},
		})
	}
	return m
}

// An application may keep a Partition for months. It must not keep the map in memory.
func TestPartitionDoesNotRetainMap(t *testing.T) {
	t.Parallel()
	c := newClient(context.Background(), Config{NodeID: "n1", Protocol: &ProtocolConfig{Store: 1, Incarnation: partition.Incarnation{Number: 1, ID: 1}}})
	var collected atomic.Int32
	p := func() *Partition {
		m := smallMap()
		runtime.AddCleanup(&m.Partitions[0], func(*atomic.Int32) { collected.Add(1) }, nil)
		runtime.AddCleanup(&m.Nodes[0], func(*atomic.Int32) { collected.Add(1) }, nil)
		c.current.Store(&view{m: m})
		p, err := c.GetPartitionByID(0)
		if err != nil {
			t.Fatal(err)
		}

		next := smallMap()
		next.Version = 2
		c.current.Store(c.partitions.viewOf(next, c.current.Load()))
		return p
	}()

	for range 100 {
		runtime.GC()
		if collected.Load() == 2 {
			break
		}
	}
	if collected.Load() != 2 {
		t.Error("the Partition keeps the map in memory")
	}
	if !c.IsPrimary(p) || c.GetPrimary(p).Services["kv"] != "here:1" {
		t.Errorf("got %+v after the map was collected, want its primary n1", p)
	}
}

// A lookup returns a changed node address even if the epoch is the same. Without a change
// it returns the same value.
func TestLookupSeesChangedNodes(t *testing.T) {
	t.Parallel()
	c := newClient(context.Background(), Config{NodeID: "n1", Protocol: &ProtocolConfig{Store: 1, Incarnation: partition.Incarnation{Number: 1, ID: 1}}})
	c.current.Store(&view{m: smallMap()})
	lookup := func() *Partition {
		p, err := c.GetPartitionByID(1)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}

	first := lookup()
	if lookup() != first {
		t.Error("two lookups in one map returned different values")
	}

	moved := smallMap()
	moved.Nodes[0].Services = map[string]string{"kv": "there:1"}
	c.current.Store(c.partitions.viewOf(moved, c.current.Load()))
	if second := lookup(); c.GetPrimary(second).Services["kv"] != "there:1" {
		t.Errorf("got %+v, want the new address", c.GetPrimary(second))
	} else if c.GetPrimary(first).Services["kv"] != "here:1" {
		t.Error("the earlier Partition has changed")
	} else if c.GetReplicas(first)[0] != c.GetReplicas(second)[0] {
		t.Error("the lookups do not share the unchanged node")
	}
}
