package replica

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

func TestChangeIsResentUntilEpochRises(t *testing.T) { // C1
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.acceptChanges = false
	c.kill("n3")
	c.advance(5 * time.Second)
	if len(c.proposed) < 10 {
		t.Fatalf("got %d proposals in 5 s, want at least 10", len(c.proposed))
	}
	for _, p := range c.proposed {
		if !reflect.DeepEqual(p, c.proposed[0]) {
			t.Fatalf("got proposal %+v, want the same as the first, %+v", p, c.proposed[0])
		}
	}
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.wantNoResponse("put") // n3 is in the old set, so it is still needed (C2)
	c.acceptChanges = true
	c.advance(time.Second)
	c.want("put", Done)
}

func TestAddingReplicaNeedsOldAndNewSet(t *testing.T) { // C2, L7
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.configure(func(conf *partition.Configuration) { conf.Replicas = conf.Replicas[:2] })
	c.acceptChanges = false
	c.advance(time.Second)
	if len(c.proposed) == 0 || !slices.Equal(partition.NodeIDs(c.proposed[0].Replicas), []partition.NodeID{"n1", "n2", "n3"}) {
		t.Fatalf("got proposals %+v, want n3 to be added", c.proposed)
	}
	c.nodes["n3"].stalled = true
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.wantNoResponse("put")
	c.nodes["n3"].stalled = false
	c.settle()
	c.want("put", Done)
	c.cut[[2]partition.NodeID{"n3", "n1"}] = true
	c.advance(1100 * time.Millisecond)
	if c.nodes["n1"].view.MayRead(c.now) {
		t.Fatal("n1 may read without the lease of the replica that is being added")
	}
}

func TestMinInSyncCountsReplicasInBothSets(t *testing.T) { // C2
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.acceptChanges = false
	c.kill("n2")
	c.kill("n3")
	c.advance(time.Second)
	last := c.status("n1").Last
	c.do("n1", c.operation("put", Put, "k", "v"))
	if got := c.status("n1").Last; got != last {
		t.Fatalf("the log grew from %d to %d with one replica in both sets", last, got)
	}
}

func TestAddingDeadReplicaIsAbandoned(t *testing.T) { // C1
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.configure(func(conf *partition.Configuration) { conf.Replicas = conf.Replicas[:2] })
	c.acceptChanges = false
	c.advance(500 * time.Millisecond)
	c.kill("n3")
	c.advance(2 * time.Second)
	raise := slices.IndexFunc(c.proposed, func(p partition.Change) bool { return len(p.Replicas) == 2 })
	if raise < 0 {
		t.Fatalf("got proposals %+v, want one that only raises the epoch", c.proposed)
	}
	c.applyChange(c.proposed[raise])
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.want("put", Done)
}

func TestNoTimeoutEndsAChange(t *testing.T) { // C1
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.acceptChanges = false
	c.kill("n3")
	c.advance(2 * time.Second)
	r := c.nodes["n1"].group.replicas[0]
	first := r.change
	if first == nil {
		t.Fatal("got no proposal after n3 failed")
	}
	c.advance(10 * time.Second)
	if r.change != first {
		t.Fatal("the change ended while a coordinator may still apply it")
	}
}

func TestUnresponsiveSecondaryIsRemoved(t *testing.T) { // C3
	t.Parallel()
	for name, inject := range map[string]func(*cluster){
		"connection": func(c *cluster) { c.kill("n3") },
		"entry":      func(c *cluster) { c.nodes["n3"].stalled = true },
		"beacon": func(c *cluster) {
			c.hold = func(from partition.NodeID, e Envelope) bool {
				return from == "n3" && e.Message.Kind == BeaconReplyMessage
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 3)
			c.waitUntilServing("n1")
			inject(c)
			c.do("n1", c.operation("put", Put, "k", "v"))
			c.advance(400 * time.Millisecond)
			if len(c.proposed) > 0 {
				t.Fatalf("got proposals %+v after 400 ms, want none", c.proposed)
			}
			c.advance(1500 * time.Millisecond)
			c.want("put", Done)
			if got := len(c.m.Partitions[0].Replicas); name != "entry" && got != 2 {
				t.Fatalf("got %d replicas in sync, want 2", got)
			}
		})
	}
}

func TestPausedPrimaryRemovesNoReplica(t *testing.T) { // C3
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.now = c.now.Add(5 * time.Second) // all processes were paused
	c.advance(600 * time.Millisecond)
	if len(c.proposed) > 0 {
		t.Fatalf("got proposals %+v, want none", c.proposed)
	}
}

// A secondary has more time to acknowledge a large entry.
func TestLargeEntryHasLongerTimeout(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		size           int
		keeps, removes time.Duration
	}{
		"small": {10, 800 * time.Millisecond, 1200 * time.Millisecond},
		"large": {8 << 20, 1800 * time.Millisecond, 3200 * time.Millisecond},
	} {
		c := newCluster(t, 3)
		c.waitUntilServing("n1")
		c.hold = func(from partition.NodeID, e Envelope) bool { return from == "n3" && e.Message.Kind == Ack }
		c.do("n1", c.operation("put", Put, "k", strings.Repeat("v", test.size)))
		c.advance(test.keeps)
		if len(c.proposed) > 0 {
			t.Errorf("%s: got proposals %+v within %v, want none", name, c.proposed, test.keeps)
		}
		c.advance(test.removes - test.keeps)
		if len(c.proposed) == 0 {
			t.Errorf("%s: got no proposal within %v, want the removal of n3", name, test.removes)
		}
	}
}

