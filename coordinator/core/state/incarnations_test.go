package state

import (
	"errors"
	"slices"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

// registration returns a registration of node i. Accepted is the last incarnation that its data
// directory knows to be accepted; later are those after it.
func (c *cluster) registration(i int, number uint64, id partition.IncarnationID, accepted partition.Incarnation, later ...partition.Incarnation) RegisterNode {
	n := node(i)
	n.IncarnationNumber = number
	n.IncarnationID = id
	r := RegisterNode{Node: n, AcceptedIncarnation: accepted, LaterIncarnations: later}
	if cur, placed := c.m.Map().Partition(0); placed {
		r.Replicas = []partition.StoredReplica{{Partition: 0, Epoch: cur.Epoch, Lineage: cur.Lineage}}
	}
	return r
}

// firstIncarnation returns the incarnation of node i in a new cluster.
func firstIncarnation(i int) partition.Incarnation {
	n := node(i)
	return n.Incarnation()
}

func newIncarnation(number uint64, id partition.IncarnationID) partition.Incarnation {
	return partition.Incarnation{Number: number, ID: id}
}

// The cases of the table in DESIGN.md.
func TestIncarnationHistories(t *testing.T) {
	t.Parallel()
	first := firstIncarnation(3)
	for _, test := range []struct {
		name     string
		register func(c *cluster) RegisterNode
		want     error
	}{
		{"the next incarnation", func(c *cluster) RegisterNode { return c.registration(3, 2, 22, first) }, nil},
		{"a retried registration", func(c *cluster) RegisterNode { return c.registration(3, 1, first.ID, partition.Incarnation{}) }, nil},
		{"an incarnation after one that did not learn that it was accepted", func(c *cluster) RegisterNode {
			c.mustApply(c.registration(3, 2, 22, first))
			return c.registration(3, 4, 44, first, newIncarnation(2, 22), newIncarnation(3, 33))
		}, nil},
		{"a directory from before the last incarnation", func(c *cluster) RegisterNode {
			c.mustApply(c.registration(3, 2, 22, first))
			return c.registration(3, 2, 55, first)
		}, ErrOldIncarnation},
		{"such a directory with a higher number", func(c *cluster) RegisterNode {
			c.mustApply(c.registration(3, 2, 22, first))
			return c.registration(3, 9, 99, first, newIncarnation(2, 55), newIncarnation(3, 66), newIncarnation(4, 77))
		}, ErrOldIncarnation},
		{"an incarnation that does not name those before it", func(c *cluster) RegisterNode {
			c.mustApply(c.registration(3, 2, 22, first))
			return c.registration(3, 2000, 99, first, newIncarnation(1999, 55))
		}, ErrOldIncarnation},
		{"a late message of an earlier incarnation", func(c *cluster) RegisterNode {
			c.mustApply(c.registration(3, 2, 22, first))
			return c.registration(3, 1, first.ID, partition.Incarnation{})
		}, ErrOldIncarnation},
		{"a number that does not rise", func(c *cluster) RegisterNode { return c.registration(3, 1, 55, first) }, ErrOldIncarnation},
		{
			"a directory that names no accepted incarnation",
			func(c *cluster) RegisterNode { return c.registration(3, 2, 22, partition.Incarnation{}) },
			ErrOldIncarnation,
		},
		{
			"coordinators from before the last incarnation",
			func(c *cluster) RegisterNode { return c.registration(3, 6, 66, newIncarnation(5, 55)) },
			ErrMapFrozen,
		},
		{"coordinators from before the store", func(c *cluster) RegisterNode {
			r := c.registration(3, 6, 66, newIncarnation(5, 55))
			r.Node.Store = 777
			return r
		}, ErrMapFrozen},
		{"coordinators from before the node", func(c *cluster) RegisterNode { return c.registration(9, 6, 66, newIncarnation(5, 55)) }, ErrMapFrozen},
		{
			"two histories of the directory",
			func(c *cluster) RegisterNode { return c.registration(3, 2, 22, newIncarnation(1, 11)) },
			ErrConflictingIncarnations,
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			c := threeReplicas(t, 3)
			r := test.register(c)
			if test.want != nil {
				c.mustReject(r, test.want)
				return
			}

			c.mustApply(r)
			if n, _ := c.m.Map().Node("n3"); n.Incarnation() != r.Node.Incarnation() {
				t.Errorf("got incarnation %v in the map, want %v", n.Incarnation(), r.Node.Incarnation())
			}
		})
	}
}

