package replica

import (
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// A node restarted at another address. The earlier process may still run, and read until its grant
// expires.
func TestGrantsOfIncarnationAtOtherAddressBind(t *testing.T) { // L6, C3
	t.Parallel()
	c := clusterWithGrants(t, 3)
	until := c.nodes["n1"].group.replicas[0].grants.to("n3").until

	c.kill("n3")
	c.restartElsewhere("n3")
	c.advance(100 * time.Millisecond)
	if pr := c.nodes["n1"].group.replicas[0].progressOf("n3"); !pr.knowsEpoch || pr.incarnation != c.nodes["n3"].self.Incarnation {
		t.Fatalf("got progress %+v, want a reply of the new incarnation in this epoch", pr)
	}

	c.do("n1", c.operation("put", Put, "k", "w"))
	c.advance(until.Sub(c.now) - 50*time.Millisecond)
	c.wantNoResponse("put")

	c.advance(100 * time.Millisecond)
	c.want("put", Done)
}

// A restart at the same address proves that the earlier process has exited, so its grants are void.
func TestGrantsEndWithRestartAtSameAddress(t *testing.T) { // L6
	t.Parallel()
	c := clusterWithGrants(t, 3)
	until := c.nodes["n1"].group.replicas[0].grants.to("n3").until
	c.kill("n3")
	c.restart("n3")
	c.advance(100 * time.Millisecond)
	c.do("n1", c.operation("put", Put, "k", "w"))
	c.want("put", Done)
	if c.now >= until {
		t.Fatal("the commit took so long that the grant expired anyway")
	}
}

// The earlier incarnation's grant blocks commits even when the new one is in sync. The new one gets
// no grant that would replace the record of the earlier one.
func TestGrantsOfEarlierIncarnationBindAfterReadmission(t *testing.T) { // L6, L7
	t.Parallel()
	c := clusterWithGrants(t, 3)
	r := c.nodes["n1"].group.replicas[0]
	c.kill("n3")
	c.restartElsewhere("n3")

	until := c.now.Add(10 * time.Second)
	grant := r.grants.to("n3")
	grant.until = until // longer than real grants, so that the node is in sync before it expires
	r.grants.issued[r.grants.index("n3")] = grant
	r.updateCommitBlock()

	conf := func(conf *partition.Configuration) {
		conf.Replicas = append(conf.Replicas, conf.Learners...)
		conf.Learners = nil
	}
	c.configure(conf)
	c.advance(2 * time.Second)

	c.do("n1", c.operation("put", Put, "k", "w"))
	c.advance(time.Second)
	c.wantNoResponse("put")
	if r.grants.to("n3").holder != grant.holder {
		t.Error("a grant to the new incarnation replaced the record of the earlier one's")
	}

	c.advance(until.Sub(c.now) + 100*time.Millisecond)
	c.want("put", Done)
}

// A lease is valid only while the promise behind it holds. The new incarnation, at another address,
// has promised nothing.
func TestLeaseOfIncarnationAtOtherAddressDoesNotCount(t *testing.T) { // L3, L5
	t.Parallel()
	c := clusterWithGrants(t, 3)
	c.kill("n3")
	c.hold = func(from partition.NodeID, e Envelope) bool {
		return from == "n3" && e.Message.Kind == BeaconReplyMessage
	}
	c.restartElsewhere("n3")
	if pr := c.nodes["n1"].group.replicas[0].progressOf("n3"); pr.lease.until > c.now {
		t.Errorf("n1 has a lease for %v from an incarnation that promised nothing", pr.lease.until.Sub(c.now))
	}
}

// Two processes on copies of one directory may have the same incarnation number. The
// acknowledgements of one do not count for the other.
func TestIncarnationWithSameNumberIsIgnored(t *testing.T) { // W2, L3
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.nodes["n2"].stalled = true
	c.nodes["n3"].stalled = true
	c.do("n1", c.operation("put", Put, "k", "v"))

	r := c.nodes["n1"].group.replicas[0]
	for _, id := range []partition.NodeID{"n2", "n3"} {
		twin := c.nodes[id].self
		twin.Incarnation.ID++
		c.nodes["n1"].group.Step(c.now, twin, &Message{Kind: Ack, Epoch: r.conf.Epoch, Last: r.log.last()})
	}
	c.settle()
	c.wantNoResponse("put")
}

func TestReleaseOfOtherIncarnationReleasesNothing(t *testing.T) { // L4
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	r := c.nodes["n3"].group.replicas[0]
	earlier := c.nodes["n2"].self
	earlier.Incarnation.Number--
	r.promises.give(earlier, 1, r.group.now, time.Second)

	c.configure(func(conf *partition.Configuration) { conf.Primary = "n3" })
	c.nodes["n3"].group.Step(c.now, c.nodes["n2"].self, &Message{Kind: ReleasePromise, Epoch: r.conf.Epoch})
	c.settle()
	if role := c.status("n3").Role; role != Waiting {
		t.Fatalf("n3 is %v, want waiting: an earlier incarnation of n2 has a promise", role)
	}
}

// The coordinators and the directory of n3 were restored from backups. The other nodes still know
// incarnations of n3 that are later than the one in the recovered map.
func TestRecoveredMapReplacesLaterIncarnations(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	for range 3 {
		c.kill("n3")
		c.restart("n3")
		c.advance(2 * time.Second)
	}

	n := c.nodes["n3"]
	c.kill("n3")
	c.nodes["n1"].group.Freeze(c.m.Version)
	c.nodes["n2"].group.Freeze(c.m.Version)
	n.self.Incarnation.Number = 0 // restart makes it 1
	c.m.Version += 1 << 20
	c.restart("n3")
	c.advance(2 * time.Second)

	for _, id := range []partition.NodeID{"n1", "n2"} {
		if got := c.nodes[id].group.peers["n3"].Incarnation; got != n.self.Incarnation {
			t.Errorf("%s: got incarnation %v of n3, want %v", id, got, n.self.Incarnation)
		}
	}
	if !c.m.Partitions[0].InSync("n3") {
		t.Errorf("got %+v, want n3 in sync", c.m.Partitions[0])
	}
}

// A learner may give a lease before it has replied to anything else. A new incarnation at another
// address has not promised what the earlier one did.
func TestLeaseOfLearnersEarlierIncarnationDoesNotCount(t *testing.T) { // L3, L5
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.configure(func(conf *partition.Configuration) {
		conf.Replicas = slices.DeleteFunc(conf.Replicas, func(r partition.Replica) bool { return r.Node == "n3" })
	})
	c.hold = func(from partition.NodeID, e Envelope) bool {
		return from == "n3" && e.Message.Kind != BeaconReplyMessage
	}
	c.configure(func(conf *partition.Configuration) { conf.Primary = "n2" })
	c.advance(2 * time.Second)
	c.waitUntilServing("n2")

	r := c.nodes["n2"].group.replicas[0]
	learner := r.progressOf("n3")
	if learner.inSync {
		t.Fatal("n3 is in sync, want it to be a learner")
	}
	if !learner.incarnation.IsZero() {
		t.Fatalf("n2 knows incarnation %v of n3, want none: only replies to beacons arrive", learner.incarnation)
	}
	if learner.lease.until <= c.now {
		t.Fatalf("got a lease from n3 until %v, want one beyond %v", learner.lease.until, c.now)
	}

	c.kill("n3")
	c.hold = func(from partition.NodeID, _ Envelope) bool { return from == "n3" }
	c.restartElsewhere("n3")
	if pr := r.progressOf("n3"); pr.lease.until > c.now {
		t.Errorf("n2 has a lease for %v from an incarnation that promised nothing", pr.lease.until.Sub(c.now))
	}
}
