package replica

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// A replica that returns gets the entries that it missed without AllowCatchUp.
func TestReturningReplicaIsNotThrottled(t *testing.T) {
	t.Parallel()
	c := clusterWithoutN3(t)
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.acceptChanges = false
	c.nodes["n1"].group.AllowCatchUp(c.now, 0)
	c.restart("n3")
	c.advance(time.Second)
	if pr := c.nodes["n1"].group.replicas[0].progressOf("n3"); pr.match != c.status("n1").Last {
		t.Errorf("n3 has %d entries, want %d", pr.match, c.status("n1").Last)
	}
}

// An incoming replica gets as much of the backlog as AllowCatchUp allows, and all new entries. Its
// entries stay in memory while it waits.
func TestIncomingReplicaIsThrottled(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	n1 := c.nodes["n1"]
	c.waitUntilServing("n1")
	c.kill("n3")
	c.configure(func(conf *partition.Configuration) { conf.Replicas = conf.Replicas[:2] })
	const missed = 40
	put := func(i int) {
		tag := fmt.Sprintf("put %d", i)
		c.do("n1", c.operation(tag, Put, tag, "a value of some bytes"))
		c.want(tag, Done)
	}
	for i := range missed {
		put(i)
	}
	for _, n := range c.nodes {
		n.group.cfg.MaxAppendBytes = 1 // an entry at a time
	}
	c.acceptChanges = false
	n1.group.AllowCatchUp(c.now, 0)
	c.move(partition.Move{To: "n3"})
	c.restart("n3")
	c.advance(2 * learnerIdleTimeout)
	pr := n1.group.replicas[0].progressOf("n3")
	all := n1.group.CatchUpBacklog()
	if pr.state != stateReplicate || pr.match > missed/2 || all == 0 {
		t.Fatalf("before AllowCatchUp: got state %d, match %d, backlog %d bytes; want replicating, at most %d, and more than 0",
			pr.state, pr.match, all, missed/2)
	}
	held := c.status("n1").FirstSequence
	n1.group.AllowCatchUp(c.now, all/2)
	c.advance(time.Second)
	// The last entry may exceed what is allowed.
	if left := n1.group.CatchUpBacklog(); left > all/2 || left < all/2-150 {
		t.Errorf("after AllowCatchUp for half of %d bytes: got a backlog of %d bytes, want about half", all, left)
	}
	for i := range missed {
		put(missed + i)
	}
	n1.group.AllowCatchUp(c.now, n1.group.CatchUpBacklog())
	c.advance(time.Second)
	if last := c.status("n1").Last; pr.match != last {
		t.Errorf("after AllowCatchUp for the whole backlog: n3 has %d entries, want %d", pr.match, last)
	}
	if held != c.status("n1").FirstSequence {
		t.Errorf("the log in memory starts after %d, want %d", c.status("n1").FirstSequence, held)
	}
	n1.group.AllowCatchUp(c.now, -1)
	if got := n1.group.CatchUpBacklog(); got != 0 {
		t.Errorf("got a backlog of %d bytes without a limit, want 0", got)
	}
}

// clusterWithThrottledLearner returns a cluster in which n3 is an incoming replica that lacks
// writes of those sizes, and may not catch up yet.
func clusterWithThrottledLearner(t *testing.T, sizes ...int) (*cluster, *progress) {
	t.Helper()
	c := clusterWithoutN3(t)
	for i, size := range sizes {
		tag := fmt.Sprintf("put %d", i)
		c.do("n1", c.operation(tag, Put, tag, strings.Repeat("v", size)))
		c.want(tag, Done)
	}
	c.nodes["n1"].group.cfg.MaxAppendBytes = 1 // an entry at a time
	c.acceptChanges = false
	c.nodes["n1"].group.AllowCatchUp(c.now, 0)
	c.move(partition.Move{To: "n3"})
	c.restart("n3")
	c.advance(time.Second)
	pr := c.nodes["n1"].group.replicas[0].progressOf("n3")
	if pr.match == c.status("n1").Last {
		t.Fatal("n3 caught up without AllowCatchUp")
	}
	return c, pr
}

// When the move is cancelled, n3 is a learner that is not throttled.
func TestThrottleEndsWithMove(t *testing.T) {
	t.Parallel()
	c, pr := clusterWithThrottledLearner(t, 10, 10, 10)
	c.move(partition.Move{})
	c.advance(time.Second)
	if last := c.status("n1").Last; pr.match != last {
		t.Errorf("n3 has %d entries, want %d", pr.match, last)
	}
}

// A large entry exceeds what is allowed. CatchUpBacklog includes the excess, so that the small
// entry after it does not wait for long.
func TestBacklogIncludesThrottleDebt(t *testing.T) {
	t.Parallel()
	c, pr := clusterWithThrottledLearner(t, 10_000, 10)
	group := c.nodes["n1"].group
	ticks := 0
	for ; pr.match < c.status("n1").Last && ticks < 100; ticks++ {
		group.AllowCatchUp(c.now, min(group.CatchUpBacklog(), 1000))
		c.advance(25 * time.Millisecond)
	}
	if ticks > 20 {
		t.Errorf("10,000 bytes took %d ticks with 1,000 bytes each, want at most 20", ticks)
	}
}