// A store that the map does not know may be newer than the map. The old store then does not count as
// lost, and its replicas stay in sync.
func TestOldMapDoesNotMakeDiskLost(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	r := c.registration(3, 6, 66, newIncarnation(5, 55))
	r.Node.Store = 777 // the disk was replaced after the backup

	c.mustReject(r, ErrMapFrozen)
	c.wantPartition("1 n1 [n1 n2 n3] [] [] []")

	u := c.m.UnsettledIncarnations()
	if len(u) != 1 || u[0].Node != "n3" {
		t.Fatalf("got unsettled %+v, want only n3", u)
	}
	if u[0].Store != 777 {
		t.Fatalf("got the unsettled store %d, want 777", u[0].Store)
	}
	if u[0].Conflicting {
		t.Fatalf("got unsettled %+v, want it not conflicting", u[0])
	}
	c.mustReject(AcceptIncarnation{Node: "n3", Store: 777, Incarnation: newIncarnation(6, 66), AcceptedIncarnation: newIncarnation(5, 55)}, ErrMapFrozen)

	for i := range 2 {
		c.apply(reportOf(c.m.Map(), i+1, false))
	}
	c.recoverMap()
	c.wantPartition("1048577 n1 [n1 n2] [n3] [] []")

	c.mustApply(r)
	if u := c.m.UnsettledIncarnations(); len(u) != 0 {
		t.Errorf("got unsettled %+v, want none", u)
	}
}

func TestRecoverMapAddsUnknownNode(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	r := c.registration(4, 6, 66, newIncarnation(5, 55))
	c.mustReject(r, ErrMapFrozen)
	for i := range 3 {
		c.apply(reportOf(c.m.Map(), i+1, false))
	}
	c.recoverMap()
	c.mustApply(r)

	n, ok := c.m.Map().Node("n4")
	if !ok {
		t.Fatal("n4 is not in the map")
	}
	if got, want := n.Incarnation(), newIncarnation(6, 66); got != want {
		t.Errorf("got incarnation %v, want %v", got, want)
	}
	if n.HTTPAddr == "" {
		t.Error("n4 has no HTTP address")
	}
}

// An incarnation that conflicts with the map still proves that the map is old, if the node has adopted a
// configuration that the map never had.
func TestConflictingIncarnationFreezesMap(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	r := c.registration(3, 2, 22, newIncarnation(1, 11))
	r.Replicas = slices.Clone(r.Replicas)
	for i := range r.Replicas {
		r.Replicas[i].Epoch += 3
	}
	c.mustReject(r, ErrConflictingIncarnations)
	if len(r.Replicas) == 0 || c.m.FrozenMap().Since == 0 {
		t.Errorf("the map is not frozen after a report of %d replicas in later epochs", len(r.Replicas))
	}
}

// Two data directories have the same store and different histories. The operator approves one. Its next
// incarnation needs a number that the other one cannot have used.
func TestOperatorChoosesHistory(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	chosen := c.registration(3, 2, 22, newIncarnation(1, 11), newIncarnation(4, 44)) // it has used higher numbers than its current one
	c.mustReject(chosen, ErrConflictingIncarnations)
	if r := c.apply(chosen); r.HighestIncarnation != 4 {
		t.Errorf("got highest incarnation %d, want 4", r.HighestIncarnation)
	}

	c.mustApply(AcceptIncarnation{Node: "n3", Store: node(3).Store, Incarnation: newIncarnation(2, 22), AcceptedIncarnation: newIncarnation(1, 11)})
	c.wantPartition("2 n1 [n1 n2] [n3] [] []") // the map knew its replicas from the other history
	c.mustReject(c.registration(3, 4, 45, newIncarnation(1, 11), newIncarnation(2, 22)), ErrConflictingIncarnations)
	c.mustReject(c.registration(3, 2, 23, firstIncarnation(3)), ErrConflictingIncarnations) // the other one

	c.mustApply(c.registration(3, 5, 56, newIncarnation(1, 11), newIncarnation(2, 22)))
	c.mustReject(c.registration(3, 6, 67, firstIncarnation(3)), ErrOldIncarnation)
}

