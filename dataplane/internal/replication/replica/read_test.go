package replica

import (
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// A key gets an entry every 2 ms, and each takes 3 ms to commit, so the key always has an
// uncommitted entry. An operation that logs nothing gets its response as soon as the entry that it relies
// on is committed (W5).
func TestUnloggedResponsesOnHotKey(t *testing.T) {
	t.Parallel()
	unless := func(op Operation) Operation { op.Condition.IfNoneMatchAny = true; return op }
	write := func(c *cluster, tag string) Operation { return c.operation(tag, Put, "hot", "v") }

	for _, test := range []struct {
		name string
		hot  func(c *cluster, tag string) Operation
		late func(c *cluster) Operation
		want Outcome
	}{
		{"failed condition", write, func(c *cluster) Operation { return unless(c.operation("late", Put, "hot", "mine")) }, PreconditionFailed},
		{"failed condition of a delete", write, func(c *cluster) Operation {
			op := c.operation("late", Delete, "hot", "")
			op.Condition.IfMatch = []entry.ETag{{Lineage: 7, Sequence: 1}}
			return op
		}, PreconditionFailed},
		{"delete of an absent key", func(c *cluster, tag string) Operation {
			op := c.operation(tag, Delete, "hot", "")
			op.Idempotency = &entry.Idempotency{} // without it, the delete would log nothing
			copy(op.Idempotency.ID[:], tag)
			return op
		}, func(c *cluster) Operation { return c.operation("late", Delete, "hot", "") }, Done},
		{"read of a value that expires before it commits", func(c *cluster, tag string) Operation {
			op := write(c, tag)
			op.TTL = time.Millisecond
			return op
		}, func(c *cluster) Operation { return c.operation("late", Get, "hot", "") }, Found},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 3)
			c.waitUntilServing("n1")
			c.do("n1", test.hot(c, "first"))
			c.want("first", Done)
			c.advance(25 * time.Millisecond)

			if took := c.responseTimeOnHotKey(test.hot, test.late); took > 10*time.Millisecond {
				t.Errorf("got the response after %v, want at most 10 ms", took)
			}
			c.want("late", test.want)
		})
	}
}

// responseTimeOnHotKey proposes a hot operation every 2 ms, with acknowledgements that take 3 ms. It
// returns how long the late operation, proposed meanwhile, takes to get a response.
func (c *cluster) responseTimeOnHotKey(hot func(c *cluster, tag string) Operation, late func(c *cluster) Operation) time.Duration {
	c.t.Helper()
	type arrival struct {
		at Time
		d  delivery
	}
	var arriving []arrival
	c.hold = func(_ partition.NodeID, e Envelope) bool { return e.Message.Kind == Ack }

	var asked Time
	for ms := range 1000 {
		c.now = c.now.Add(time.Millisecond)
		for len(arriving) > 0 && arriving[0].at <= c.now {
			c.deliver(arriving[0].d)
			arriving = arriving[1:]
		}

		if ms%25 == 0 {
			for _, n := range c.sorted() {
				n.group.Tick(c.now)
			}
		}
		if ms%2 == 0 {
			c.nodes["n1"].group.Propose(c.now, hot(c, fmt.Sprint(ms)))
		}
		if ms == 100 {
			asked = c.now
			c.nodes["n1"].group.Propose(c.now, late(c))
		}

		c.settle()
		for _, d := range c.held {
			arriving = append(arriving, arrival{c.now.Add(3 * time.Millisecond), d})
		}
		c.held = nil
		if _, ok := c.responses["late"]; ok {
			return c.now.Sub(asked)
		}
	}
	c.t.Fatal("the late operation got no response within 900 ms")
	return 0
}

// clusterWithUncommittedPut returns a cluster in which the put of k, entry 2, is not committed:
// acknowledgements are held.
func clusterWithUncommittedPut(t *testing.T) *cluster {
	t.Helper()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.hold = func(_ partition.NodeID, e Envelope) bool { return e.Message.Kind == Ack }
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.wantNoResponse("put")
	return c
}

// clusterWithoutLease is like clusterWithUncommittedPut. In addition the primary has no lease,
// because n2's replies to its beacons are held.
func clusterWithoutLease(t *testing.T) *cluster {
	t.Helper()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.acceptChanges = false
	c.hold = func(from partition.NodeID, e Envelope) bool {
		return from == "n2" && e.Message.Kind == BeaconReplyMessage
	}
	c.advance(1100 * time.Millisecond)
	replies := c.hold
	c.hold = func(from partition.NodeID, e Envelope) bool { return replies(from, e) || e.Message.Kind == Ack }
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.wantNoResponse("put")
	return c
}

