package replica

import (
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

// clusterWithShortTTL returns a cluster with a value that expires after 100 ms, and without sweeps.
func clusterWithShortTTL(t *testing.T) *cluster {
	t.Helper()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	for _, n := range c.nodes {
		n.group.cfg.ExpiryBatch = 0
	}
	put := c.operation("put", Put, "k", "v")
	put.TTL = 100 * time.Millisecond
	c.do("n1", put)
	c.want("put", Done)
	return c
}

func TestExpiryIsCommittedBeforeItIsVisible(t *testing.T) {
	t.Parallel()
	c := clusterWithShortTTL(t)
	c.do("n1", c.operation("before", Get, "k", ""))
	c.want("before", Found)

	c.advance(100 * time.Millisecond)
	c.nodes["n2"].stalled = true
	c.do("n1", c.operation("after", Get, "k", ""))
	c.wantNoResponse("after")
	gone := c.nodes["n1"].group.replicas[0].log.at(3)
	if gone == nil {
		t.Fatal("the log has no entry 3, want the delete of the expired value")
	}
	if gone.Kind != entry.Delete || !gone.Existed {
		t.Fatalf("entry 3: got kind %v and Existed %t, want Delete and true", gone.Kind, gone.Existed)
	}

	c.do("n1", c.operation("another", Get, "k", "")) // this read waits for the same entry
	c.nodes["n2"].stalled = false
	c.settle()
	c.want("after", NotFound)
	c.want("another", NotFound)
	if last := c.status("n1").Last; last != 3 {
		t.Fatalf("got a log that ends at %d, want 3", last)
	}
}

func TestConditionsTreatExpiredValueAsAbsent(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name string
		edit func(op *Operation)
		want Outcome
	}{
		{"If-None-Match: *", func(op *Operation) { op.Condition.IfNoneMatchAny = true }, Done},
		{"If-Match: *", func(op *Operation) { op.Condition.IfMatchAny = true }, PreconditionFailed},
		{"put", func(*Operation) {}, Done},
		{"delete", func(op *Operation) {
			op.Action = Delete
			op.Value = nil
		}, Done},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			c := clusterWithShortTTL(t)
			c.advance(100 * time.Millisecond)

			op := c.operation("op", Put, "k", "w")
			test.edit(&op)
			c.do("n1", op)
			if a := c.want("op", test.want); a.Result.Existed {
				t.Fatalf("got %+v, want a result without an earlier value", a)
			}
		})
	}
}

func TestPutWithoutTTLClearsTTL(t *testing.T) {
	t.Parallel()
	c := clusterWithShortTTL(t)
	c.do("n1", c.operation("again", Put, "k", "w"))
	for _, n := range c.nodes {
		n.group.cfg.ExpiryBatch = 1
	}
	c.advance(time.Second)
	c.do("n1", c.operation("get", Get, "k", ""))
	c.want("get", Found)
}

// A touch keeps the newest value, committed or not, and only changes when it expires.
func TestTouchKeepsValue(t *testing.T) {
	t.Parallel()
	c := clusterWithShortTTL(t)

	c.nodes["n2"].stalled = true
	put := c.operation("newer", Put, "k", "w")
	put.Format = "text/plain"
	c.do("n1", put)
	touch := c.operation("touch", Touch, "k", "")
	touch.TTL = time.Minute
	c.do("n1", touch)
	c.wantNoResponse("touch")

	c.nodes["n2"].stalled = false
	c.settle()
	if a := c.want("touch", Done); a.Result != (entry.Result{Sequence: 4, Existed: true}) {
		t.Errorf("got %+v, want sequence 4 and an earlier value", a.Result)
	}

	c.advance(time.Second)
	c.do("n1", c.operation("get", Get, "k", ""))
	a := c.want("get", Found)
	if string(a.Value) != "w" || a.Format != "text/plain" {
		t.Errorf("got %q of format %q, want \"w\" of format text/plain", a.Value, a.Format)
	}
	if a.ExpiresIn < 58*time.Second || a.ExpiresIn > 59*time.Second {
		t.Errorf("the value expires in %v, want 58 to 59 s", a.ExpiresIn)
	}
	if e := c.nodes["n1"].group.replicas[0].log.at(4); e == nil || !e.Refreshed {
		t.Errorf("got entry 4 %+v, want one that only changes the expiry", e)
	}

	c.do("n1", c.operation("without ttl", Touch, "k", ""))
	c.want("without ttl", Done)
	c.do("n1", c.operation("last", Get, "k", ""))
	if a := c.want("last", Found); a.ExpiresIn != 0 {
		t.Errorf("after a touch without a TTL: the value expires in %v, want never", a.ExpiresIn)
	}
}

