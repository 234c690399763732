package replica

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// clusterWithGrants returns a cluster of n nodes in which n2 and n3 have read grants.
func clusterWithGrants(t *testing.T, n int) *cluster {
	t.Helper()
	c := newCluster(t, n)
	c.waitUntilServing("n1")
	c.advance(600 * time.Millisecond)
	for _, id := range []partition.NodeID{"n2", "n3"} {
		if !c.nodes[id].view.MayReadClean(c.now) {
			t.Fatalf("%s has no grant: %+v", id, c.nodes[id].view)
		}
	}
	return c
}

func (c *cluster) mayRead(id partition.NodeID) bool { return c.nodes[id].view.MayReadClean(c.now) }

// isolate cuts a node off from all other nodes, and from the map.
func (c *cluster) isolate(id partition.NodeID) {
	for other := range c.nodes {
		c.cut[[2]partition.NodeID{id, other}] = true
		c.cut[[2]partition.NodeID{other, id}] = true
	}
	c.nodes[id].withoutMap = true
}

func TestGrantCountsFromAcknowledgedReply(t *testing.T) { // L6
	t.Parallel()
	c := clusterWithGrants(t, 3)
	repliedAt := c.now // the last reply of n2 that arrives
	c.cut[[2]partition.NodeID{"n2", "n1"}] = true
	c.advance(250 * time.Millisecond)
	if got := c.nodes["n2"].view.GrantUntil(); got > repliedAt.Add(c.nodes["n2"].group.cfg.Timings.Lease) {
		t.Fatalf("got a grant until %v after the last reply, want at most the lease", got.Sub(repliedAt))
	}
	c.acceptChanges = false
	c.advance(time.Second)
	if c.mayRead("n2") {
		t.Fatal("n2 may read although none of its replies arrives")
	}
}

func TestFirstBeaconGrantsNothing(t *testing.T) { // L6
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	if c.mayRead("n2") {
		t.Fatal("the first beacon gave a grant, although it acknowledges no reply")
	}
}

func TestUnappliedKeyIsDirty(t *testing.T) { // R1
	t.Parallel()
	c := clusterWithGrants(t, 3)
	clean := func() bool { return c.nodes["n2"].view.DirtyKeys.IsClean([]byte("k")) }
	c.nodes["n3"].stalled = true // nothing commits
	c.nodes["n2"].stalled = true
	c.do("n1", c.operation("put", Put, "k", "v"))
	if clean() {
		t.Fatal("the key is clean although its entry is in the log")
	}
	c.nodes["n2"].stalled = false
	c.settle()
	if clean() || !c.nodes["n2"].view.DirtyKeys.IsClean([]byte("another")) {
		t.Fatal("want the key of the acknowledged entry dirty, and another key clean")
	}
	c.nodes["n3"].stalled = false
	c.advance(100 * time.Millisecond)
	c.want("put", Done)
	if !clean() {
		t.Fatal("the key is dirty although its entry is applied")
	}
}

func TestTruncatedEntriesAreNotDirty(t *testing.T) { // R1, T2
	t.Parallel()
	c := clusterWithGrants(t, 3)
	c.nodes["n1"].stalled = true
	c.isolate("n2")
	c.do("n1", c.operation("put", Put, "k", "v"))
	r := c.nodes["n3"].group.replicas[0]
	if r.dirtyKeys.IsClean([]byte("k")) {
		t.Fatal("the key is clean although its entry is in the log")
	}
	r.truncateFrom(r.log.last().Sequence)
	if !r.dirtyKeys.IsClean([]byte("k")) {
		t.Fatal("the key is dirty although its entry was truncated")
	}
}

func TestHigherEpochEndsGrant(t *testing.T) { // L6
	t.Parallel()
	c := clusterWithGrants(t, 3)
	c.isolate("n1")
	c.configure(func(conf *partition.Configuration) { conf.Primary = "n2"; conf.Replicas = conf.Replicas[1:] })
	if c.mayRead("n3") {
		t.Fatal("n3 may read under a grant of an earlier epoch")
	}
}