func isAck(d delivery) bool { return d.env.Message.Kind == Ack }

// createIfAbsent returns a put of k that fails if k has a value.
func (c *cluster) createIfAbsent(tag string) Operation {
	op := c.operation(tag, Put, "k", "w")
	op.Condition.IfNoneMatchAny = true
	return op
}

func TestUnloggedResponseWaitsForItsEntry(t *testing.T) { // W5
	t.Parallel()
	c := clusterWithUncommittedPut(t)
	c.do("n1", c.createIfAbsent("create"))
	c.do("n1", c.operation("remove", Delete, "k", ""))
	c.do("n1", c.operation("nothing", Delete, "k", ""))
	for _, tag := range []string{"create", "remove", "nothing"} {
		c.wantNoResponse(tag)
	}

	c.deliverHeld(func(d delivery) bool { return d.env.Message.Last.Sequence == 2 })
	c.want("put", Done)
	// The response is the one at the time of the proposal, although a delete of the key follows.
	if a := c.want("create", PreconditionFailed); a.Result.Sequence != 2 {
		t.Errorf("failed condition: got sequence %d, want 2", a.Result.Sequence)
	}
	c.wantNoResponse("remove")
	c.wantNoResponse("nothing")

	c.deliverHeld(anyMessage)
	c.want("remove", Done)
	if a := c.want("nothing", Done); a.Result.Sequence != 0 {
		t.Errorf("delete of an absent key: got sequence %d, want 0", a.Result.Sequence)
	}
}

func TestUnloggedResponseWaitsForLease(t *testing.T) { // W5, L3
	t.Parallel()
	c := clusterWithoutLease(t)
	c.do("n1", c.createIfAbsent("create"))
	c.deliverHeld(isAck)
	c.want("put", Done)
	c.wantNoResponse("create")

	c.do("n1", c.operation("remove", Delete, "k", ""))
	c.want("remove", Done)

	c.deliverHeld(anyMessage)
	c.advance(500 * time.Millisecond)
	if a := c.want("create", PreconditionFailed); a.Result.Sequence != 2 {
		t.Errorf("failed condition: got sequence %d, want 2, the newest at the time of the proposal", a.Result.Sequence)
	}
}

// A primary is paused, and another one takes over and changes the key. When the old primary
// continues, it first receives old acknowledgements from its sockets, and commits its entry.
func TestDeposedPrimaryGivesNoUnloggedResponse(t *testing.T) { // W5, L3
	t.Parallel()
	c := clusterWithUncommittedPut(t)
	c.hold = func(_ partition.NodeID, e Envelope) bool { return e.To == "n1" }
	old := c.m.Partitions[0].Epoch
	n1 := c.nodes["n1"]
	n1.down = true // paused: it loses nothing
	c.configure(func(conf *partition.Configuration) { conf.Primary = "n2" })
	c.advance(4 * time.Second)
	c.waitUntilServing("n2")
	c.do("n2", c.operation("newer", Put, "k", "newer"))
	c.want("newer", Done)

	n1.down = false
	late := c.createIfAbsent("late")
	late.Epoch = old
	c.do("n1", late)
	c.wantNoResponse("late")
	c.deliverHeld(func(d delivery) bool { return d.env.Message.Kind == Ack && d.env.Message.Epoch == old })
	if n := c.status("n1").Committed; n != 2 {
		t.Fatalf("n1: got committed %d, want 2 from the old acknowledgements", n)
	}
	if a, given := c.responses["late"]; given && a.Outcome == PreconditionFailed {
		t.Fatalf("n1 responded from entry %d, which entry %d had replaced before the request", a.Result.Sequence, c.responses["newer"].Result.Sequence)
	}
	c.configure(func(*partition.Configuration) {})
	c.settle()
	c.want("late", NotPrimary)
}