// A learner fails after it has received a part of the backlog. The throttle must not hide that it
// does not reply: replication to it ends, and its entries do not stay in memory.
func TestSilentLearnerIsDroppedUnderThrottle(t *testing.T) { // K1
	t.Parallel()
	sizes := make([]int, 60)
	for i := range sizes {
		sizes[i] = 1000
	}
	c, pr := clusterWithThrottledLearner(t, sizes...)
	group := c.nodes["n1"].group
	allow := func() {
		group.AllowCatchUp(c.now, min(group.CatchUpBacklog(), 1000))
		c.advance(25 * time.Millisecond)
	}
	for range 10 {
		allow()
	}
	if pr.match == 0 || pr.match == c.status("n1").Last {
		t.Fatalf("n3 has %d of %d entries, want a part of them", pr.match, c.status("n1").Last)
	}
	c.kill("n3")
	for began := c.now; pr.state == stateReplicate; allow() {
		if c.now.Sub(began) > 3*learnerIdleTimeout {
			t.Fatalf("n3 is still in state replicate after %v", c.now.Sub(began))
		}
	}
	if _, held := pr.needsLogAfter(c.now); held {
		t.Error("n3's entries are still kept in memory")
	}
}

// Replication to a learner that replies does not end, however long the learner waits for
// AllowCatchUp.
func TestThrottledLearnerIsNotDropped(t *testing.T) {
	t.Parallel()
	c, pr := clusterWithThrottledLearner(t, 1000, 1000, 1000, 1000)
	group := c.nodes["n1"].group
	for range 2 { // before it gets anything, and after it got a part
		for range 4 * int(learnerIdleTimeout/(25*time.Millisecond)) {
			group.CatchUpBacklog()
			c.advance(25 * time.Millisecond)
			if pr.state != stateReplicate {
				t.Fatalf("replication to n3 ended with %d of %d entries", pr.match, c.status("n1").Last)
			}
		}
		group.AllowCatchUp(c.now, 1500)
		c.advance(time.Second)
	}
}

// A learner whose log differs rejects the entries, and then waits for AllowCatchUp to get earlier
// ones.
func TestRejectingLearnerIsNotDropped(t *testing.T) {
	t.Parallel()
	c, pr := clusterWithThrottledLearner(t, 1000, 1000, 1000, 1000)
	group := c.nodes["n1"].group
	r := group.replicas[0]
	c.hold = func(from partition.NodeID, e Envelope) bool {
		return from == "n3" && (e.Message.Kind == Ack || e.Message.Kind == Reject)
	}
	pr.match = 0
	pr.sendFrom(3)
	for pr.assumedMatch > 1 {
		sent := pr.assumedMatch
		group.CatchUpBacklog()
		group.AllowCatchUp(c.now, 1-group.throttle.available) // one entry
		c.settle()
		group.Step(c.now, Peer{Node: "n3", Store: pr.store, Incarnation: pr.incarnation}, &Message{
			Kind: Reject, Epoch: r.conf.Epoch, Previous: entry.Position{Sequence: sent}, Last: entry.Position{Sequence: sent - 1, Epoch: 1},
		})
		if pr.assumedMatch == sent {
			t.Fatalf("after the rejection of entry %d the same entry is resent", sent)
		}
		for range 2 * int(learnerIdleTimeout/(25*time.Millisecond)) {
			group.CatchUpBacklog()
			c.advance(25 * time.Millisecond)
			if pr.state != stateReplicate {
				t.Fatalf("replication to n3 ended after it rejected entry %d", sent)
			}
		}
	}
}

// Each message with entries breaks the connection, and small messages arrive. The learner makes no
// progress, so replication to it ends, with and without a throttle.
func TestLearnerReceivingOnlySmallMessagesIsDropped(t *testing.T) { // K1
	t.Parallel()
	const tick = 25 * time.Millisecond
	for _, one := range []struct {
		name          string
		size, allowed int // bytes of an entry, and bytes allowed in a tick; -1: no throttle
		breaks        int // ticks from when an entry is sent until the connection breaks
	}{
		{"no throttle", 1000, -1, 1},
		{"50 bytes a tick", 1000, 50, 1},
		{"8 MiB a second", 100_000, 210_000, 8},
	} {
		sizes := make([]int, 60)
		for i := range sizes {
			sizes[i] = one.size
		}
		c, _ := clusterWithThrottledLearner(t, sizes...)
		group := c.nodes["n1"].group
		group.cfg.MaxAppendBytes = 2 * one.size
		breaks := -1
		probed := c.now
		longest := time.Duration(0)
		c.hold = func(_ partition.NodeID, e Envelope) bool {
			if e.To == "n3" && e.Message.Kind == Probe {
				probed = c.now
			}
			lost := e.To == "n3" && len(e.Message.Entries) > 0
			if lost && breaks < 0 {
				breaks = one.breaks
			}
			return lost
		}
		for end := c.now.Add(2 * time.Minute); c.now < end; {
			c.advance(tick)
			c.held = nil
			n := group.CatchUpBacklog()
			if one.allowed < 0 {
				group.AllowCatchUp(c.now, -1)
			} else if n > 0 {
				group.AllowCatchUp(c.now, min(n, one.allowed))
			}
			breaks--
			if breaks == 0 {
				group.SetConnected(c.now, "n3", false)
				group.SetConnected(c.now, "n3", true)
			}
			longest = max(longest, c.now.Sub(probed))
		}
		if longest > 2*learnerIdleTimeout {
			t.Errorf("%s: replication continued for %v without progress, want at most %v", one.name, longest, 2*learnerIdleTimeout)
		}
	}
}
