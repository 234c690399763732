package cluster

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

// largestMap returns a map of 1,000 nodes and the maximum number of partitions.
func largestMap(tb testing.TB) *partition.Map {
	tb.Helper()
	m := &partition.Map{Version: 1, ClusterID: "0123456789abcdef0123456789abcdef", Application: "holdfast",
		Settings: partition.Settings{Partitions: partition.MaxPartitions, ReplicationFactor: 3, MinInSync: 2, ExpectNodes: 3}}
	for i := range 1000 {
		m.Nodes = append(m.Nodes, partition.Node{
			ID: partition.NodeID(fmt.Sprintf("node-%04d", i)), Store: partition.StoreID(1<<60 + i),
			IncarnationNumber: 7, Weight: 1, Zone: fmt.Sprint("zone-", i%3),
			HTTPAddr: fmt.Sprintf("10.0.%d.%d:7070", i/256, i%256), PeerAddr: fmt.Sprintf("10.0.%d.%d:7071", i/256, i%256),
		})
	}

	for i := range partition.MaxPartitions {
		c := partition.Configuration{ID: partition.ID(i), Epoch: 9, Lineage: uint32(i) + 1<<30}
		for r := range 3 {
			n := &m.Nodes[(i+r*331)%1000]
			c.Replicas = append(c.Replicas, partition.Replica{Node: n.ID, Store: n.Store})
		}
		c.Primary = c.Replicas[0].Node
		m.Partitions = append(m.Partitions, c)
	}
	return m
}

// largeClient returns a client of one node of the largest map.
func largeClient(tb testing.TB) *Client {
	m := largestMap(tb)
	self := &m.Nodes[0]
	c := newClient(context.Background(), Config{NodeID: self.ID, Protocol: &ProtocolConfig{Store: self.Store, Incarnation: self.Incarnation()}})
	c.current.Store(&view{m: m})
	return c
}

// lookups are the calls that a server makes for each request.
var lookups = []struct {
	name string
	call func(c *Client, p *Partition) bool // call returns false if it found nothing
}{
	{"GetPartition", func(c *Client, _ *Partition) bool {
		p, err := c.GetPartition("user:00000000000000000000000000000000042")
		return p != nil && err == nil
	}},
	{"GetPartitionByID", func(c *Client, p *Partition) bool {
		p, err := c.GetPartitionByID(p.Number)
		return p != nil && err == nil
	}},
	{"IsPrimary", func(c *Client, p *Partition) bool { return c.IsPrimary(p) }},
	{"IsReplica", func(c *Client, p *Partition) bool { return !c.IsReplica(p) }},
	{"GetPrimary", func(c *Client, p *Partition) bool { return c.GetPrimary(p) != nil }},
	{"GetReplicas", func(c *Client, p *Partition) bool { return len(c.GetReplicas(p)) == 2 }},
}

// BenchmarkLookups measures lookups in the largest map, on one and on all cores. Each takes 2 to
// 30 ns.
func BenchmarkLookups(b *testing.B) {
	c := largeClient(b)
	p, err := c.GetPartitionByID(0)
	if err != nil {
		b.Fatal(err)
	}

	for _, lookup := range lookups {
		b.Run(lookup.name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if !lookup.call(c, p) {
					b.Fatal("found nothing")
				}
			}
		})
		b.Run(lookup.name+"/parallel", func(b *testing.B) {
			b.RunParallel(func(pb *testing.PB) {
				for pb.Next() {
					if !lookup.call(c, p) {
						b.Error("found nothing")
						return
					}
				}
			})
		})
	}
}

// BenchmarkLookupsDuringChanges looks up all partitions in turn, while another goroutine changes a
// hundred of them every millisecond.
func BenchmarkLookupsDuringChanges(b *testing.B) {
	c := largeClient(b)
	lookUpAll(b, c)

	stop := make(chan struct{})
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		for ticks := time.NewTicker(time.Millisecond); ; {
			select {
			case <-stop:
				ticks.Stop()
				return
			case <-ticks.C:
				c.current.Store(c.partitions.viewOf(withChanges(c.Map(), 100), c.current.Load()))
			}
		}
	}()

	id := partition.ID(0)
	for b.Loop() {
		id = (id + 1) % partition.MaxPartitions
		if p, err := c.GetPartitionByID(id); err != nil || c.GetPrimary(p) == nil {
			b.Fatal(p, err)
		}
	}

	close(stop)
	<-stopped
}

// BenchmarkMapChange measures what one change of a map costs a client that looks up all partitions.
func BenchmarkMapChange(b *testing.B) {
	c := largeClient(b)
	lookUpAll(b, c)
	next := withChanges(c.Map(), 1)
	b.ReportAllocs()
	for b.Loop() {
		c.partitions.viewOf(next, c.current.Load())
	}
}