func TestCommitWaitsForGrantOfRemovedReplica(t *testing.T) { // C3, L6
	t.Parallel()
	c := clusterWithGrants(t, 3)
	c.isolate("n3")
	c.configure(func(conf *partition.Configuration) { conf.Replicas = conf.Replicas[:2] })
	c.do("n1", c.operation("put", Put, "k", "v"))
	for c.mayRead("n3") {
		c.wantNoResponse("put")
		c.advance(25 * time.Millisecond)
	}
	c.wantNoResponse("put") // n3's clock may be slower
	c.advance(1250 * time.Millisecond)
	c.want("put", Done)
}

func TestCommitDoesNotWaitForReplicaThatKnowsItsRemoval(t *testing.T) { // L6
	t.Parallel()
	c := clusterWithGrants(t, 3)
	c.configure(func(conf *partition.Configuration) { conf.Replicas = conf.Replicas[:2] })
	c.settle()
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.want("put", Done)
}

func TestReleaseWaitsForGrants(t *testing.T) { // L4, L6
	t.Parallel()
	c := clusterWithGrants(t, 3)
	c.isolate("n3")
	c.configure(func(conf *partition.Configuration) { conf.Primary = "n2"; conf.Replicas = conf.Replicas[:2] })
	for c.mayRead("n3") {
		if c.status("n2").Role != Waiting {
			t.Fatalf("n2 is %v, want waiting: n3 may still read", c.status("n2").Role)
		}
		c.advance(25 * time.Millisecond)
	}
	c.waitUntilServing("n2")
}

func TestPrimaryFromOutsideWaitsForUnknownGrants(t *testing.T) { // L6
	t.Parallel()
	c := clusterWithGrants(t, 4)
	c.isolate("n3") // it keeps its grant
	c.kill("n1")
	c.configure(func(conf *partition.Configuration) {
		conf.Primary = "n2"
		conf.Replicas = conf.Replicas[1:2]
		conf.MinInSync = 1
	})
	// As after an operator's recovery: n2 was not in sync in the previous epoch.
	n2 := c.nodes["n2"]
	n2.group.replicas[0].stepDown()
	n2.group.replicas[0].startTakeover(nil)
	for n2.group.replicas[0].role < Committing {
		c.advance(25 * time.Millisecond)
	}
	began := n2.group.replicas[0].takeoverStartedAt
	for c.status("n2").Role != Serving {
		c.advance(25 * time.Millisecond)
	}
	if c.now < began.Add(n2.group.cfg.Timings.Promise) {
		t.Fatalf("n2 commits %v after its takeover began, want at least %v", c.now.Sub(began), n2.group.cfg.Timings.Promise)
	}
}

func TestLearnerWaitsForUnpromisedGrants(t *testing.T) { // L7
	t.Parallel()
	c := clusterWithGrants(t, 3)
	c.configure(func(conf *partition.Configuration) { conf.Replicas = conf.Replicas[:2] })
	c.cut[[2]partition.NodeID{"n3", "n1"}] = true // its promise expires
	c.advance(1500 * time.Millisecond)
	r := c.nodes["n1"].group.replicas[0]
	pr := r.progressOf("n3")
	if pr.lease.unpromisedUntil <= c.now {
		t.Fatal("unpromisedUntil does not cover the grant that n2 got without n3's promise")
	}
	pr.state = stateReplicate
	pr.knowsEpoch = true
	pr.match = r.log.last().Sequence
	pr.lease.until = c.now.Add(time.Second)
	if len(r.promotableLearners()) > 0 {
		t.Fatal("n3 is promotable although n2 has a grant without n3's promise")
	}
	pr.lease.unpromisedUntil = c.now
	if len(r.promotableLearners()) == 0 {
		t.Fatal("n3 is not promotable although all such grants have expired")
	}
}

