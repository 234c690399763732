package state

import (
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

func TestRecoverPartition(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 4)
	c.mustRefuse(c.recoverPartition("n2"), ErrNotEligible)
	c.mustRefuse(RecoverPartition{Partition: 3, Node: "n2"}, ErrNotPlaced)
	c.mustApply(c.changePartition("n1", 1, 2))
	c.mustApply(c.changePartition("n1", 1))
	c.mustRefuse(c.recoverPartition("n3"), ErrNotEligible) // only a learner
	c.mustApply(c.recoverPartition("n2"))
	// n1 stays eligible: nothing was acknowledged since.
	c.wantPartition("4 n2 [n2] [n1 n3] [n1] []")
	if c.partition(0).Lineage != 7 {
		t.Error("the recovery changed the lineage")
	}
	before := c.m.Map()
	c.mustRefuse(RecoverPartition{Node: "n2", Epoch: 3}, ErrStale)
	c.mustRefuse(c.recoverPartition("n2"), ErrNotEligible)
	if c.m.Map() != before {
		t.Error("the repeated command changed the map")
	}
	if o := c.m.Overrides(); len(o) != 1 || o[0].Unsafe || o[0].Epoch != 4 || o[0].Before.Epoch != 3 || o[0].Replica != replicas(2)[0] {
		t.Errorf("got overrides %+v, want the promotion of n2 in epoch 4", o)
	}
}

func TestRecoverPartitionAfterLastDiskIsLost(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	c.mustApply(c.changePartition("n1", 1))
	c.mustApply(emptyStore(c, 1))
	c.wantPartition("3  [] [n1 n2 n3] [n2 n3] [n1]")
	c.mustApply(c.recoverPartition("n3"))
	c.wantPartition("4 n3 [n3] [n1 n2] [n2] []")
}

func TestUnsafeRecoverPartition(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 4)
	c.mustApply(c.changePartition("n1", 1, 2))
	c.mustApply(c.changePartition("n1", 1))
	c.mustRefuse(c.unsafeRecoverPartition("n3", 0), ErrInvalid)
	c.mustRefuse(c.unsafeRecoverPartition("n3", 7), ErrInvalid)
	c.mustRefuse(c.unsafeRecoverPartition("n4", 8), ErrNoReplica)
	c.mustRefuse(UnsafeRecoverPartition{Partition: 1, Node: "n3", Lineage: 8}, ErrNotPlaced)
	c.mustApply(c.unsafeRecoverPartition("n3", 8))
	c.wantPartition("4 n3 [n3] [n1 n2] [] []")
	if c.partition(0).Lineage != 8 {
		t.Errorf("got lineage %d, want 8", c.partition(0).Lineage)
	}
	c.mustRefuse(UnsafeRecoverPartition{Node: "n3", Lineage: 8, Epoch: 3}, ErrStale) // a repeated command
	c.wantPartition("4 n3 [n3] [n1 n2] [] []")
	if o := c.m.Overrides(); len(o) != 1 || !o[0].Unsafe || o[0].Lineage != 8 || o[0].Before.Lineage != 7 {
		t.Errorf("got overrides %+v, want one unsafe recovery with lineage 8", o)
	}
}

// The chosen replica is found corrupt when its node starts again.
func TestUnsafeRecoverOfReplicaThatIsThenLost(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	c.mustApply(c.changePartition("n1", 1, 2))
	r := c.nextIncarnation(3)
	r.Replicas = []partition.StoredReplica{{Partition: 0}}
	c.mustApply(c.unsafeRecoverPartition("n3", 8))
	c.apply(r)
	c.wantPartition("4  [] [n1 n2 n3] [] [n3]")
}

// The node of the chosen replica starts without having adopted the new lineage. Its replica is still the
// chosen one.
func TestUnsafeRecoverOfReplicaOnStoppedNode(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	c.mustApply(c.changePartition("n1", 1, 2))
	before := c.nextIncarnation(3)
	c.mustApply(c.unsafeRecoverPartition("n3", 8))
	c.mustApply(before)
	c.wantPartition("4 n3 [n3] [n1 n2] [] []")
	other := c.nextIncarnation(3)
	other.Replicas[0].Lineage = 9
	if r := c.apply(other); len(r.Partitions) != 1 {
		t.Errorf("replica with another lineage: got %+v, want it lost", r)
	}
}
