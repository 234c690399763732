package rebalance

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

func (w *testCluster) changeSettings(change partition.SettingsChange) {
	if r := w.apply(state.ChangeSettings{Change: change}); r.Err != nil {
		w.t.Fatal(r.Err)
	}
}

func (w *testCluster) progress() mapjson.Settings {
	return mapjson.SettingsOf(w.m.Map(), func(*partition.Node) uint64 { return 0 })
}

// On the way up the copies come before min-in-sync, and on the way down after it.
func TestCopiesAndMinInSyncKeepTheirOrder(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t, 3, partition.Settings{Partitions: 8, ReplicationFactor: 1, MinInSync: 1, ExpectNodes: 1})
	for _, factor := range []int{3, 1} {
		w.changeSettings(partition.SettingsChange{ReplicationFactor: &factor})
		for range 600 {
			w.run(100 * time.Millisecond)
			for _, c := range w.m.Map().Partitions {
				if c.MinInSync == 2 && len(c.Replicas) < 3 {
					t.Fatalf("factor %d: got %+v, want min-in-sync 2 only with three replicas", factor, c)
				}
			}
		}
		if p := w.progress(); p.TooFewReplicas+p.TooManyReplicas+p.OtherMinInSync > 0 {
			t.Fatalf("factor %d: got %+v, want no partition left", factor, p)
		}
	}
}

// holdfast settings set returns only when this version has the change.
func TestAdoptedVersionIsThatOfTheSlowestPrimary(t *testing.T) {
	t.Parallel()
	m := newTestCluster(t, 3, threeReplicas(1)).m.Map()
	c := m.Partitions[0]
	for _, slow := range c.Replicas {
		got := mapjson.SettingsOf(m, func(n *partition.Node) uint64 { return map[bool]uint64{true: 1, false: m.Version}[n.ID == slow.Node] })
		if isBehind := got.AdoptedVersion < m.Version; isBehind != (slow.Node == c.Primary) {
			t.Errorf("%s is slow, and %s is the primary: got version %d of %d", slow.Node, c.Primary, got.AdoptedVersion, m.Version)
		}
	}
}

func TestMinInSyncChangesInBatches(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t, 3, threeReplicas(2048))
	w.apply(state.SetRebalance{Change: partition.RebalanceChange{Paused: new(true)}})
	w.changeSettings(partition.SettingsChange{MinInSync: new(3)})
	for _, want := range []int{1048, 48, 0} {
		w.tick()
		if w.progress().OtherMinInSync != want {
			t.Fatalf("got %+v, want %d partitions with another min-in-sync", w.progress(), want)
		}
	}
}

func TestEligibleReplicasStayUntilPrimaryCanBeLastCopy(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t, 3, threeReplicas(1))
	for i := range 3 {
		w.suspect(nodeID(i + 1))
	}
	w.changeSettings(partition.SettingsChange{MinInSync: new(1)})

	for _, primary := range []liveness.Health{
		{State: liveness.Suspected},
		{State: liveness.Live, UnverifiedReplicas: []partition.ID{0}},
		{State: liveness.Live, CorruptReplicas: []liveness.CorruptReplica{{Mark: partition.Damaged}}},
	} {
		w.health[nodeID(3)] = primary
		w.run(time.Second)
		if c := w.m.Map().Partitions[0]; len(c.Eligible) != 1 {
			t.Fatalf("the primary is %+v: got %+v, want an eligible replica", primary, c)
		}
	}

	w.health[nodeID(3)] = liveness.Health{State: liveness.Live}
	w.run(time.Second)
	if c := w.m.Map().Partitions[0]; c.MinInSync != 1 {
		t.Fatalf("got %+v, want min-in-sync 1", c)
	}
}

