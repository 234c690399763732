package replica

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// Beacons are due all the time, and they or their replies take 250 ms. The primary keeps its lease,
// and the secondary its grant: neither side forgets beacons whose replies are on the way.
func TestFrequentBeaconsKeepLeasesAndGrants(t *testing.T) { // L1, L3, L6
	t.Parallel()
	for name, late := range map[string]MessageKind{"replies": BeaconReplyMessage, "beacons": BeaconMessage} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := clusterWithGrants(t, 3)
			c.hold = func(_ partition.NodeID, e Envelope) bool { return e.Message.Kind == late }

			type onWay struct {
				delivery
				arrives Time
			}
			var way []onWay
			sent := 0

			for end := c.now.Add(3 * time.Second); c.now < end; c.now = c.now.Add(2 * time.Millisecond) {
				for _, d := range c.held {
					way = append(way, onWay{d, c.now.Add(250 * time.Millisecond)})
				}
				sent += len(c.held)
				c.held = nil
				for len(way) > 0 && way[0].arrives <= c.now {
					c.deliver(way[0].delivery)
					way = way[1:]
				}

				c.nodes["n1"].group.SetBackpressure(c.now, 0) // any input advances the executor group's clock
				c.nodes["n1"].group.beacons.due = true
				c.settle()
				if !c.nodes["n1"].view.MayRead(c.now) {
					t.Fatalf("n1 lost its lease while %d %s are on the way", len(way), name)
				}
				if left := end.Sub(c.now); left < time.Second && !c.mayRead("n2") {
					t.Fatalf("n2 lost its grant while %d %s are on the way", len(way), name)
				}
			}

			if most := 2 * int(3*time.Second/minBeaconInterval); sent > most {
				t.Errorf("got %d %s in 3 s, want at most %d", sent, name, most)
			}
		})
	}
}

func TestReadNeedsLeasesFromAllInSync(t *testing.T) { // L3
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")

	c.acceptChanges = false
	c.cut[[2]partition.NodeID{"n3", "n1"}] = true
	c.advance(1100 * time.Millisecond)
	if v := c.nodes["n1"].view; v.MayRead(c.now) {
		t.Fatal("n1 may read without n3's lease")
	}

	clear(c.cut)
	c.advance(300 * time.Millisecond)
	if v := c.nodes["n1"].view; !v.MayRead(c.now) {
		t.Fatal("n1 may not read although it has all leases")
	}
}

func TestLeaseCountsFromBeaconSendTime(t *testing.T) { // L3
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")

	c.hold = func(from partition.NodeID, e Envelope) bool {
		return from == "n3" && e.Message.Kind == BeaconReplyMessage
	}
	c.acceptChanges = false
	c.advance(900 * time.Millisecond)

	c.hold = nil
	for _, d := range c.held {
		c.deliver(d)
	}
	v := c.nodes["n1"].view
	if limit := c.now.Add(time.Second); v.LeaseUntil() >= limit {
		t.Fatalf("got a lease until %d, want it to expire before %d", v.LeaseUntil(), limit)
	}
}

func TestReplyToBeaconBeforeTakeoverDoesNotCount(t *testing.T) { // L3
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.hold = func(from partition.NodeID, e Envelope) bool {
		return from == "n3" && e.Message.Kind == BeaconReplyMessage
	}
	c.advance(300 * time.Millisecond)
	early := c.held

	c.configure(func(conf *partition.Configuration) { conf.Primary = "n2" })
	c.settle()
	c.now = c.now.Add(time.Millisecond)
	c.configure(func(conf *partition.Configuration) { conf.Primary = "n1" })
	c.settle()
	r := c.nodes["n1"].group.replicas[0]
	if len(early) == 0 || r.role < Comparing {
		t.Fatalf("got %d held replies, n1 %v; want some, and comparing", len(early), r.role)
	}

	for _, d := range early {
		c.deliver(d)
	}
	if pr := r.progressOf("n3"); pr.lease.until != 0 {
		t.Fatal("the reply to a beacon from before the takeover gave a lease")
	}
}

