package state

import (
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

// largeCluster returns a cluster of ten nodes, and the command for the failure of one of them, which
// changes a third of the partitions.
func largeCluster(t testing.TB, partitions int) (*cluster, FailNode) {
	c := newCluster(t, partition.Settings{Partitions: partitions, ReplicationFactor: 3, MinInSync: 2, ExpectNodes: 10}, 10)
	list, err := partition.Place(c.m.Map().Nodes, c.m.Map().Settings, func() uint32 { return 7 })
	if err != nil {
		t.Fatal(err)
	}
	c.mustApply(PlacePartitions{list})

	fail := FailNode{Node: "n1", IncarnationNumber: 1}
	for i := range list {
		p := &list[i]
		if !p.InSync("n1") {
			continue
		}
		set := exclude(p.Replicas, replicas(1))
		primary := p.Primary
		if primary == "n1" {
			primary = set[0].Node
		}
		fail.Changes = append(fail.Changes, partition.Change{
			Partition: p.ID, Epoch: 1, Primary: primary, Replicas: set, Reason: "n1 is suspected: no heartbeat for over 1 s",
		})
	}
	return c, fail
}

// BenchmarkFailNode decodes and applies the failure of one node of the largest cluster. Raft applies
// nothing else meanwhile. CPU time on a busy machine: 60 ms.
func BenchmarkFailNode(b *testing.B) {
	c, fail := largeCluster(b, partition.MaxPartitions)
	bytes, err := Encode(fail)
	if err != nil {
		b.Fatal(err)
	}
	snapshot := c.m.Snapshot()
	b.ReportMetric(float64(len(bytes)), "B/command")

	for b.Loop() {
		b.StopTimer()
		m, err := Restore(snapshot)
		if err != nil {
			b.Fatal(err)
		}
		b.StartTimer()
		cmd, err := Decode(bytes)
		if err != nil {
			b.Fatal(err)
		}
		m.Apply(99, cmd)
	}
}

func TestSnapshotOfLargeCluster(t *testing.T) {
	t.Parallel()
	c, fail := largeCluster(t, 4096)
	c.mustApply(fail)
	c.mustApply(RegisterNode{
		Node: partition.Node{
			ID:                    "n1",
			Store:                 100,
			HighestClusterVersion: partition.FirstClusterVersion,
			IncarnationNumber:     2,
			PeerAddr:              "host1:7071",
			Weight:                1,
		},
		AcceptedIncarnation: partition.Incarnation{Number: 1, ID: 1000},
	})

	m, err := Restore(c.m.Snapshot())
	if err != nil {
		t.Fatal(err)
	}
	if diff := partition.Diff(m.Map(), c.m.Map()); len(diff.Partitions)+len(diff.Nodes) > 0 {
		t.Errorf("restored map: %d partitions and %d nodes differ from the original", len(diff.Partitions), len(diff.Nodes))
	}
}

// BenchmarkSnapshot takes and restores a snapshot of the largest cluster. CPU time on a busy machine:
// 60 ms to take it, 110 ms to restore it.
func BenchmarkSnapshot(b *testing.B) {
	c, _ := largeCluster(b, partition.MaxPartitions)
	for b.Loop() {
		if _, err := Restore(c.m.Snapshot()); err != nil {
			b.Fatal(err)
		}
	}
}
