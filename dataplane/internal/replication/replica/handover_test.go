package replica

import (
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// A handover waits for no lease, promise or grant to expire.
func TestHandoverNeedsNoTimeout(t *testing.T) { // L4
	t.Parallel()
	c := clusterWithGrants(t, 3)
	began := c.now
	c.move(partition.Move{Primary: "n2"})
	c.advance(100 * time.Millisecond)
	if got := c.m.Partitions[0].Primary; got != "n2" {
		t.Fatalf("%s is primary after %v, want n2", got, c.now.Sub(began))
	}
	if role := c.status("n2").Role; role != Serving {
		t.Fatalf("n2 is %v after %v, want serving", role, c.now.Sub(began))
	}
	c.do("n2", c.operation("put", Put, "k", "v"))
	c.want("put", Done)
	c.move(partition.Move{})
	c.advance(2 * time.Second)
	if !c.mayRead("n1") || !c.mayRead("n3") {
		t.Error("n1 or n3 has no grant of the new primary")
	}
}

// The partition is handed over again while promises to earlier primaries still hold.
func TestRepeatedHandoversNeedNoTimeout(t *testing.T) { // L4
	t.Parallel()
	c := clusterWithGrants(t, 3)
	for _, id := range []partition.NodeID{"n2", "n3", "n1"} {
		c.move(partition.Move{Primary: id})
		c.advance(100 * time.Millisecond)
		if role := c.status(id).Role; role != Serving {
			t.Fatalf("%s is %v after 100 ms, want serving", id, role)
		}
	}
}

// A node that started recently may not take over yet. Until it may, the primary continues.
func TestNoHandoverToStartingNode(t *testing.T) { // L4, L5
	t.Parallel()
	c := clusterWithGrants(t, 3)
	c.kill("n2")
	c.restart("n2")
	c.advance(300 * time.Millisecond)
	if !c.m.Partitions[0].InSync("n2") {
		t.Fatalf("n2 is not in sync: %+v", c.m.Partitions[0])
	}
	c.move(partition.Move{Primary: "n2"})
	for i := range 20 {
		tag := fmt.Sprint("put ", i)
		c.do(c.m.Partitions[0].Primary, c.operation(tag, Put, "k", "v"))
		c.advance(100 * time.Millisecond)
		c.want(tag, Done)
	}
	if p := c.m.Partitions[0]; p.Primary != "n2" || c.status("n2").Role != Serving {
		t.Fatalf("n2 is %v in %+v, want the serving primary", c.status("n2").Role, p)
	}
}

// A replica that was just added becomes primary only when it has learned that it is in sync.
// Otherwise it would have to wait for grants of the epoch that it missed.
func TestSuccessorMustKnowItIsInSync(t *testing.T) { // L4, L6
	t.Parallel()
	c := newCluster(t, 5)
	c.waitUntilServing("n1")
	c.addLearner("n4")
	n4 := c.nodes["n4"]
	n4.withoutMap = true
	learns := c.m.Partitions[0].Epoch
	c.hold = func(_ partition.NodeID, e Envelope) bool { return e.To == "n4" && c.m.Partitions[0].Epoch > learns }
	c.move(partition.Move{From: "n1", To: "n4"})
	c.advance(300 * time.Millisecond)
	if p := c.m.Partitions[0]; !p.InSync("n4") || p.Primary != "n1" {
		t.Fatalf("got %+v, want n4 in sync and n1 primary", p)
	}
	c.hold = nil
	n4.withoutMap = false
	c.advance(200 * time.Millisecond)
	if p := c.m.Partitions[0]; p.Primary != "n4" || c.status("n4").Role != Serving {
		t.Fatalf("n4 is %v in %+v, want the serving primary", c.status("n4").Role, p)
	}
	c.do("n4", c.operation("put at once", Put, "k", "v"))
	c.want("put at once", Done)
}

// The grant of an outgoing secondary is recalled before the removal, so no commit waits for its
// expiry.
func TestOutgoingSecondaryIsRemovedWithoutPause(t *testing.T) { // C3, L6
	t.Parallel()
	c := clusterWithFourReplicas(t)
	c.advance(time.Second)
	if !c.mayRead("n2") {
		t.Fatal("n2 has no grant")
	}
	c.move(partition.Move{From: "n2", To: "n4"})
	c.advance(50 * time.Millisecond)
	if p := c.m.Partitions[0]; p.InSync("n2") {
		t.Fatalf("got %+v after 50 ms, want n2 removed", p)
	}
	c.do("n1", c.operation("put at once", Put, "k", "v"))
	c.want("put at once", Done)
}

func TestHandoverWaitsForGrants(t *testing.T) { // L4, L6
	t.Parallel()
	c := clusterWithGrants(t, 3)
	c.cut[[2]partition.NodeID{"n3", "n1"}] = true
	asked := len(c.proposed)
	c.move(partition.Move{Primary: "n2"})
	if len(c.proposed) > asked {
		t.Fatalf("got proposals %+v while n3 may read, want none", c.proposed[asked:])
	}
	c.do("n1", c.operation("get", Get, "k", ""))
	c.cut = map[[2]partition.NodeID]bool{}
	c.advance(2 * time.Second)
	if got := c.m.Partitions[0].Primary; got != "n2" {
		t.Fatalf("%s is primary after 2 s, want n2", got)
	}
}

func TestCancelledMoveKeepsPrimary(t *testing.T) {
	t.Parallel()
	c := clusterWithGrants(t, 3)
	c.cut[[2]partition.NodeID{"n3", "n1"}] = true
	c.move(partition.Move{Primary: "n2"})
	c.move(partition.Move{})
	c.cut = map[[2]partition.NodeID]bool{}
	c.advance(2 * time.Second)
	if got := c.m.Partitions[0].Primary; got != "n1" {
		t.Fatalf("%s is primary after the move was cancelled, want n1", got)
	}
	if !c.mayRead("n2") {
		t.Error("n2 has no grant after the move was cancelled")
	}
}

func TestOutgoingPrimaryHandsOverToIncomingReplica(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 4)
	c.waitUntilServing("n1")
	c.addLearner("n4")
	c.move(partition.Move{From: "n1", To: "n4"})
	c.advance(5 * time.Second)
	if p := c.m.Partitions[0]; p.Primary != "n4" || len(p.Replicas) != 3 || !p.IsLearner("n1") {
		t.Fatalf("got %+v, want primary n4, three replicas, and n1 as learner", p)
	}
}