func TestCheckLeaseExpiresResponse(t *testing.T) { // L3, W5
	t.Parallel()
	a := Response{Outcome: Found, Leased: true, LeaseUntil: 10}
	if got := a.CheckLease(9).Outcome; got != Found {
		t.Fatalf("before the lease expires: got outcome %v, want Found", got)
	}
	if got := a.CheckLease(10).Outcome; got != LeaseExpired {
		t.Fatalf("when the lease expires: got outcome %v, want LeaseExpired", got)
	}
}

// The reply to a beacon arrives at the next incarnation of its sender. It must match none of its
// beacons.
func TestReplyToEarlierIncarnationDoesNotCount(t *testing.T) { // L3
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.hold = func(from partition.NodeID, e Envelope) bool {
		return from == "n3" && e.Message.Kind == BeaconReplyMessage
	}
	c.advance(2 * time.Second)
	early := c.held

	c.kill("n1")
	c.restart("n1")
	for range 200 {
		if c.status("n1").Role >= Comparing {
			break
		}
		c.advance(25 * time.Millisecond)
	}
	c.advance(300 * time.Millisecond)

	for _, d := range early {
		c.deliver(d)
	}
	if pr := c.nodes["n1"].group.replicas[0].progressOf("n3"); pr.lease.until != 0 {
		t.Fatal("the reply to a beacon of an earlier incarnation gave a lease")
	}
}

// An old primary that does not learn of its successor keeps sending beacons. They must not extend
// the promise to it.
func TestClaimOfOldPrimaryIsRejected(t *testing.T) { // L4
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.nodes["n1"].withoutMap = true
	c.hold = func(_ partition.NodeID, e Envelope) bool { return e.To == "n1" }
	c.configure(func(conf *partition.Configuration) { conf.Primary = "n2" })
	c.advance(c.nodes["n2"].group.cfg.Timings.Promise + 100*time.Millisecond)
	if role := c.status("n2").Role; role < Comparing {
		t.Fatalf("n2 is %v, want its wait for the promise to n1 to be over", role)
	}
}

// A release ends the promises to earlier primaries, not the promise to a later one.
func TestReleaseKeepsPromiseToLaterPrimary(t *testing.T) { // L4
	t.Parallel()
	c := clusterWithGrants(t, 3)
	c.move(partition.Move{Primary: "n2"})
	c.advance(400 * time.Millisecond)
	if role := c.status("n2").Role; role != Serving {
		t.Fatalf("n2 is %v, want serving", role)
	}

	c.move(partition.Move{})
	c.hold = func(from partition.NodeID, e Envelope) bool { return from == "n2" && e.Message.Kind == ReleasePromise }
	c.configure(func(conf *partition.Configuration) { conf.Primary = "n3" })
	c.nodes["n3"].group.Step(c.now, c.nodes["n1"].self, &Message{Kind: ReleasePromise, Epoch: c.m.Partitions[0].Epoch, Last: entry.Position{Epoch: 1}})
	c.settle()
	if role := c.status("n3").Role; role != Waiting {
		t.Fatalf("n3 is %v, want waiting: n2 may still read", role)
	}
}

// A primary that did not finish waiting does not know whether earlier leases have expired.
func TestPrimaryThatNeverTookOverReleasesNothing(t *testing.T) { // L4
	t.Parallel()
	c := clusterWithGrants(t, 3)
	c.hold = func(from partition.NodeID, e Envelope) bool { return from == "n1" && e.Message.Kind == ReleasePromise }
	c.configure(func(conf *partition.Configuration) { conf.Primary = "n2" })
	c.configure(func(conf *partition.Configuration) { conf.Primary = "n3" })
	c.settle()
	if role := c.status("n3").Role; role != Waiting {
		t.Fatalf("n3 is %v, want waiting: n1 may still read", role)
	}
}