func TestUnloggedResponseEndsWithEpoch(t *testing.T) { // W5, Q4
	t.Parallel()
	for _, test := range []struct {
		name   string
		change func(c *cluster)
	}{
		{"same primary", func(c *cluster) { c.configure(func(*partition.Configuration) {}) }},
		{"another primary in between", func(c *cluster) {
			c.configure(func(conf *partition.Configuration) { conf.Primary = "n2" })
			c.configure(func(conf *partition.Configuration) { conf.Primary = "n1" })
		}},
	} {
		for _, waits := range []string{"entry", "lease"} {
			t.Run(test.name+", waits for "+waits, func(t *testing.T) {
				t.Parallel()
				c := clusterWithoutLease(t)
				c.do("n1", c.createIfAbsent("create"))
				if waits == "lease" {
					c.deliverHeld(isAck)
					c.want("put", Done)
				}
				c.wantNoResponse("create")

				test.change(c)
				c.settle()
				a := c.want("create", NotPrimary)
				if a.Configuration == nil || a.Configuration.Epoch <= 1 {
					t.Errorf("got configuration %+v, want the newer one", a.Configuration)
				}

				c.deliverHeld(anyMessage)
				c.advance(3 * time.Second) // a second response would fail the test
			})
		}
	}
}

func TestUnloggedResponseEndsWithDeadline(t *testing.T) {
	t.Parallel()
	c := clusterWithUncommittedPut(t)
	c.acceptChanges = false
	op := c.createIfAbsent("create")
	op.Deadline = c.now.Add(300 * time.Millisecond)
	c.do("n1", op)
	c.advance(350 * time.Millisecond)
	c.want("create", TimedOut) // not Unknown: nothing was logged
}

func TestReusedIdempotencyKeyIsRejectedUnderLease(t *testing.T) { // Q2, W5
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	keyed := func(tag string, fingerprint byte) Operation {
		op := c.operation(tag, Put, "k", tag)
		op.Idempotency = &entry.Idempotency{}
		op.Idempotency.ID[0] = 1
		op.Idempotency.Fingerprint[0] = fingerprint
		return op
	}

	c.hold = func(_ partition.NodeID, e Envelope) bool { return e.Message.Kind == Ack }
	c.do("n1", keyed("first", 1))
	c.do("n1", keyed("waits", 2))
	c.wantNoResponse("waits")

	c.deliverHeld(anyMessage)
	c.want("first", Done)
	c.want("waits", KeyReused)

	// Once the lease has expired, the rejection has to wait for a new one.
	c.acceptChanges = false
	c.hold = func(_ partition.NodeID, e Envelope) bool { return e.Message.Kind == BeaconReplyMessage }
	c.advance(1100 * time.Millisecond)
	c.do("n1", keyed("leaseless", 2))
	c.wantNoResponse("leaseless")
	c.deliverHeld(anyMessage)
	c.advance(500 * time.Millisecond)
	c.want("leaseless", KeyReused)
}

// A fenced replica gives no unlogged responses, and still responds to every operation.
func TestFencedReplicaGivesNoUnloggedResponse(t *testing.T) { // W5
	t.Parallel()
	c := clusterWithoutLease(t)
	c.do("n1", c.createIfAbsent("leaseless"))
	c.deliverHeld(isAck)
	c.want("put", Done)

	c.hold = func(_ partition.NodeID, e Envelope) bool { return e.Message.Kind == Ack }
	c.do("n1", c.operation("logged", Put, "k", "v2"))
	c.do("n1", c.createIfAbsent("evaluated"))
	for _, tag := range []string{"leaseless", "logged", "evaluated"} {
		c.wantNoResponse(tag)
	}

	c.nodes["n1"].group.Fence(c.now)
	c.settle()
	c.want("leaseless", NotPrimary)
	c.want("evaluated", NotPrimary)
	c.want("logged", Unknown)
}

// The first attempt arrives after the second one has failed its condition, which holds again by then (Q4).
func TestLaterAttemptEndsEarlierOnes(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.do("n1", c.operation("put", Put, "k", "v"))
	first := c.createIfAbsent("first")
	first.Request = entry.RequestID{Origin: 1, Incarnation: 1, Counter: 1}
	second := first
	second.Tag = "second"
	second.Attempt = 2
	c.do("n1", second)
	c.want("second", PreconditionFailed)
	c.do("n1", c.operation("delete", Delete, "k", ""))
	c.do("n1", first)
	c.want("first", TimedOut)

	for i := range uint64(maxRequestsInDoubt) {
		second.Tag = fmt.Sprint(i)
		second.Request.Counter = 2 + i
		second.Action = Touch
		c.nodes["n1"].group.Propose(c.now, second)
	}
	c.advance(50 * time.Millisecond)
	if got := len(c.nodes["n1"].group.replicas[0].attempts); got != 0 {
		t.Errorf("the primary remembers %d attempts, want a higher epoch and none", got)
	}
}
