package state

import (
	"reflect"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

// session returns a session of node i's first incarnation.
func session(i int) partition.OwnerSession {
	n := node(i)
	return partition.OwnerSession{ID: uint64(i), Node: n.ID, Incarnation: n.Incarnation()}
}

// acquire returns the command with which node i becomes the owner of partition 0.
func acquire(i int) ChangeOwners {
	return ChangeOwners{Session: session(i), Acquire: []partition.ID{0}, Time: 100}
}

func token(t uint64) []partition.OwnerToken { return []partition.OwnerToken{{Token: t}} }

// wantOwner compares the owner of partition 0.
func (c *cluster) wantOwner(want Owner) {
	c.t.Helper()
	got := Owner{}
	if owners := c.m.Owners(); len(owners) > 0 {
		got = owners[0]
	}
	if got != want {
		c.t.Errorf("owner of partition-0: got %+v, want %+v", got, want)
	}
}

func TestOnlyPrimaryBecomesOwner(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	c.mustApply(acquire(2))
	c.wantOwner(Owner{})

	old := acquire(1)
	old.Session.Incarnation.Number--
	c.mustApply(old)
	c.wantOwner(Owner{})

	unplaced := acquire(1)
	unplaced.Acquire[0] = 99
	c.mustApply(unplaced)
	c.wantOwner(Owner{})

	c.mustApply(acquire(1))
	c.wantOwner(Owner{Token: 100, Session: session(1)})
}

func TestPartitionHasOneOwner(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	c.mustApply(acquire(1))

	other := acquire(1)
	other.Session.ID++
	c.mustApply(other)
	c.wantOwner(Owner{Token: 100, Session: session(1)})

	c.mustApply(ChangeOwners{Release: token(99)})
	c.wantOwner(Owner{Token: 100, Session: session(1)})
	c.mustApply(ChangeOwners{Release: token(100)})
	c.wantOwner(Owner{})

	other.Time = 7 // the clock of the next leader may be behind
	c.mustApply(other)
	c.wantOwner(Owner{Token: 101, Session: other.Session})
}

// A revoked owner may still work, until it gives the partition back or its lease expires.
func TestOwnerIsRevokedWhenItLosesPrimary(t *testing.T) {
	t.Parallel()
	for name, lose := range map[string]func(c *cluster) Command{
		"another primary":  func(c *cluster) Command { return c.changePartition("n2", 1, 2, 3) },
		"next incarnation": func(c *cluster) Command { return c.nextIncarnation(1) },
		"lost disk":        func(c *cluster) Command { return c.removeLostNode("n1", "n2") },
		"by itself":        func(*cluster) Command { return ChangeOwners{Revoke: token(100)} },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := threeReplicas(t, 3)
			c.mustApply(acquire(1))

			c.mustApply(lose(c))
			revoked := Owner{Token: 100, Session: session(1), Revoked: true}
			c.wantOwner(revoked)

			next := acquire(2)
			next.Session.Node = c.partition(0).Primary
			n, _ := c.m.Map().Node(next.Session.Node)
			next.Session.Incarnation = n.Incarnation()
			c.mustApply(next)
			c.wantOwner(revoked)

			c.mustApply(ChangeOwners{Release: token(100)})
			c.mustApply(next)
			c.wantOwner(Owner{Token: 101, Session: next.Session})
		})
	}
}

func TestOwnershipStaysRevoked(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	c.mustApply(acquire(1))
	c.mustApply(c.changePartition("n2", 1, 2, 3))
	c.mustApply(c.changePartition("n1", 1, 2, 3))
	c.wantOwner(Owner{Token: 100, Session: session(1), Revoked: true})
}

// Another leader may have renewed the lease in between.
func TestEndOfOwnerCountsInItsTermOnly(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	c.mustApply(acquire(1))
	end := EndOwners{Term: 3, Tokens: token(100)}
	c.mustReject(WithTerm(end, 4), ErrStale)
	c.wantOwner(Owner{Token: 100, Session: session(1)})
	c.mustApply(WithTerm(end, 3))
	c.wantOwner(Owner{})
}

func TestNeededOwnerChanges(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	c.mustApply(acquire(1))
	command := ChangeOwners{Session: session(1), Acquire: []partition.ID{0}, Release: token(99), Revoke: token(100)}
	got, any := c.m.NeededOwnerChanges(command)
	if want := (ChangeOwners{
		Session: session(1),
		Acquire: []partition.ID{},
		Release: []partition.OwnerToken{},
		Revoke:  token(100),
	}); !any || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v, want %+v", got, any, want)
	}

	c.mustApply(command)
	if got, any := c.m.NeededOwnerChanges(command); any {
		t.Errorf("a retried command: got %+v, want no change", got)
	}
}

func TestOwnersSurviveSnapshot(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	c.mustApply(acquire(1))
	restored, err := Restore(c.m.Snapshot())
	if err != nil {
		t.Fatal(err)
	}
	c.m = restored
	c.wantOwner(Owner{Token: 100, Session: session(1)})
	c.mustApply(ChangeOwners{Release: token(100)})
	c.mustApply(acquire(1))
	c.wantOwner(Owner{Token: 101, Session: session(1)})
}