// n2 takes over from n1, which does not learn of it. The map makes n1 primary again, and n2
// promises it the partition again. From then on n2's release must not end other nodes' promises to
// n1.
func TestReleaseAfterNewPromiseCoversOnlySender(t *testing.T) { // L4
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.advance(time.Second)
	c.acceptChanges = false

	apart := func(from, to partition.NodeID) bool {
		return (from == "n1" && to == "n2") || (from == "n2" && to == "n1")
	}
	c.hold = func(from partition.NodeID, e Envelope) bool { return apart(from, e.To) }
	c.advance(time.Second) // most of n2's promise to n1 has passed

	c.nodes["n1"].withoutMap = true
	c.hold = func(from partition.NodeID, e Envelope) bool { return apart(from, e.To) || e.To == "n1" }
	c.configure(func(conf *partition.Configuration) { conf.Primary = "n2" })
	c.settle()
	late := slices.IndexFunc(c.held, func(d delivery) bool { // n1's last beacon, which n3 has replied to
		b := d.env.Message.Beacon
		sent := c.nodes["n1"].group.beacons.sent["n2"]
		return d.env.To == "n2" && b != nil && b.ID == sent[len(sent)-1].id
	})
	for c.status("n2").Role < Comparing {
		c.advance(25 * time.Millisecond)
	}

	c.configure(func(conf *partition.Configuration) { conf.Primary = "n1" })
	c.settle()
	c.hold = func(from partition.NodeID, e Envelope) bool {
		return e.To == "n1" && e.Message.Kind != BeaconReplyMessage
	}
	c.deliver(c.held[late])
	c.settle()
	if !c.nodes["n1"].view.MayRead(c.now) {
		t.Fatal("n1 has no lease")
	}

	c.hold = func(_ partition.NodeID, e Envelope) bool { return e.To == "n1" }
	c.configure(func(conf *partition.Configuration) {
		conf.Primary = "n3"
		conf.Replicas = conf.Replicas[1:]
	})
	c.settle()
	if role := c.status("n3").Role; role != Waiting {
		t.Fatalf("n3 is %v, want waiting: n1 may still read", role)
	}
}

func TestReleaseEndsTakeoverWait(t *testing.T) { // L4
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.configure(func(conf *partition.Configuration) { conf.Primary = "n2" })
	c.settle()
	if c.nodes["n1"].view.Serving {
		t.Fatal("the old primary still serves")
	}
	if !c.status("n2").Serving {
		t.Fatalf("n2 is %v after the release, want serving", c.status("n2").Role)
	}
}

func TestReleaseEndsOnlyPromiseToSender(t *testing.T) { // L4
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	r := c.nodes["n3"].group.replicas[0]
	r.promises.give(c.nodes["n2"].self, 1, r.group.now, time.Second)
	c.configure(func(conf *partition.Configuration) { conf.Primary = "n3" })
	c.settle()
	if role := c.status("n3").Role; role != Waiting {
		t.Fatalf("n3 is %v, want waiting: n2 has a promise", role)
	}
}

func TestReleaseOfAnotherEpochDoesNotCount(t *testing.T) { // L4
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")

	c.hold = func(_ partition.NodeID, e Envelope) bool { return e.Message.Kind == ReleasePromise }
	c.configure(func(conf *partition.Configuration) { conf.Primary = "n2" })
	c.settle()
	c.configure(func(*partition.Configuration) {})

	c.hold = nil
	held := c.held[0]
	c.nodes["n1"].down = true
	c.deliver(held)
	c.settle()
	if role := c.status("n2").Role; role != Waiting {
		t.Fatalf("n2 is %v after a release of an earlier epoch, want waiting", role)
	}
}

