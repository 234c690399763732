package replica

import (
	"testing"
	"time"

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
