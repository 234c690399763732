package replica

import (
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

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
	r.promise(c.nodes["n2"].self, 1, time.Second)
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
		Driver: &testNode{},
	})
	group.SetMap(c.now, c.m)
	for id, lease := range []time.Duration{20 * time.Second, time.Second + 1, 21 * time.Second} {
		group.replicas[0].promises = nil
		group.Step(c.now, c.nodes["n1"].self, &Message{Kind: BeaconMessage, Beacon: &Beacon{
			ID: uint64(id), Lease: lease, Claims: []Claim{{Epoch: 1}},
		}})
		var got time.Duration
		for _, p := range group.replicas[0].promises {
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