func TestMovedNodeWaitsForSilence(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	r := c.nextIncarnation(3, "n1")
	r.Node.PeerAddr = "other:7071"
	c.mustReject(r, ErrPreviousMayRun)
	r.SilentIncarnation = newIncarnation(9, 99) // another incarnation was found silent
	c.mustReject(r, ErrPreviousMayRun)
	r.SilentIncarnation = r.AcceptedIncarnation
	c.mustApply(r)
}

// The node may run on a copy of the data directory, and the earlier process may still run. So its
// replicas are not in sync before they are brought up to date.
func TestMovedNodeBecomesLearner(t *testing.T) {
	t.Parallel()
	moved := func(c *cluster, i int, live ...partition.NodeID) RegisterNode {
		r := c.nextIncarnation(i, live...)
		r.Node.PeerAddr = "other:7071"
		r.SilentIncarnation = r.AcceptedIncarnation
		return r
	}

	t.Run("a secondary", func(t *testing.T) {
		t.Parallel()
		c := threeReplicas(t, 3)
		c.mustApply(moved(c, 3, "n1", "n2"))
		c.wantPartition("2 n1 [n1 n2] [n3] [] []")
	})

	t.Run("the primary", func(t *testing.T) {
		t.Parallel()
		c := threeReplicas(t, 3)
		c.mustApply(moved(c, 1, "n3"))
		c.wantPartition("2 n3 [n2 n3] [n1] [] []")
	})

	t.Run("a silent incarnation at the same address", func(t *testing.T) {
		t.Parallel()
		c := threeReplicas(t, 3)
		r := c.nextIncarnation(3, "n1", "n2")
		r.SilentIncarnation = r.AcceptedIncarnation
		c.mustApply(r)
		c.wantPartition("2 n1 [n1 n2] [n3] [] []")
	})

	t.Run("it is not eligible below min-in-sync", func(t *testing.T) {
		t.Parallel()
		c := threeReplicas(t, 3)
		c.mustApply(c.changePartition("n1", 1, 2))
		c.mustApply(moved(c, 2, "n1"))
		c.wantPartition("3 n1 [n1] [n2 n3] [] []")
	})

	t.Run("an eligible replica", func(t *testing.T) {
		t.Parallel()
		c := threeReplicas(t, 3)
		c.mustApply(c.changePartition("n1", 1))
		c.wantPartition("2 n1 [n1] [n2 n3] [n2 n3] []")
		c.mustApply(moved(c, 2, "n1"))
		c.wantPartition("3 n1 [n1] [n2 n3] [n3] []")
	})
}