// A touch of an absent key logs nothing. Its response waits for the entries that it relies on (W5).
func TestTouchOfAbsentKey(t *testing.T) {
	t.Parallel()
	c := clusterWithShortTTL(t)
	c.do("n1", c.operation("none", Touch, "other", ""))
	if a := c.want("none", NotFound); !a.Leased {
		t.Errorf("got %+v, want a leased response", a)
	}

	c.nodes["n2"].stalled = true
	c.do("n1", c.operation("delete", Delete, "k", ""))
	c.do("n1", c.operation("touch", Touch, "k", ""))
	c.wantNoResponse("touch")

	c.nodes["n2"].stalled = false
	c.settle()
	c.want("touch", NotFound)
	if last := c.status("n1").Last; last != 3 {
		t.Errorf("got a log that ends at %d, want 3", last)
	}
}

func TestExpiredValuesAreSweptInBatches(t *testing.T) {
	t.Parallel()
	c := clusterWithShortTTL(t)
	for _, k := range []string{"a", "b", "c"} {
		op := c.operation(k, Put, k, "v")
		op.TTL = 100 * time.Millisecond
		c.do("n1", op)
	}

	c.advance(100 * time.Millisecond)
	for _, n := range c.nodes {
		n.group.cfg.ExpiryBatch = 3
	}
	before := c.status("n1").Last
	c.advance(25 * time.Millisecond)
	if grown := c.status("n1").Last - before; grown != 3 {
		t.Fatalf("got %d values removed in one tick, want 3", grown)
	}

	c.advance(50 * time.Millisecond)
	if len(c.nodes["n3"].state.values) > 0 {
		t.Fatalf("n3 still has expired values: %v", c.nodes["n3"].state.values)
	}
}

func TestTTLSurvivesFailover(t *testing.T) { // Q5
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	put := c.operation("put", Put, "k", "v")
	put.TTL = 10 * time.Second
	c.do("n1", put)
	c.advance(7 * time.Second)

	c.kill("n1")
	c.failOver()
	c.do("n2", c.operation("before", Get, "k", ""))
	c.want("before", Found)

	c.advance(3 * time.Second)
	c.do("n2", c.operation("after", Get, "k", ""))
	c.want("after", NotFound)
}

func TestIdlePartitionWithTTLLogsTime(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	put := c.operation("put", Put, "k", "v")
	put.TTL = time.Hour
	c.do("n1", put)
	before := c.status("n1").Last
	c.advance(timeEntryInterval + time.Second)
	if grown := c.status("n1").Last - before; grown != 1 {
		t.Fatalf("got %d entries in %v, want 1", grown, timeEntryInterval)
	}
}

// A put with KeepTTL takes the expiry of the newest value, committed or not. An expired value has none to give.
func TestPutKeepsExpiry(t *testing.T) {
	t.Parallel()
	c := clusterWithShortTTL(t)
	keep := func(tag string) entry.LoggedTime {
		op := c.operation(tag, Put, "k", "w")
		op.KeepTTL = true
		c.do("n1", op)
		return c.nodes["n1"].group.replicas[0].newest.byKey["k"].Expires
	}

	c.advance(100 * time.Millisecond)
	c.nodes["n2"].stalled = true
	if got := keep("after the expiry"); got != entry.Never {
		t.Errorf("after an expired value: got expiry %d, want none", got)
	}

	touch := c.operation("touch", Touch, "k", "")
	touch.TTL = time.Minute
	c.do("n1", touch)
	c.wantNoResponse("touch")
	want := c.nodes["n1"].group.replicas[0].newest.byKey["k"].Expires

	c.advance(10 * time.Millisecond)
	if got := keep("after the touch"); got != want || want == entry.Never {
		t.Errorf("after an uncommitted touch: got expiry %d, want %d", got, want)
	}
}

