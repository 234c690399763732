package state

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

// mustApplyAdmin applies an admin command, and returns its recorded result.
func (c *cluster) mustApplyAdmin(a AdminCommand) OperationRecord {
	c.t.Helper()
	r := c.apply(a)
	if r.Err != nil || r.Operation == nil {
		c.t.Fatalf("%+v: got %+v, want a recorded operation", a, r)
	}
	return *r.Operation
}

func membershipOf(c *cluster, id partition.NodeID) partition.Membership {
	n, _ := c.m.Map().Node(id)
	return n.Membership
}

// A retried admin command is not applied again, even if another one has reverted it, or if the machine was
// restored from a snapshot since.
func TestRetriedOperationReturnsFirstResult(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 4)
	drain := AdminCommand{ID: "a", Fingerprint: 1, Command: SetMembership{Node: "n4", Membership: partition.Draining}, Node: "n4"}
	first := c.mustApplyAdmin(drain)
	if first.Rejected != "" {
		t.Errorf("got the rejection %q, want none", first.Rejected)
	}
	if first.Membership != partition.Draining {
		t.Errorf("got membership %v, want draining", first.Membership)
	}
	if want := c.m.Map().Version; first.Version != want {
		t.Errorf("got version %d, want %d", first.Version, want)
	}

	c.mustApplyAdmin(AdminCommand{ID: "b", Command: SetMembership{Node: "n4"}, Node: "n4"})
	restored, err := Restore(c.m.Snapshot())
	if err != nil {
		t.Fatal(err)
	}
	c.m = restored

	before := c.m.Map()
	if again := c.mustApplyAdmin(drain); again != first {
		t.Errorf("retried: got %+v, want %+v", again, first)
	}
	if c.m.Map() != before {
		t.Error("the retried command changed the map")
	}
	if got := membershipOf(c, "n4"); got != partition.Active {
		t.Errorf("retried: n4 is %v, want active", got)
	}

	drain.Fingerprint++
	if r := c.apply(drain); !errors.Is(r.Err, ErrOperationReused) || membershipOf(c, "n4") != partition.Active {
		t.Errorf("another request with the same ID: got %+v, want %v", r, ErrOperationReused)
	}
}

// A rejected command is never applied later with the same ID.
func TestRejectedOperationStaysRejected(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	drain := AdminCommand{ID: "a", Command: SetMembership{Node: "n3", Membership: partition.Draining}, Node: "n3"}
	first := c.mustApplyAdmin(drain)
	if !strings.Contains(first.Rejected, ErrTooFewNodes.Error()) {
		t.Errorf("got %+v, want %v", first, ErrTooFewNodes)
	}

	byLeader := c.mustApplyAdmin(AdminCommand{ID: "b", Rejected: "n3 is busy"})
	c.mustApply(RegisterNode{Node: node(4)}) // now n3 could be drained
	if again := c.mustApplyAdmin(drain); again != first || membershipOf(c, "n3") != partition.Active {
		t.Errorf("got %+v with n3 %v, want the first result", again, membershipOf(c, "n3"))
	}

	drain.ID = "b"
	if again := c.mustApplyAdmin(drain); again != byLeader || membershipOf(c, "n3") != partition.Active {
		t.Errorf("got %+v with n3 %v, want the first result", again, membershipOf(c, "n3"))
	}
}

// An operation with several steps is unfinished until the last one. Each step is applied once.
func TestOperationWithSeveralSteps(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 3)
	first := c.mustApplyAdmin(AdminCommand{ID: "remove", Unfinished: true, RemovedStore: 11})
	if !first.Unfinished || first.RemovedStore != 11 {
		t.Errorf("got %+v, want an unfinished operation with store 11", first)
	}
	if again := c.mustApplyAdmin(AdminCommand{ID: "remove", Unfinished: true, RemovedStore: 12}); again != first {
		t.Errorf("retried step: got %+v, want %+v", again, first)
	}
	if o := c.mustApplyAdmin(AdminCommand{ID: "remove"}); o.Unfinished || o.Rejected != "" {
		t.Errorf("got %+v, want a finished operation", o)
	}
}

func TestOperationsAreLimited(t *testing.T) {
	t.Parallel()
	c := threeReplicas(t, 4)
	c.mustApplyAdmin(AdminCommand{ID: "removal", RemovedStore: 7})
	for i := range MaxOperations {
		c.mustApplyAdmin(AdminCommand{ID: fmt.Sprint("op", i), Rejected: strings.Repeat("é", maxOperationText)})
	}

	if _, finished := c.m.Removal(7); !finished {
		t.Error("the removal of a coordinator is forgotten")
	}
	if _, known := c.m.Operation("op0"); known {
		t.Error("the oldest operation is still remembered")
	}
	if o, known := c.m.Operation("op1"); !known || len(o.Rejected) > maxOperationText {
		t.Errorf("got known=%v and a text of %d bytes, want at most %d", known, len(o.Rejected), maxOperationText)
	}
	if size := len(c.m.Snapshot()); size > 700_000 {
		t.Errorf("got a snapshot of %d bytes, want at most 700,000", size)
	}

	for _, id := range []string{"", "a b", "é", "a\n", strings.Repeat("x", MaxOperationID+1)} {
		c.mustReject(AdminCommand{ID: id}, ErrInvalid)
	}
}