// Whichever replica is the only intact one, it stays when the replication factor falls to 1.
func TestLowerFactorKeepsIntactReplica(t *testing.T) {
	t.Parallel()
	for name, isFoundLate := range map[string]bool{"corrupt before the plan": false, "corrupt during a move": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for intact := 1; intact <= 3; intact++ {
				w := newTestCluster(t, 3, threeReplicas(1))
				w.primariesKeepOutgoing = true
				w.changeSettings(partition.SettingsChange{ReplicationFactor: new(1)})
				if isFoundLate {
					for range 10 {
						w.tick()
					}
					w.wantMoves(t, "before the corruption", 1)
				}

				w.corruptAllBut(nodeID(intact))
				w.run(time.Minute)
				if c := w.m.Map().Partitions[0]; len(c.Replicas) != 1 || !c.InSync(nodeID(intact)) {
					t.Errorf("got %+v, want only the replica on %s", c, nodeID(intact))
				}
			}
		})
	}
}

func TestLowerFactorWaitsForVerifiedPrimary(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t, 3, threeReplicas(1))
	w.primariesKeepOutgoing = true
	w.changeSettings(partition.SettingsChange{ReplicationFactor: new(1)})

	for _, unverified := range [][]partition.ID{{0}, nil} {
		for id := range w.health {
			w.health[id] = liveness.Health{State: liveness.Live, UnverifiedReplicas: unverified}
		}
		w.run(time.Minute)
		if got, want := len(w.m.Map().Partitions[0].Replicas), 1+2*len(unverified); got != want {
			t.Fatalf("unverified %v: got %d replicas in sync, want %d", unverified, got, want)
		}
	}
}

func TestOutgoingReplicaStaysWhileAllNodesAreDown(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t, 3, threeReplicas(1))
	w.primariesKeepOutgoing = true

	w.changeSettings(partition.SettingsChange{ReplicationFactor: new(2)})
	for i := 0; len(w.m.Map().Moves) == 0; i++ {
		if i == 60 {
			t.Fatal("no move begins")
		}
		w.run(time.Second)
	}

	for id := range w.health {
		w.health[id] = liveness.Health{State: liveness.Suspected}
	}
	w.run(time.Minute)
	if got := len(w.m.Map().Partitions[0].Replicas); got != 3 {
		t.Errorf("got %d replicas in sync, want 3", got)
	}
}

// The plan wants to empty the drained node, because the other replicas are enough for the new factor.
func TestDrainedNodeKeepsOnlyIntactReplica(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t, 3, threeReplicas(1))
	w.corruptAllBut(nodeID(3))
	w.changeSettings(partition.SettingsChange{ReplicationFactor: new(1)})
	if r := w.apply(state.SetMembership{Node: nodeID(3), Membership: partition.Draining}); r.Err != nil {
		t.Fatal(r.Err)
	}
	w.run(time.Minute)
	if c := w.m.Map().Partitions[0]; !c.InSync(nodeID(3)) {
		t.Errorf("got %+v, want the replica on %s", c, nodeID(3))
	}
}

// corruptAllBut lets all other nodes report their replica of partition 0 as corrupt.
func (w *testCluster) corruptAllBut(intact partition.NodeID) {
	for id := range w.health {
		if id != intact {
			w.health[id] = liveness.Health{State: liveness.Live, CorruptReplicas: []liveness.CorruptReplica{{Mark: partition.Damaged}}}
		}
	}
}

// Of the in-sync replicas n1, n2 and n3, only n1 is intact. n4 is a learner.
func TestRemovesNeededReplica(t *testing.T) {
	t.Parallel()
	corrupt := liveness.Health{CorruptReplicas: []liveness.CorruptReplica{{Mark: partition.Damaged}}}
	health := NodeHealth{"n2": corrupt, "n3": corrupt}
	c := &partition.Configuration{
		MinInSync: 2,
		Replicas:  []partition.Replica{{Node: "n1"}, {Node: "n2"}, {Node: "n3"}},
		Learners:  []partition.Replica{{Node: "n4"}},
	}

	for _, test := range []struct {
		from, to partition.NodeID
		want     bool
	}{{"n1", "", true}, {"n1", "n2", true}, {"n1", "n4", false}, {"n2", "", false}, {"n4", "", false}} {
		if got := removesNeededReplica(c, &partition.Move{From: test.from, To: test.to}, health); got != test.want {
			t.Errorf("from %q to %q: got %v, want %v", test.from, test.to, got, test.want)
		}
	}
}