func TestPrimaryViewHasExactLoggedTime(t *testing.T) { // R2
	t.Parallel()
	c := clusterWithGrants(t, 3)
	check := func(n *testNode) {
		t.Helper()
		afterPause := c.now.Add(time.Hour + time.Microsecond)
		logged := n.group.replicas[0].clock.now(afterPause)
		if n.view.IsUnexpired(logged, afterPause) || !n.view.IsUnexpired(logged+1, afterPause) {
			t.Errorf("the view has logged time %d, want %d", n.view.LoggedAt(afterPause), logged)
		}
	}

	c.do("n1", c.operation("put", Put, "k", "v"))
	check(c.nodes["n1"])

	c.kill("n1")
	c.setPrimary("n2", "n2", "n3")
	c.waitUntilServing("n2")
	check(c.nodes["n2"])
}

// The primary's logged time is an hour ahead of what the secondary knows from its log.
func TestHorizonCoversGrantOfFastestPrimary(t *testing.T) { // R2
	t.Parallel()
	c := clusterWithGrants(t, 3)
	r := c.nodes["n2"].group.replicas[0]
	// A reader may still rely on the first grant when the shorter one arrives.
	for _, grant := range []time.Duration{600 * time.Millisecond, time.Millisecond} {
		r.receiveGrant(Peer{Node: "n1"}, &Claim{Epoch: r.conf.Epoch, Grant: grant}, time.Hour, c.now, true)
		if r.view.IsUnexpired(toLoggedTime(time.Hour+600*time.Millisecond*11/9), c.now) {
			t.Errorf("after a grant of %v: a value is served that may expire during the first grant", grant)
		}
		if !r.view.IsUnexpired(toLoggedTime(time.Hour+751*time.Millisecond), c.now) {
			t.Errorf("after a grant of %v: a value is not served although it outlasts all grants", grant)
		}
	}
}

func TestSweepKeepsUpWithWrites(t *testing.T) {
	t.Parallel()
	const writesPerTick, ttlTicks, tick = 3 * defaultExpiryBatch, 2, 25 * time.Millisecond
	c := newCluster(t, 3)
	c.waitUntilServing("n1")

	for i := range 20 * writesPerTick {
		key := fmt.Sprint(i)
		put := c.operation(key, Put, key, "v")
		put.TTL = ttlTicks * tick
		c.do("n1", put)
		if (i+1)%writesPerTick == 0 {
			c.advance(tick)
		}
	}

	if got, want := len(c.nodes["n1"].state.values), (ttlTicks+1)*writesPerTick; got > want {
		t.Errorf("got %d stored values, want at most the %d of the last ticks", got, want)
	}
}

func TestSweepKeepsUpWhenPagesAreCold(t *testing.T) {
	t.Parallel()
	const writesPerTick, ttlTicks, tick = 3 * defaultExpiryBatch, 2, 25 * time.Millisecond
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	state := c.nodes["n1"].state

	for i := range 20 * writesPerTick {
		key := fmt.Sprint(i)
		put := c.operation(key, Put, key, "v")
		put.TTL = ttlTicks * tick
		c.do("n1", put)
		if (i+1)%writesPerTick == 0 {
			state.isCold = !state.isCold // each sweep uses up the pages that were read for it
			c.advance(tick)
		}
	}

	if got, want := len(state.values), (ttlTicks+2)*writesPerTick; got > want {
		t.Errorf("got %d stored values, want at most the %d of the last ticks", got, want)
	}
}

func TestGroupsWithBacklogShareExpiryRate(t *testing.T) {
	t.Parallel()
	c := clusterWithShortTTL(t)
	for i := range 30 {
		key := fmt.Sprint(i)
		put := c.operation(key, Put, key, "v")
		put.TTL = 100 * time.Millisecond
		c.do("n1", put)
	}
	c.advance(100 * time.Millisecond)

	config := &c.nodes["n1"].group.cfg
	config.ExpiryBatch = 8
	deletedInTick := func() uint64 {
		before := c.status("n1").Last
		c.advance(25 * time.Millisecond)
		return c.status("n1").Last - before
	}

	if got := deletedInTick(); got != 8 {
		t.Errorf("the only group with a backlog deleted %d values, want the node's 8", got)
	}
	config.GroupsWithBacklog.Add(3)
	if got := deletedInTick(); got != 2 {
		t.Errorf("one of four groups with a backlog deleted %d values, want 2", got)
	}

	c.advance(time.Second)
	if got := config.GroupsWithBacklog.Load(); got != 3 {
		t.Errorf("%d groups have a backlog, want only the 3 others", got)
	}
}