func TestLateBeaconGrantsNothing(t *testing.T) { // L6
	t.Parallel()
	c := clusterWithGrants(t, 3)
	late := false
	c.hold = func(_ partition.NodeID, e Envelope) bool {
		return e.To == "n2" && e.Message.Kind == BeaconMessage && !late
	}
	for len(c.held) == 0 {
		c.advance(25 * time.Millisecond)
	}
	late = true
	c.nodes["n1"].group.BeginShutdown(c.now) // its next beacons recall the grants, long before the late one expires
	c.advance(25 * time.Millisecond)
	for _, d := range c.held {
		c.deliver(d)
	}
	if c.mayRead("n2") {
		t.Fatal("a late beacon renewed a grant that a newer one recalled")
	}
	if end := c.nodes["n1"].group.replicas[0].lastGrantExpiry(); end > c.now {
		t.Fatalf("n1 still counts a grant for %v, want none", end.Sub(c.now))
	}
}

// A learner that has caught up does not wait for grants to expire. The primary recalls them.
func TestLearnerIsAddedAfterGrantsAreRecalled(t *testing.T) { // L7
	t.Parallel()
	c := newCluster(t, 4)
	c.waitUntilServing("n1")
	c.advance(3 * time.Second)
	if !c.mayRead("n2") {
		t.Fatal("n2 has no grant")
	}
	c.addLearner("n4")
	c.settle()
	c.advance(200 * time.Millisecond)
	if !c.m.Partitions[0].InSync("n4") {
		t.Fatal("n4 is not in sync after 200 ms")
	}
	c.advance(time.Second)
	if !c.mayRead("n2") || !c.mayRead("n4") {
		t.Error("n2 or n4 has no grant 1 s after the learner was added")
	}
}

// Writes wait for the grant of a failed secondary, so a grant is no longer than its beacons need.
func TestWritesResumeSoonAfterSecondaryFails(t *testing.T) { // C3
	t.Parallel()
	for phase := time.Duration(0); phase < 250*time.Millisecond; phase += 25 * time.Millisecond {
		c := newCluster(t, 3)
		c.waitUntilServing("n1")
		c.advance(2*time.Second + phase)
		c.kill("n3")
		c.do("n1", c.operation("put", Put, "k", "v"))
		c.advance(750 * time.Millisecond)
		c.want("put", Done)
	}
}

func TestGrantExpiresWithLease(t *testing.T) { // L6
	t.Parallel()
	c := clusterWithGrants(t, 3)
	c.hold = func(from partition.NodeID, e Envelope) bool {
		return from == "n3" && e.Message.Kind == BeaconReplyMessage
	}
	for range 30 {
		c.advance(25 * time.Millisecond)
		lease := c.nodes["n1"].view.LeaseUntil()
		grant := c.nodes["n2"].view.GrantUntil()
		if c.nodes["n1"].view.SoleReplica || lease == 0 {
			t.Fatal("n1 needs no lease from n3")
		}
		if grant > lease {
			t.Fatalf("n2's grant expires %v after its primary's lease, want it to expire before", grant.Sub(lease))
		}
	}
}

// The holder's clock may be slower than the primary's.
func TestPrimaryCountsGrantLongerThanHolder(t *testing.T) { // L6
	t.Parallel()
	c := clusterWithGrants(t, 3)
	r := c.nodes["n1"].group.replicas[0]
	granted := r.issueGrant(r.progressOf("n2"), r.group.recipient("n2"), 1<<40)
	if granted == 0 {
		t.Fatal("issueGrant gave no grant")
	}
	out := r.grants.to("n2").until.Sub(r.group.now)
	timings := r.group.cfg.Timings
	if least := time.Duration(float64(granted) * float64(timings.Promise) / float64(timings.Lease)); out < least {
		t.Fatalf("the primary counts a grant of %v for %v, want at least %v", granted, out, least)
	}
}