func lookUpAll(tb testing.TB, c *Client) {
	tb.Helper()
	for id := range partition.ID(partition.MaxPartitions) {
		if _, err := c.GetPartitionByID(id); err != nil {
			tb.Fatal(err)
		}
	}
}

// withChanges returns the next version of a map, in which the first n partitions have new epochs.
func withChanges(m *partition.Map, n int) *partition.Map {
	next := *m
	next.Version++
	next.Partitions = slices.Clone(m.Partitions)
	for i := range n {
		next.Partitions[i].Epoch++
	}
	return &next
}

// Lookups allocate nothing, even right after the map has changed. Not parallel, because
// AllocsPerRun counts the allocations of all goroutines.
func TestLookupsDoNotAllocate(t *testing.T) {
	c := largeClient(t)
	lookUpAll(t, c)
	p, err := c.GetPartitionByID(0)
	if err != nil {
		t.Fatal(err)
	}

	for _, lookup := range lookups {
		if n := testing.AllocsPerRun(100, func() { lookup.call(c, p) }); n != 0 {
			t.Errorf("%s: got %v allocations, want none", lookup.name, n)
		}
	}

	const changed = 100
	newNode := withChanges(c.Map(), changed)
	newNode.Nodes = slices.Clone(newNode.Nodes)
	newNode.Nodes[0].Services = map[string]string{"kv": "there:1"}
	for name, m := range map[string]*partition.Map{"partitions": withChanges(c.Map(), changed), "partitions and a node": newNode} {
		c.current.Store(c.partitions.viewOf(m, c.current.Load()))
		id := partition.ID(0)
		n := testing.AllocsPerRun(changed-1, func() {
			found, err := c.GetPartitionByID(id)
			if err != nil {
				t.Fatalf("%v: %v", id, err)
			}
			if want := m.Partitions[id].Epoch; found.Epoch != want {
				t.Errorf("%v: got epoch %d, want %d as in the newest map", id, found.Epoch, want)
			}
			if got, want := c.GetPrimary(found), &m.Nodes[id]; !got.Equal(want) {
				t.Errorf("%v: got primary %+v, want %+v as in the newest map", id, got, want)
			}
			id++
		})
		if n != 0 {
			t.Errorf("after a change of %s: got %v allocations, want none", name, n)
		}
	}
}

// BenchmarkRoute routes a client's request: 15 ns, no allocation. The text that a forwarded request
// carries takes 440 ns.
func BenchmarkRoute(b *testing.B) {
	c := newClient(context.Background(), Config{})
	c.current.Store(&view{m: largestMap(b)})
	b.ReportAllocs()
	b.Run("route", func(b *testing.B) {
		for b.Loop() {
			if _, err := c.Protocol().Route(b.Context(), "user:42", ""); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("text", func(b *testing.B) {
		route, _ := c.Protocol().Route(b.Context(), "user:42", "")
		for b.Loop() {
			_ = route.String()
		}
	})
}

// BenchmarkNodes lists 1,000 nodes: 3 ns, no allocation.
func BenchmarkNodes(b *testing.B) {
	c := newClient(context.Background(), Config{})
	c.current.Store(&view{m: largestMap(b)})
	b.ReportAllocs()
	for b.Loop() {
		if len(c.Nodes()) != 1000 {
			b.Fatal("nodes are missing")
		}
	}
}

// BenchmarkMapOnTheWire measures the size of the largest map on the wire. A whole map has 7
// MB. A delta with one changed partition has 90 bytes, with a hundred 8 KB. It is encoded
// once for all followers.
func BenchmarkMapOnTheWire(b *testing.B) {
	m := largestMap(b)
	for _, changed := range []int{1, 100, 10_000} {
		next := *m
		next.Version++
		next.Partitions = append([]partition.Configuration(nil), m.Partitions...)
		for i := range changed {
			next.Partitions[i*6].Epoch++
		}

		b.Run(fmt.Sprintf("changed=%d", changed), func(b *testing.B) {
			var raw []byte
			for b.Loop() {
				raw = protocol.Encode(protocol.MapDelta{Delta: partition.NewDelta(m, &next)})
			}
			b.ReportMetric(float64(len(raw)), "B/follower")
			b.ReportMetric(float64(100*len(raw)), "B/100-followers")
		})
	}

	b.Run("whole", func(b *testing.B) {
		var raw []byte
		for b.Loop() {
			raw = protocol.Encode(protocol.MapSnapshot{Map: m})
		}
		b.ReportMetric(float64(len(raw)), "B/follower")
	})
}