// The node may run on an old copy of its data directory. If that were accepted, the directory with every
// acknowledged write would be rejected from then on. So an operator must approve it.
func TestMovedNodeWithOnlyReplicaNeedsApproval(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name  string
		alone func(c *cluster)
		was   string
		then  string
	}{
		{"the last in-sync replica", func(c *cluster) {
			c.mustApply(emptyStore(c, 2))
			c.mustApply(emptyStore(c, 3))
		}, "3 n1 [n1] [n2 n3] [] []", "4 n1 [n1] [n2 n3] [] []"},
		{
			"no other in-sync replica is on a live node",
			func(c *cluster) { c.mustApply(c.changePartition("n1", 1, 2)) },
			"2 n1 [n1 n2] [n3] [] []",
			"3 n1 [n1 n2] [n3] [] []",
		},
		{"eligible, and no replica in sync", func(c *cluster) {
			c.mustApply(c.changePartition("n2", 2))
			c.mustApply(emptyStore(c, 2))
		}, "3  [] [n1 n2 n3] [n1 n3] [n2]", "4  [] [n1 n2 n3] [n1 n3] [n2]"},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			c := threeReplicas(t, 3)
			test.alone(c)
			c.wantPartition(test.was)

			first := c.nextIncarnation(1)
			first.Node.IncarnationID += 500
			r := c.nextIncarnation(1)
			r.Node.PeerAddr = "other:7071"
			r.SilentIncarnation = r.AcceptedIncarnation
			c.mustReject(r, ErrOnlyReplica)
			u := c.m.UnsettledIncarnations()
			if len(u) != 1 || !u[0].AddressChanged {
				t.Fatalf("got unsettled %+v, want one with a changed address", u)
			}
			if u[0].PeerAddr != "other:7071" {
				t.Fatalf("got the unsettled address %q, want other:7071", u[0].PeerAddr)
			}
			c.wantPartition(test.was)

			c.mustApply(AcceptIncarnation{Node: "n1", Store: r.Node.Store, Incarnation: r.Node.Incarnation(), AcceptedIncarnation: r.AcceptedIncarnation})
			another := r // another copy of the directory
			another.Node.IncarnationID = 4711
			another.Node.PeerAddr = "third:7071"
			c.mustReject(another, ErrOnlyReplica)
			c.mustReject(AcceptIncarnation{
				Node:                "n1",
				Store:               r.Node.Store,
				Incarnation:         r.Node.Incarnation(),
				AcceptedIncarnation: r.AcceptedIncarnation,
			}, ErrStale)
			c.mustReject(r, ErrOnlyReplica) // it must be approved again, as the last one that tried to register
			c.mustApply(AcceptIncarnation{Node: "n1", Store: r.Node.Store, Incarnation: r.Node.Incarnation(), AcceptedIncarnation: r.AcceptedIncarnation})

			later := r
			later.Node.IncarnationNumber = 3
			later.Node.IncarnationID = 4712
			later.LaterIncarnations = []partition.Incarnation{r.Node.Incarnation()}
			c.mustApply(later)
			c.wantPartition(test.then)
			if u := c.m.UnsettledIncarnations(); len(u) != 0 {
				t.Errorf("got unsettled %+v, want none", u)
			}

			c.mustReject(first, ErrOldIncarnation)
		})
	}

	t.Run("the node returns at its known address", func(t *testing.T) {
		t.Parallel()
		c := threeReplicas(t, 3)
		c.mustApply(emptyStore(c, 2))
		c.mustApply(emptyStore(c, 3))

		r := c.nextIncarnation(1)
		r.Node.PeerAddr = "other:7071"
		r.SilentIncarnation = r.AcceptedIncarnation
		c.mustReject(r, ErrOnlyReplica)

		c.mustApply(c.nextIncarnation(1))
		c.wantPartition("4 n1 [n1] [n2 n3] [] []")
		c.mustReject(AcceptIncarnation{
			Node:                "n1",
			Store:               r.Node.Store,
			Incarnation:         r.Node.Incarnation(),
			AcceptedIncarnation: r.AcceptedIncarnation,
		}, ErrStale)
	})
}

func TestUnsettledIncarnationsAreInSnapshot(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	c.mustReject(c.registration(3, 2, 22, newIncarnation(1, 11)), ErrConflictingIncarnations)
	m, err := Restore(c.m.Snapshot())
	if err != nil {
		t.Fatal(err)
	}
	if r := m.Apply(c.index+1, c.registration(3, 2, 22, newIncarnation(1, 11))); !errors.Is(r.Err, ErrConflictingIncarnations) ||
		len(m.UnsettledIncarnations()) != 1 {
		t.Errorf("got %v and unsettled %+v, want %v and one", r.Err, m.UnsettledIncarnations(), ErrConflictingIncarnations)
	}
}
