package state

import (
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

// All nodes lose power right after two commands. Their replicas still have the first lineage, and count.
func TestReplicasOutliveNewLineage(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	old := c.m.Map()
	c.mustApply(NewLineage{Mask: 8})
	c.mustApply(NewLineage{Mask: 16})
	was := old.Partitions[0]
	for _, n := range old.Nodes {
		r := RegisterNode{Node: n, AcceptedIncarnation: n.Incarnation(), Replicas: []partition.StoredReplica{{Epoch: was.Epoch, Lineage: was.Lineage}}}
		r.Node.IncarnationNumber++
		c.mustApply(r)
	}
	if got := c.m.Map().Partitions[0]; got.Lineage == was.Lineage || len(got.Replicas) != 3 {
		t.Errorf("got %+v, want another lineage, and three replicas in sync", got)
	}
}

func TestNewLineageIsRefused(t *testing.T) {
	t.Parallel()
	newCluster(t, partition.Settings{Partitions: 1, ReplicationFactor: 3, MinInSync: 2, ExpectNodes: 3}, 3).mustRefuse(NewLineage{Mask: 8}, ErrNotPlaced)
	c := threeReplicas(t, 3)
	c.mustRefuse(NewLineage{}, ErrInvalid)                                      // the same lineage
	c.mustRefuse(NewLineage{Mask: c.m.Map().Partitions[0].Lineage}, ErrInvalid) // lineage 0
}
