package replica

import (
	"fmt"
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
	r.proposeChange(slices.Clone(c.m.Partitions[0].Replicas), "n1", "adds n3")
	r.change.Replicas = append(r.change.Replicas, c.m.Partitions[0].Learners...)
	r.grants.issued = []issuedGrant{{node: "n3", epoch: 1, holder: c.nodes["n3"].self.Incarnation, until: c.now.Add(time.Second)}}
	r.updateCommitBlock()
	if r.commitsBlockedUntil != 0 {
		t.Fatal("commits are blocked by the grant of a replica whose acknowledgement they need")
	}

	c.nodes["n1"].group.ChangeNotSent(c.now, r.change.Change)
	if r.change != nil || r.commitsBlockedUntil == 0 {
		t.Errorf("got change %v, commits blocked until %v; want none, and the expiry of n3's grant", r.change, r.commitsBlockedUntil)
	}
}

func TestReplicaRemovedTwiceBacksOff(t *testing.T) { // K3
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")

	for range 2 {
		c.configure(func(conf *partition.Configuration) { conf.Replicas = conf.Replicas[:2] })
		c.settle()
		if c.m.Partitions[0].InSync("n3") {
			t.Fatal("n3 is in sync again at once")
		}
		c.advance(time.Second)
	}
	if c.m.Partitions[0].InSync("n3") {
		t.Fatal("n3 is in sync again 1 s after its second removal")
	}

	c.advance(5 * time.Second)
	if !c.m.Partitions[0].InSync("n3") {
		t.Fatal("n3 is not in sync 6 s after its second removal")
	}
}

// The backoff is for replicas that come and go. A restarted node was down for long enough.
func TestRestartEndsBackoff(t *testing.T) { // K3
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")

	for range 4 { // the backoff is 20 s then
		c.configure(func(conf *partition.Configuration) { conf.Replicas = conf.Replicas[:2] })
		c.advance(time.Second)
	}
	if c.m.Partitions[0].InSync("n3") {
		t.Fatal("n3 is in sync again 1 s after its fourth removal")
	}

	c.restart("n3")
	c.advance(4 * time.Second)
	if !c.m.Partitions[0].InSync("n3") {
		t.Fatal("n3 is not in sync 4 s after its restart")
	}
}

// disconnectN3Twice cuts n3's link to n1 twice, for long enough that n3 is removed.
func (c *cluster) disconnectN3Twice() {
	c.t.Helper()
	for range 2 {
		c.cut[[2]partition.NodeID{"n3", "n1"}] = true
		c.advance(1500 * time.Millisecond)
		delete(c.cut, [2]partition.NodeID{"n3", "n1"})
		c.advance(time.Second)
	}
}

func TestFlappingReplicaBacksOff(t *testing.T) { // K3
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.disconnectN3Twice()
	if c.m.Partitions[0].InSync("n3") {
		t.Fatal("n3 is in sync 1 s after its second removal within a minute")
	}
	c.advance(time.Minute)
	if !c.m.Partitions[0].InSync("n3") {
		t.Fatal("n3 is not in sync a minute later")
	}
}

// Below min-in-sync nothing commits without the replica, so there is no backoff.
func TestNoBackoffBelowMinInSync(t *testing.T) { // K3
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.kill("n2")
	c.advance(time.Second)
	c.disconnectN3Twice()
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.advance(time.Second)
	c.want("put", Done)
}

// Each acknowledgement of the learner arrives after the next commit. The wait for it ends if it fails (K2).
func TestLearnerThatIsOneEntryBehindIsAdded(t *testing.T) {
	t.Parallel()
	for _, fails := range []bool{false, true} {
		c := newCluster(t, 4)
		c.waitUntilServing("n1")
		c.hold = func(from partition.NodeID, e Envelope) bool { return from == "n4" && e.Message.Kind == Ack }
		c.addLearner("n4")

		for i := 0; i < 40 && !c.m.Partitions[0].InSync("n4"); i++ {
			late := c.held
			c.held = nil
			c.do("n1", c.operation(fmt.Sprint(i), Put, "k", "v"))
			if _, hasResponse := c.responses[fmt.Sprint(i)]; fails && !hasResponse {
				c.advance(learnerWait + 25*time.Millisecond)
				c.want(fmt.Sprint(i), Done)
				break
			}
			for _, d := range late {
				c.deliver(d)
			}
			c.advance(25 * time.Millisecond)
		}

		if got := c.m.Partitions[0].InSync("n4"); got == fails {
			t.Errorf("learner fails: %t; in sync after 1 s: %t", fails, got)
		}
	}
}

// A primary that has restarted knows of no commit, so it has no commit to tell a learner about.
func TestLearnerIsComparedAgainAlthoughNothingIsCommitted(t *testing.T) { // K2
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")

	c.acceptChanges = false
	c.setPrimary("n1", "n1")
	c.kill("n3")
	c.kill("n1")
	c.restart("n1")
	c.advance(2 * time.Second)
	c.configure(func(*partition.Configuration) {})
	epoch := c.m.Partitions[0].Epoch

	// The learner acknowledges in the new epoch before the logs are compared.
	ack := Message{Kind: Ack, Epoch: epoch}
	c.deliver(delivery{c.nodes["n2"].self, Envelope{To: "n1", Message: ack}})

	c.acceptChanges = true
	c.advance(2 * time.Second)
	if !c.m.Partitions[0].InSync("n2") {
		t.Fatal("n2 has all entries, but is not in sync after 2 s")
	}
}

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

	p := c.m.Partitions[0]
	if p.Primary != "n4" {
		t.Errorf("got primary %q, want n4", p.Primary)
	}
	if len(p.Replicas) != 3 {
		t.Errorf("got replicas %v, want three", p.Replicas)
	}
	if !p.IsLearner("n1") {
		t.Errorf("got learners %v, want n1 among them", p.Learners)
	}
}