func TestGrantDoesNotCountFromArrival(t *testing.T) { // L6
	t.Parallel()
	c := clusterWithGrants(t, 3)
	c.hold = func(_ partition.NodeID, e Envelope) bool { return e.To == "n2" && e.Message.Kind == BeaconMessage }
	c.advance(300 * time.Millisecond) // a beacon is on its way
	sent := c.now
	if len(c.held) == 0 {
		t.Fatal("n1 sent no beacon")
	}
	c.acceptChanges = false
	c.advance(900 * time.Millisecond)
	c.nodes["n2"].group.Step(c.now, c.held[0].from, &c.held[0].env.Message)
	timings := c.nodes["n2"].group.cfg.Timings
	if until := c.nodes["n2"].view.GrantUntil(); until > sent.Add(timings.Lease) {
		t.Fatalf("a beacon delayed by %v gave a grant for another %v", c.now.Sub(sent), until.Sub(c.now))
	}
}

func TestOlderReplyReturnsNoGrant(t *testing.T) { // L6
	t.Parallel()
	c := clusterWithGrants(t, 3)
	r := c.nodes["n1"].group.replicas[0]
	was := r.grants.to("n2")
	if was.until <= c.now {
		t.Fatal("n2 has no grant")
	}
	r.dropReturnedGrant(c.nodes["n2"].self, was.beaconID-1)
	r.dropReturnedGrant(c.nodes["n2"].self, was.beaconID)
	if r.grants.to("n2") != was {
		t.Fatal("a reply to an older beacon returned the grant")
	}
	r.dropReturnedGrant(c.nodes["n2"].self, was.beaconID+1)
	if out := r.grants.index("n2") >= 0; out {
		t.Fatal("the reply to a newer beacon without a grant did not return the grant")
	}
}

func TestShutdownRecallsGrantsInOneRound(t *testing.T) { // L4, L6
	t.Parallel()
	c := clusterWithGrants(t, 3)
	n1 := c.nodes["n1"]
	if n1.group.GrantsSettled(c.now) {
		t.Fatal("GrantsSettled is true while other nodes may read")
	}
	n1.group.BeginShutdown(c.now)
	c.settle()
	if c.mayRead("n2") || c.mayRead("n3") {
		t.Fatal("n2 or n3 may read after the grants were recalled")
	}
	if !n1.group.GrantsSettled(c.now) {
		t.Fatal("GrantsSettled is false although all grants were returned")
	}
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.want("put", Done) // n1 serves until the map has another primary
	c.setPrimary("n2", "n2", "n3")
	c.settle()
	if c.status("n2").Role != Serving {
		t.Fatalf("n2 is %v, want serving", c.status("n2").Role)
	}
}

func TestShutdownWaitsForUnreturnedGrant(t *testing.T) { // L4, L6
	t.Parallel()
	c := clusterWithGrants(t, 3)
	n1 := c.nodes["n1"]
	c.cut[[2]partition.NodeID{"n3", "n1"}] = true
	n1.group.BeginShutdown(c.now)
	c.settle()
	if n1.group.GrantsSettled(c.now) {
		t.Fatal("GrantsSettled is true although n3 has not replied")
	}
	c.advance(n1.group.cfg.Timings.Promise)
	if !n1.group.GrantsSettled(c.now) {
		t.Fatal("GrantsSettled is false although n3's grant has expired")
	}
}

func TestLearnerOnStoppingNodeIsNotAdded(t *testing.T) { // L4, K2
	t.Parallel()
	c := clusterWithGrants(t, 3)
	c.nodes["n3"].group.BeginShutdown(c.now)
	c.setPrimary("n1", "n1", "n2")
	c.advance(3 * time.Second)
	if c.m.Partitions[0].InSync("n3") {
		t.Fatal("n3 is in sync again, although it shuts down")
	}
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.want("put", Done)
}