// The primary sends nothing in an epoch before that epoch is on its disk. So no replica can have
// replied.
func TestStalledDiskRemovesNoReplica(t *testing.T) { // C3
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.acceptChanges = false
	c.nodes["n1"].stalled = true
	c.configure(func(*partition.Configuration) {})
	c.advance(3 * time.Second)
	c.nodes["n1"].stalled = false
	c.settle()
	c.advance(time.Second)
	if len(c.proposed) > 0 {
		t.Errorf("got proposals %+v, want none", c.proposed)
	}
}

// cutOff cuts every link between two nodes.
func (c *cluster) cutOff(a, b partition.NodeID) {
	c.cut[[2]partition.NodeID{a, b}] = true
	c.cut[[2]partition.NodeID{b, a}] = true
}

// Without coordinators, the primary loses the links to both secondaries for a moment, and proposes
// their removal. When the links are back, writes continue, whether or not the primary knows that no
// coordinator received the proposal.
func TestWritesContinueWhenSecondariesRespondAgain(t *testing.T) { // C1, C2
	t.Parallel()
	for name, known := range map[string]bool{"proposal not sent": true, "proposal possibly sent": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 3)
			c.waitUntilServing("n1")
			c.acceptChanges = false
			c.dropChanges = known
			c.cutOff("n1", "n2")
			c.cutOff("n1", "n3")
			c.advance(1100 * time.Millisecond)
			if len(c.proposed) == 0 {
				t.Fatal("got no proposal to remove the secondaries")
			}
			clear(c.cut)
			c.advance(time.Second)
			c.do("n1", c.operation("put", Put, "k", "v"))
			c.want("put", Done)
			c.do("n1", c.operation("get", Get, "k", ""))
			c.want("get", Found)
			c.acceptChanges = true
			c.dropChanges = false
			c.advance(time.Second)
			if got := len(c.m.Partitions[0].Replicas); got != 3 {
				t.Errorf("got %d replicas in sync once the coordinators are back, want 3: %+v", got, c.m.Partitions[0])
			}
		})
	}
}

// clusterAddingLearner returns a cluster in which the addition of the learner n3 is in flight.
func clusterAddingLearner(t *testing.T, drop bool) *cluster {
	t.Helper()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.configure(func(conf *partition.Configuration) { conf.Replicas = conf.Replicas[:2] })
	c.acceptChanges = false
	c.dropChanges = drop
	c.advance(500 * time.Millisecond)
	if !slices.ContainsFunc(c.proposed, func(p partition.Change) bool { return len(p.Replicas) == 3 }) {
		t.Fatalf("got proposals %+v, want one that adds n3", c.proposed)
	}
	return c
}

func TestChangeThatWasNotSentIsWithdrawn(t *testing.T) { // C1
	t.Parallel()
	c := clusterAddingLearner(t, true)
	c.kill("n3")
	c.advance(time.Second)
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.want("put", Done)
	c.dropChanges = false
	c.advance(time.Second)
	if c.nodes["n1"].group.replicas[0].change != nil {
		t.Error("the addition of a failed learner is in flight")
	}
}

// The first proposal may have been sent, later ones were not. So the map may have the learner in
// sync.
func TestChangeThatMayBeSentStaysInFlight(t *testing.T) { // C1
	t.Parallel()
	c := clusterAddingLearner(t, false)
	c.dropChanges = true
	c.advance(400 * time.Millisecond)
	c.nodes["n3"].stalled = true
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.wantNoResponse("put")
	c.nodes["n3"].stalled = false
	c.settle()
	c.want("put", Done)
}

// A learner has a read grant from when it was in sync. While its addition is in flight, commits
// need its acknowledgement. When the change is withdrawn, they wait for the expiry of the grant again.
func TestGrantBindsAfterChangeIsWithdrawn(t *testing.T) { // C1, C3
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.acceptChanges = false
	c.configure(func(conf *partition.Configuration) { conf.Replicas = conf.Replicas[:2] })
	r := c.nodes["n1"].group.replicas[0]
	r.proposeChange(slices.Clone(c.m.Partitions[0].Replicas), "n1", "adds n3", addsReplicas)
	r.change.Replicas = append(r.change.Replicas, c.m.Partitions[0].Learners...)
	r.grants = issuedGrants{{node: "n3", epoch: 1, holder: c.nodes["n3"].self.Incarnation, until: c.now.Add(time.Second)}}
	r.updateCommitBlock()
	if r.commitsBlockedUntil != 0 {
		t.Fatal("commits are blocked by the grant of a replica whose acknowledgement they need")
	}
	c.nodes["n1"].group.ChangeNotSent(c.now, r.change.Change)
	if r.change != nil || r.commitsBlockedUntil == 0 {
		t.Errorf("got change %v, commits blocked until %v; want none, and the expiry of n3's grant", r.change, r.commitsBlockedUntil)
	}
}