// A promise lasts G/L times as long as the sender's lease, whatever the timings are.
func TestPromiseLengthFollowsLease(t *testing.T) { // L2
	t.Parallel()
	c := newCluster(t, 3)
	timings := DefaultTimings()
	timings.Lease = 20 * time.Second
	timings.Promise = 25 * time.Second
	group := NewExecutorGroup(Config{
		Self: c.nodes["n2"].self, Timings: timings, StartedAt: c.now,
		Host: &testNode{},
	})
	group.SetMap(c.now, c.m)

	for id, lease := range []time.Duration{20 * time.Second, time.Second + 1, 21 * time.Second} {
		group.replicas[0].promises.given = nil
		group.Step(c.now, c.nodes["n1"].self, &Message{Kind: BeaconMessage, Beacon: &Beacon{
			ID: uint64(id), Lease: lease, Claims: []Claim{{Epoch: 1}},
		}})

		var got time.Duration
		for _, p := range group.replicas[0].promises.given {
			got = p.until.Sub(c.now)
		}
		want := time.Duration(0) // a lease longer than this node's own gets no promise
		if lease <= timings.Lease {
			want = (lease*5 + 3) / 4
		}
		if got != want {
			t.Errorf("lease of %v: got a promise for %v, want %v", lease, got, want)
		}
	}
}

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

	began := n2.group.replicas[0].takeover.startedAt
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

	// Apart from that grant, n3 now meets every condition for its promotion.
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
	if end := c.nodes["n1"].group.replicas[0].grants.lastExpiry(); end > c.now {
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

	r.grants.dropReturned(c.nodes["n2"].self, was.beaconID-1)
	r.grants.dropReturned(c.nodes["n2"].self, was.beaconID)
	if r.grants.to("n2") != was {
		t.Fatal("a reply to an older beacon returned the grant")
	}

	r.grants.dropReturned(c.nodes["n2"].self, was.beaconID+1)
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

// A removed secondary with a stalled disk returns its grant with the reply to a beacon. Commits
// continue then.
func TestReturnedGrantDoesNotBlockCommits(t *testing.T) { // C3, L6
	t.Parallel()
	c := clusterWithGrants(t, 3)
	c.nodes["n3"].stalled = true // so it does not acknowledge anything in the new epoch
	c.configure(func(conf *partition.Configuration) { conf.Replicas = conf.Replicas[:2] })

	began := c.now
	r := c.nodes["n1"].group.replicas[0]
	c.do("n1", c.operation("put", Put, "k", "v"))
	back := Time(0)
	for c.now < began.Add(3*time.Second) {
		if out := r.grants.index("n3") >= 0; !out && back == 0 {
			back = c.now
			t.Logf("grant returned after %v, commits blocked for another %v", c.now.Sub(began), r.commitsBlockedUntil.Sub(c.now))
		}
		if _, ok := c.responses["put"]; ok {
			break
		}
		c.advance(25 * time.Millisecond)
	}

	if c.now.Sub(back) > 100*time.Millisecond {
		t.Fatalf("the grant was returned after %v, and commits continued after %v; want at most 100 ms later", back.Sub(began), c.now.Sub(began))
	}
}

// The reply to the beacon arrives before the first acknowledgement of the epoch.
func TestGrantMayReturnBeforeFirstAckOfEpoch(t *testing.T) { // C3, L6
	t.Parallel()
	c := clusterWithGrants(t, 3)
	c.acceptChanges = false
	c.hold = func(from partition.NodeID, e Envelope) bool {
		return from == "n3" && e.Message.Kind == Ack
	}

	c.configure(func(conf *partition.Configuration) { conf.Replicas = conf.Replicas[:2] })
	began := c.now
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.advance(300 * time.Millisecond)

	c.hold = nil
	for _, d := range c.held {
		c.deliver(d)
	}
	c.advance(50 * time.Millisecond)
	if _, ok := c.responses["put"]; !ok {
		r := c.nodes["n1"].group.replicas[0]
		t.Fatalf("got no response after %v: commits are blocked for another %v by grants %v", c.now.Sub(began), r.commitsBlockedUntil.Sub(c.now), r.grants)
	}
}

// A beacon arrives twice, the second time after its reply was forgotten. Grants do not count from
// the second reply.
func TestDuplicateOfForgottenBeaconExtendsNoGrant(t *testing.T) { // L6
	t.Parallel()
	c := clusterWithGrants(t, 3)
	n1 := c.nodes["n1"]
	n2 := c.nodes["n2"]
	id := n1.group.beacons.lastID
	conf := c.m.Partitions[0]
	beacon := func(id, lastReply uint64, grant time.Duration) {
		n2.group.Step(c.now, n1.self, &Message{Kind: BeaconMessage, Beacon: &Beacon{
			ID: id, Lease: time.Second, LastReply: lastReply, Claims: []Claim{{Epoch: conf.Epoch, Grant: grant}},
		}})
	}

	x := id + 1
	beacon(x, 0, 0) // the reply is sent now
	// n1 sends y now. It has the reply to x, and a lease for 1 s.
	y := x + 2
	d := time.Second
	out := c.now.Add(n1.group.promiseDuration(d))

	c.now = c.now.Add(2 * time.Second) // the other beacons are late
	beacon(x+1, 0, 0)                  // x is forgotten
	beacon(x, 0, 0)                    // duplicate
	beacon(y, x, d)
	if c.mayRead("n2") {
		t.Fatalf("got a grant for another %v, want none: for the primary it expired %v ago", n2.view.GrantUntil().Sub(c.now), c.now.Sub(out))
	}
}

// clusterWithGrantsAndEntries returns a cluster with grants and 20 more entries in every log.
func clusterWithGrantsAndEntries(t *testing.T) *cluster {
	t.Helper()
	c := clusterWithGrants(t, 3)
	for i := range 20 {
		c.do("n1", c.operation(fmt.Sprint("w", i), Put, fmt.Sprint("k", i), "v"))
	}
	c.advance(100 * time.Millisecond)
	return c
}

// A secondary lost the end of its log. It has the no-op entry, but not all committed entries. The
// keys of the missing ones would look clean.
func TestGrantNeedsAllCommittedEntries(t *testing.T) { // L6, T1
	t.Parallel()
	c := clusterWithGrantsAndEntries(t)
	r := c.nodes["n1"].group.replicas[0]
	c.kill("n3")
	n3 := c.nodes["n3"]
	n3.disk = n3.disk[:len(n3.disk)-10]
	c.hold = func(from partition.NodeID, e Envelope) bool { // n3 gets no entries, only the comparison of the logs
		return from == "n1" && e.To == "n3" && e.Message.Kind == Append && len(e.Message.Entries) > 0
	}
	c.restart("n3")

	for range 40 {
		c.advance(25 * time.Millisecond)
		pr := r.progressOf("n3")
		last := n3.group.replicas[0].log.last().Sequence
		if c.mayRead("n3") && pr.inSync && last < r.committed && n3.view.DirtyKeys.IsClean([]byte("k19")) {
			t.Fatalf("n3 may read k19 with a log up to %d, want %d (match %d, no-op entry %d)", last, r.committed, pr.match, r.takeover.noopSequence)
		}
	}
}

// A primary sends a beacon as soon as the new epoch is on disk, not an interval later.
func TestContinuingPrimarySendsBeaconAtOnce(t *testing.T) { // C6, L1
	t.Parallel()
	c := clusterWithGrants(t, 3)
	n := 0
	c.hold = func(from partition.NodeID, e Envelope) bool {
		if from == "n1" && e.To == "n2" && e.Message.Kind == BeaconMessage {
			n++
			t.Logf("beacon with %d claims", len(e.Message.Beacon.Claims))
		}
		return false
	}

	c.configure(func(conf *partition.Configuration) { conf.Replicas = conf.Replicas[:2] })
	c.settle()
	if n == 0 {
		t.Fatal("got no beacon in the new epoch")
	}
}

// An operator makes an eligible replica primary. It adds a replica, and hands over before the
// grants that it does not know of have expired. Its successor must wait for them too.
func TestUnknownGrantsBindNextPrimary(t *testing.T) { // L4, L6
	t.Parallel()
	c := clusterWithGrants(t, 4)
	c.acceptChanges = false

	set := func(primary partition.NodeID, replicas, learners []partition.NodeID) {
		list := func(ids []partition.NodeID) (out []partition.Replica) {
			for _, id := range ids {
				out = append(out, partition.Replica{Node: id, Store: c.nodes[id].self.Store})
			}
			return out
		}
		m := *c.m
		m.Version++
		conf := m.Partitions[0]
		conf.Epoch++
		conf.Primary = primary
		conf.Replicas = list(replicas)
		conf.Learners = list(learners)
		m.Partitions = []partition.Configuration{conf}
		c.m = &m
		for _, n := range c.sorted() {
			if !n.down && !n.withoutMap {
				n.group.SetMap(c.now, c.m)
			}
		}
	}

	type ids = []partition.NodeID
	// n2 is removed and stays eligible. Its promise to n1 expires. n4 is a learner.
	c.cut[[2]partition.NodeID{"n2", "n1"}] = true
	c.cut[[2]partition.NodeID{"n1", "n2"}] = true
	c.cut[[2]partition.NodeID{"n4", "n1"}] = true
	c.cut[[2]partition.NodeID{"n1", "n4"}] = true
	set("n1", ids{"n1", "n3"}, ids{"n2", "n4"})
	c.advance(1500 * time.Millisecond)
	for was := c.nodes["n3"].view.GrantUntil(); c.nodes["n3"].view.GrantUntil() == was; {
		c.advance(25 * time.Millisecond)
	}

	c.kill("n1")
	c.isolate("n3")
	c.m.Partitions[0].MinInSync = 1       // the replicas get the number with the next epoch
	set("n2", ids{"n2"}, ids{"n3", "n4"}) // the operator's recovery
	r := c.nodes["n2"].group.replicas[0]
	for len(c.proposed) == 0 || c.proposed[len(c.proposed)-1].Primary != "n2" {
		c.advance(25 * time.Millisecond)
	}

	t.Logf("n2 proposes %v; unknown grants last for %v; n3 may read: %t",
		c.proposed[len(c.proposed)-1].Replicas, r.grants.unknownUntil.Sub(c.now), c.mayRead("n3"))
	set("n2", ids{"n2", "n4"}, ids{"n3"})
	c.advance(25 * time.Millisecond)
	set("n4", ids{"n4"}, ids{"n2", "n3"}) // the handover

	for range 80 {
		if c.status("n4").Serving {
			t.Logf("n4 serves; n3's grant lasts for %v", c.nodes["n3"].view.GrantUntil().Sub(c.now))
			c.do("n4", c.operation("put", Put, "k", "new"))
			if _, ok := c.responses["put"]; ok && c.mayRead("n3") && c.nodes["n3"].view.DirtyKeys.IsClean([]byte("k")) {
				t.Fatal("n4 acknowledged a write while n3, which lacks it, may read the key")
			}
			return
		}
		c.advance(25 * time.Millisecond)
	}
	t.Fatal("n4 does not serve after 2 s")
}

// A waiting primary skips an epoch. Another primary may have given grants in it.
func TestSkippedEpochWhileWaitingRenewsUnknownGrants(t *testing.T) { // L6
	t.Parallel()
	c := clusterWithGrants(t, 3)
	c.acceptChanges = false
	c.nodes["n2"].stalled = true // n2 keeps waiting, because its epoch is not on disk
	c.configure(func(conf *partition.Configuration) { conf.Primary = "n2" })
	c.nodes["n2"].withoutMap = true
	c.isolate("n2")

	c.configure(func(conf *partition.Configuration) {
		conf.Primary = "n1"
		conf.Replicas = append(conf.Replicas[:1:1], conf.Replicas[2])
	})
	c.advance(3 * time.Second) // n1 serves, and gives n3 a grant

	c.nodes["n2"].withoutMap = false
	c.configure(func(conf *partition.Configuration) { // an operator's recovery
		conf.Primary = "n2"
		conf.Replicas = []partition.Replica{{Node: "n2", Store: 102}}
	})

	r := c.nodes["n2"].group.replicas[0]
	if r.role != Waiting || r.grants.unknownUntil <= c.now {
		t.Fatalf("n2 is %v in epoch %d, and unknown grants last for %v; want waiting, and unknown grants",
			r.role, r.conf.Epoch, r.grants.unknownUntil.Sub(c.now))
	}
}

// A handover and a registration can share one Raft batch, so the successor often misses one epoch.
func TestMissedEpochsAndUnknownGrants(t *testing.T) { // L6
	t.Parallel()
	for missed, want := range map[partition.Epoch]bool{0: false, 1: false, 2: true} {
		c := clusterWithGrants(t, 3)
		c.configure(func(conf *partition.Configuration) {
			conf.Epoch += missed
			conf.Primary = "n2"
		})
		if got := c.nodes["n2"].group.replicas[0].grants.unknownUntil > c.now; got != want {
			t.Errorf("%d missed epochs: got unknown grants %t, want %t", missed, got, want)
		}
	}
}

// The missed epoch may have removed the replica, so that a lease did not need its promise.
func TestSolePrimaryThatMissedEpochWaits(t *testing.T) { // L6
	t.Parallel()
	c := clusterWithGrants(t, 3)
	c.configure(func(conf *partition.Configuration) {
		conf.Epoch++
		conf.Primary = "n2"
		conf.Replicas = conf.Replicas[1:2]
	})
	if c.nodes["n2"].group.replicas[0].grants.unknownUntil <= c.now {
		t.Error("got no wait, want a wait for unknown grants")
	}
}

// A new incarnation of a secondary gets no grant before its log has been compared.
func TestNoGrantToUncomparedIncarnation(t *testing.T) { // L6, W2
	t.Parallel()
	c := clusterWithGrantsAndEntries(t)
	r := c.nodes["n1"].group.replicas[0]
	c.kill("n3")

	// n1 learns the new epoch from n2 only. Between n1 and n3 only beacons arrive.
	c.nodes["n1"].withoutMap = true
	c.hold = func(from partition.NodeID, e Envelope) bool {
		data := e.Message.Kind != BeaconMessage && e.Message.Kind != BeaconReplyMessage
		return (data && (from == "n3" || e.To == "n3")) || (from == "n3" && e.To == "n1" && c.m.Partitions[0].Epoch != r.conf.Epoch)
	}

	n3 := c.nodes["n3"]
	n3.disk = n3.disk[:len(n3.disk)-10]
	c.acceptChanges = false
	c.restart("n3")
	op := c.operation("more", Put, "k0", "x")
	op.Epoch = 1
	c.do("n1", op)

	for range 40 {
		c.advance(25 * time.Millisecond)
		pr := r.progressOf("n3")
		if c.mayRead("n3") {
			t.Fatalf("n3 has a grant in epoch %d with a log up to %d, want %d; n1 knows its incarnation %v",
				r.conf.Epoch, n3.group.replicas[0].log.last().Sequence, r.committed, pr.incarnation)
		}
	}
}

// n5 is in the configuration and not yet in the map. It does not make up for n4, which is in the
// map and need not acknowledge.
func TestWaitsForAllNodesNeedsEachNodeInMap(t *testing.T) { // L6
	t.Parallel()
	c := clusterWithGrants(t, 4)
	r := c.nodes["n1"].group.replicas[0]
	r.progress = append(r.progress, &progress{node: "n5", inSync: true})
	if r.waitsForAllNodes(r.group.current) {
		t.Fatal("waitsForAllNodes: got true, want false, because of n4")
	}
}
