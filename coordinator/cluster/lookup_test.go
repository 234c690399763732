package cluster_test

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
)

// primaryOf returns the client of a partition's primary.
func primaryOf(t *testing.T, nodes []*cluster.Client, id partition.ID) *cluster.Client {
	t.Helper()
	for _, c := range nodes {
		if p, err := c.GetPartitionByID(id); err == nil && c.IsPrimary(p) {
			return c
		}
	}
	t.Fatalf("no node is primary of %v", id)
	return nil
}

// A primary sends a write to GetReplicas with the epoch of its lookup. If the map changes
// in between, GetReplicas must still return the replicas of that epoch, including the next
// primary.
func TestPartitionIsSnapshotOfOneMap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		p, err := nodes[0].GetPartition("k")
		if err != nil {
			t.Fatal(err)
		}
		old := primaryOf(t, nodes, p.Number)
		if p, err = old.GetPartition("k"); err != nil {
			t.Fatal(err)
		}

		before := old.GetReplicas(p)
		successor := before[0].ID
		change := withPrimary(p, successor)
		coordinatortest.Eventually(t, "the next primary", func() bool {
			cluster.Propose(old, change)
			now, err := old.GetPartitionByID(p.Number)
			return err == nil && now.Epoch > p.Epoch
		})

		after := old.GetReplicas(p)
		if len(after) != 2 {
			t.Fatalf("old lookup: got replicas %v, want 2", names(after))
		}
		if !slices.Equal(names(after), names(before)) {
			t.Errorf("old lookup: got replicas %v, want %v", names(after), names(before))
		}
		if !old.IsPrimary(p) {
			t.Error("old lookup: IsPrimary = false, want true")
		}
		if old.IsReplica(p) {
			t.Error("old lookup: IsReplica = true, want false")
		}
		if got := old.GetPrimary(p).ID; got != old.NodeID() {
			t.Errorf("old lookup: GetPrimary = %s, want %s", got, old.NodeID())
		}

		now, err := old.GetPartitionByID(p.Number)
		if err != nil {
			t.Fatal(err)
		}
		if old.IsPrimary(now) {
			t.Error("new lookup: IsPrimary = true, want false")
		}
		if !old.IsReplica(now) {
			t.Error("new lookup: IsReplica = false, want true")
		}
		if got := old.GetPrimary(now).ID; got != successor {
			t.Errorf("new lookup: GetPrimary = %s, want %s", got, successor)
		}
	})
}

func names(nodes []*cluster.Node) (out []partition.NodeID) {
	for _, n := range nodes {
		out = append(out, n.ID)
	}
	return out
}

// Two processes run with the same node ID, and the map names the later incarnation. The
// earlier one must not consider itself a primary or secondary.
func TestSupersededIncarnationHasNoRole(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, nodes := newCluster(t)
		earlier := nodes[0]

		again := config(g, 1)
		again.Protocol.AcceptedIncarnation = again.Protocol.Incarnation
		again.Protocol.Incarnation = partition.Incarnation{Number: 2, ID: 2}
		for i := range earlier.Map().Partitions {
			p := &earlier.Map().Partitions[i]
			again.Protocol.StoredReplicas = append(again.Protocol.StoredReplicas, cluster.StoredReplica{Partition: p.ID, Epoch: p.Epoch, Lineage: p.Lineage})
		}
		again.Network = g.Host("n1b")
		again.NothingToCopy = true

		cutOff(t, g, nodes[1], "n1")
		later := join(t, again)
		g.Heal()
		coordinatortest.Eventually(t, "the earlier incarnation to see the later one", func() bool {
			self, there := earlier.Self()
			return there && self.IncarnationNumber == 2
		})

		coordinatortest.Eventually(t, "the later incarnation to have all partitions", func() bool {
			held := 0
			for i := range later.Map().Partitions {
				p, err := later.GetPartitionByID(partition.ID(i)) // lookups of the earlier incarnation fail
				if err != nil {
					t.Fatal(err)
				}
				if earlier.IsPrimary(p) || earlier.IsReplica(p) {
					t.Errorf("%v: the earlier incarnation considers itself a replica", p.ID)
				}
				if later.IsPrimary(p) || later.IsReplica(p) {
					held++
				}
			}
			return held == 8
		})
	})
}

func TestLearnersAreNotReplicas(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		_ = nodes[2].Close(t.Context())
		coordinatortest.Eventually(t, "the removal of n3", func() bool { return len(nodes[0].GetPartitionsForNode("n3")) == 0 })
		p, err := nodes[0].GetPartition("k")
		if err != nil {
			t.Fatal(err)
		}
		if got := partition.NodeIDs(p.Configuration.Learners); len(got) != 1 || got[0] != "n3" {
			t.Errorf("learners %v, want n3", got)
		}
		if got := names(nodes[0].GetReplicas(p)); len(got) != 1 || got[0] == "n3" {
			t.Errorf("replicas %v, want one other than n3", got)
		}
	})
}
