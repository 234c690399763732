package protocol

import (
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/partition"
)

// benchmarkMap returns a map of ten nodes and the most partitions, with three replicas each.
func benchmarkMap() *partition.Map {
	m := &partition.Map{Version: 1, ClusterID: "c", Application: "holdfast", Settings: settings, Rebalance: partition.DefaultRebalance}
	for i := range 10 {
		n := node
		n.ID = partition.NodeID(fmt.Sprint("node-", i))
		n.Store = partition.StoreID(1<<60 + i)
		m.Nodes = append(m.Nodes, n)
	}
	for i := range partition.MaxPartitions {
		c := partition.Configuration{ID: partition.ID(i), Epoch: 9, Lineage: uint32(i) + 1<<30}
		for r := range 3 {
			n := &m.Nodes[(i+3*r)%10]
			c.Replicas = append(c.Replicas, partition.Replica{Node: n.ID, Store: n.Store})
		}
		c.Primary = c.Replicas[0].Node
		m.Partitions = append(m.Partitions, c)
	}
	return m
}

// BenchmarkCodec measures a whole map, a change of one partition and a heartbeat. CPU time
// on a busy machine: 55 ms and 80 ms for the map, 10 to 15 µs for the others.
func BenchmarkCodec(b *testing.B) {
	m := benchmarkMap()
	next := *m
	next.Version++
	next.Partitions = append([]partition.Configuration(nil), m.Partitions...)
	next.Partitions[9].Epoch++

	for name, m := range map[string]Message{
		"map":   MapSnapshot{Map: m},
		"delta": MapDelta{Delta: partition.NewDelta(m, &next)},
		"heartbeat": Heartbeat{Report: Report{
			MapVersion: 1 << 20, MapHistory: 1 << 63, OldestFsync: time.Millisecond, OldestUnsynced: time.Millisecond,
			Learners: []liveness.Learner{{Partition: 3, Epoch: 4, DurableSequence: 5000, CommittedSequence: 6000}},
			Load:     liveness.Load{Operations: 1 << 30, StoredBytes: 1 << 35, FreeBytes: 1 << 40},
		}},
	} {
		encoded := Encode(m)
		b.Run("encode/"+name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				Encode(m)
			}
			b.ReportMetric(float64(len(encoded)), "bytes")
		})
		b.Run("decode/"+name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if _, err := Decode(encoded); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
