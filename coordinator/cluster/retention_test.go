package cluster

import (
	"context"
	"runtime"
	"testing"
	"weak"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

// version identifies a version of a map in memory by its partitions and nodes.
type version struct {
	partitions weak.Pointer[partition.Configuration]
	nodes      weak.Pointer[partition.Node]
}

func versionOf(m *partition.Map) version {
	return version{weak.Make(&m.Partitions[0]), weak.Make(&m.Nodes[0])}
}

// countAlive counts the versions whose partitions or nodes are still in memory. It runs the
// garbage collector until at most wanted are left, or 20 times.
func countAlive(versions []version, wanted int) (partitions, nodes int) {
	for range 20 {
		runtime.GC()
		partitions = 0
		nodes = 0
		for _, v := range versions {
			if v.partitions.Value() != nil {
				partitions++
			}
			if v.nodes.Value() != nil {
				nodes++
			}
		}
		if partitions <= wanted && nodes <= wanted {
			break
		}
	}
	return partitions, nodes
}

// An application's hook may run for a long time while the map changes. Its event, and the queued
// events, must not keep old maps in memory.
func TestHooksDoNotRetainMaps(t *testing.T) {
	t.Parallel()
	c := newClient(t.Context(), Config{NodeID: "n1", Protocol: &ProtocolConfig{Store: 1, Incarnation: partition.Incarnation{Number: 1}}})
	defer c.hooks.waitDone()
	defer c.cancel()

	called := make(chan struct{}, 100)
	c.Protocol().OnCopy(func(ctx context.Context, _ CopyEvent) error {
		called <- struct{}{}
		<-c.ctx.Done()
		return nil
	})
	c.OnNodeEvent(func(context.Context, NodeEvent) error {
		called <- struct{}{}
		<-c.ctx.Done()
		return nil
	})

	const partitions, changes = 32, 40
	m := &partition.Map{Version: 1, ClusterID: "c", Nodes: []partition.Node{
		{ID: "n1", Store: 1, IncarnationNumber: 1}, {ID: "n2", Store: 2, IncarnationNumber: 1},
	}}
	for i := range partitions {
		m.Partitions = append(m.Partitions, partition.Configuration{
			ID: partition.ID(i), Epoch: 1, Primary: "n2",
			Replicas: []partition.Replica{{Node: "n2", Store: 2}}, Learners: []partition.Replica{{Node: "n1", Store: 1}},
		})
	}

	var versions []version
	for i := range changes {
		versions = append(versions, versionOf(m))
		c.hooks.handleMap(m)
		for _, p := range m.Partitions {
			c.hooks.copyOpened(protocol.IncarnationOf(&m.Nodes[1]), protocol.CopyHint{Partition: p.ID, Epoch: p.Epoch, Sequence: m.Version})
		}
		c.lifecycle.handleMap(m, Health{})

		changed := m.Partitions[i%partitions]
		restarted := m.Nodes[1]
		changed.Epoch++
		restarted.IncarnationNumber++
		next, err := m.Apply(partition.Delta{
			BaseVersion: m.Version, Version: m.Version + 1,
			Partitions: []partition.Configuration{changed}, Nodes: []partition.Node{restarted},
		})
		if err != nil {
			t.Fatal(err)
		}
		m = next
	}

	<-called
	<-called
	// The hooks compare each map with the previous one, so they keep one.
	if p, n := countAlive(versions, 1); p > 1 || n > 1 {
		t.Errorf("of %d maps, the partitions of %d and the nodes of %d are in memory, want at most 1", len(versions), p, n)
	}
}
