package replica

import (
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/partition"
)

func TestStatusSaysWhyWriteDoesNotCommit(t *testing.T) { // W3
	t.Parallel()
	holdAppendsTo := func(c *cluster, node partition.NodeID) {
		c.hold = func(_ partition.NodeID, e Envelope) bool { return e.To == node && e.Message.Kind == Append }
	}

	for _, test := range []struct {
		primary partition.NodeID
		prepare func(c *cluster)
		want    CommitWait
	}{
		{"n1", func(*cluster) {}, CommitWait{Cause: NoWait}},
		{"n2", func(c *cluster) {
			c.kill("n1")
			c.setPrimary("n2", "n2", "n3")
		}, CommitWait{Cause: WaitTakeover}},
		{"n1", func(c *cluster) {
			c.advance(time.Second) // n3 gets a grant
			c.kill("n3")
			c.setPrimary("n1", "n1", "n2")
		}, CommitWait{Cause: WaitGrants}},
		{"n1", func(c *cluster) {
			c.acceptChanges = false
			c.setPrimary("n1", "n1")
		}, CommitWait{Cause: WaitMinInSync}},
		{"n1", func(c *cluster) {
			c.nodes["n1"].stalled = true
			c.setPrimary("n1", "n1", "n2", "n3")
		}, CommitWait{Cause: WaitEpoch}},
		{"n1", func(c *cluster) { c.nodes["n1"].stalled = true }, CommitWait{Cause: WaitOwnDisk}},
		{"n1", func(c *cluster) { holdAppendsTo(c, "n3") }, CommitWait{Cause: WaitReplica, Node: "n3"}},
		{"n1", func(c *cluster) {
			holdAppendsTo(c, "n4")
			c.addLearner("n4")
			c.nodes["n1"].group.replicas[0].progressOf("n4").approach.until = c.now.Add(learnerWait)
		}, CommitWait{Cause: WaitLearner, Node: "n4"}},
	} {
		t.Run(test.want.Cause.String(), func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 4)
			c.waitUntilServing("n1")
			c.advance(10 * time.Millisecond)

			test.prepare(c)
			c.do(test.primary, c.operation("put", Put, "k", "v"))
			if got := c.status(test.primary).CommitWait; got != test.want {
				t.Errorf("got %+v, want %+v", got, test.want)
			}
			if _, responded := c.responses["put"]; responded != (test.want.Cause == NoWait) {
				t.Errorf("the write has a response: %t, although the primary waits for %v", responded, test.want.Cause)
			}
		})
	}
}

// lookupCounter counts how often operations look at the state.
type lookupCounter struct {
	State
	lookups int
}

func (s *lookupCounter) Lookup(key []byte) (entry.Version, bool, error) {
	s.lookups++
	return s.State.Lookup(key)
}

// While commits are stalled, up to 100,000 writes wait in an executor. If each beacon reply proposed all of them
// again, the executor would have no time for the beacons of its other partitions.
func TestStalledWritesAreNotProposedAgain(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.acceptChanges = false
	c.kill("n3")
	group := c.nodes["n1"].group
	group.cfg.MaxInflightBytes = 1

	c.do("n1", c.operation("logged", Put, "a", "v"))
	state := &lookupCounter{State: group.replicas[0].state}
	group.replicas[0].state = state
	c.do("n1", c.operation("waits", Put, "b", "v"))
	c.advance(3 * time.Second)
	c.wantNoResponse("waits")
	if state.lookups != 1 {
		t.Errorf("a write that waits was proposed %d times in 3 s, want once", state.lookups)
	}

	c.acceptChanges = true
	c.advance(3 * time.Second)
	c.want("logged", Done)
	c.want("waits", NotPrimary) // its sender retries in the new epoch
}

// One entry fits at a time. Each commit evaluates the next write, and not all that wait.
func TestCommitEvaluatesOnlyWritesThatFit(t *testing.T) {
	t.Parallel()
	const writes = 200
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	group := c.nodes["n1"].group
	group.cfg.MaxInflightBytes = 1
	state := &lookupCounter{State: group.replicas[0].state}
	group.replicas[0].state = state

	for i := range writes {
		group.Propose(c.now, c.operation(fmt.Sprint(i), Put, fmt.Sprint(i), "v"))
	}
	c.settle()
	c.want(fmt.Sprint(writes-1), Done)
	if state.lookups > 2*writes {
		t.Errorf("%d writes were evaluated %d times, want at most twice each", writes, state.lookups)
	}
}

func TestResponseCountsOtherInSyncReplicas(t *testing.T) { // W6
	t.Parallel()
	for others, inSync := range [][]partition.NodeID{{"n1"}, {"n1", "n2"}, {"n1", "n2", "n3"}} {
		c := newCluster(t, 3)
		c.waitUntilServing("n1")
		c.acceptChanges = false // the removed replicas stay learners
		c.setMinInSync(1)
		c.setPrimary("n1", inSync...)
		c.advance(2 * time.Second)

		c.do("n1", c.keyedPut("put", 1, 1, 1))
		c.do("n1", c.keyedPut("same request", 1, 1, 1))
		c.do("n1", c.keyedPut("same Idempotency-Key", 2, 1, 1))
		c.do("n1", c.transaction("transaction", transaction.Transaction{Then: []transaction.Op{{Action: transaction.Delete, Key: []byte("k")}}}))
		c.do("n1", c.operation("nothing to delete", Delete, "k", ""))

		for tag, want := range map[string]int{
			"put":                  others,
			"same request":         others,
			"same Idempotency-Key": others,
			"transaction":          others,
			"nothing to delete":    0,
		} {
			if got := c.want(tag, Done).Replicas; got != want {
				t.Errorf("%s with %v in sync: got %d replicas, want %d", tag, inSync, got, want)
			}
		}
	}
}

func TestRetriedRequestCountsReplicasThatHaveEntry(t *testing.T) { // W6
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	put := func(tag string, at partition.NodeID, want int) {
		t.Helper()
		c.do(at, c.keyedPut(tag, 1, 1, 1))
		if got := c.want(tag, Done).Replicas; got != want {
			t.Errorf("%s: got %d replicas, want %d", tag, got, want)
		}
	}

	put("first", "n1", 2)
	c.hold = func(from partition.NodeID, e Envelope) bool { return from == "n3" && e.Message.Kind == Ack }
	c.kill("n3")
	c.restart("n3")
	put("before a restarted replica has acknowledged", "n1", 1)

	c.deliverHeld(anyMessage)
	c.hold = nil
	c.advance(100 * time.Millisecond)
	put("after it has acknowledged", "n1", 2)

	c.kill("n1")
	c.failOver()
	put("after a failover", "n2", 1)
}
