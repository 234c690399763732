package replica

import (
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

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
			t.Fatalf("n3 may read k19 with a log up to %d, want %d (match %d, no-op entry %d)", last, r.committed, pr.match, r.noopSequence)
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
		c.proposed[len(c.proposed)-1].Replicas, r.unknownGrantsUntil.Sub(c.now), c.mayRead("n3"))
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
	if r.role != Waiting || r.unknownGrantsUntil <= c.now {
		t.Fatalf("n2 is %v in epoch %d, and unknown grants last for %v; want waiting, and unknown grants",
			r.role, r.conf.Epoch, r.unknownGrantsUntil.Sub(c.now))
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
		if got := c.nodes["n2"].group.replicas[0].unknownGrantsUntil > c.now; got != want {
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
	if c.nodes["n2"].group.replicas[0].unknownGrantsUntil <= c.now {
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
	if r.waitsForAllNodes() {
		t.Fatal("waitsForAllNodes: got true, want false, because of n4")
	}
}
