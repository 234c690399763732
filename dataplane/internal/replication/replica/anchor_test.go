package replica

import (
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// clusterWithSession returns a cluster with a confirmed time, whose key "session" expires in a minute.
func clusterWithSession(t *testing.T, version partition.ClusterVersion) *cluster {
	t.Helper()
	c := newCluster(t, 3)
	c.m.ClusterVersion = version
	c.publish(c.m.Partitions[0])
	c.hasMajority = true
	c.waitUntilServing("n1")
	c.advance(time.Second)
	c.putWithTTL("n1", "session", time.Minute)
	return c
}

func (c *cluster) putWithTTL(primary partition.NodeID, key string, ttl time.Duration) {
	c.t.Helper()
	put := c.operation("put "+key, Put, key, "v")
	put.TTL = ttl
	c.do(primary, put)
	c.want("put "+key, Done)
}

// outage kills all nodes, and starts the given ones after a while.
func (c *cluster) outage(length time.Duration, returning ...partition.NodeID) {
	for id := range c.nodes {
		c.kill(id)
	}
	c.now = c.now.Add(length)
	for _, id := range returning {
		c.restart(id)
	}
}

// wantTTL checks the time that a key has left, to within the 2 s that a takeover may take. Zero means that it is gone.
func (c *cluster) wantTTL(primary partition.NodeID, key string, want time.Duration) {
	c.t.Helper()
	delete(c.responses, "get")
	c.do(primary, c.operation("get", Get, key, ""))
	if want == 0 {
		c.want("get", NotFound)
	} else if got := c.want("get", Found).ExpiresIn; got > want || got < want-2*time.Second {
		c.t.Errorf("%s expires in %v, want up to 2 s less than %v", key, got, want)
	}
}

func (n *testNode) hasReportedPause() bool {
	return slices.ContainsFunc(n.observations, func(o Observation) bool { return o.Kind == TTLsPaused })
}

func TestOutageCountsAgainstTTL(t *testing.T) { // Q6
	t.Parallel()
	for _, test := range []struct {
		name               string
		version            partition.ClusterVersion
		outage, clockError time.Duration
		hasMajority        bool
		wantTTL            time.Duration
		wantReport         bool
	}{
		{"a short outage", entry.AnchorVersion, 20 * time.Second, 0, true, 40 * time.Second, false},
		{"a long outage", entry.AnchorVersion, time.Hour, 0, true, 0, false},
		{"a minority is ahead", entry.AnchorVersion, 0, time.Hour, false, time.Minute, true},
		{"the majority is ahead", entry.AnchorVersion, 0, time.Hour, true, 0, false},
		{"the majority is behind", entry.AnchorVersion, 0, -time.Hour, true, time.Minute, false},
		{"the majority is centuries ahead", entry.AnchorVersion, 0, 200 * 365 * 24 * time.Hour, true, time.Minute, true},
		{"the previous cluster version", entry.AnchorVersion - 1, time.Hour, 0, true, time.Minute, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			c := clusterWithSession(t, test.version)

			c.hasMajority = test.hasMajority
			c.clockError = test.clockError
			c.outage(test.outage, "n1", "n2", "n3")
			c.waitUntilServing("n1")

			c.wantTTL("n1", "session", test.wantTTL)
			if got := c.nodes["n1"].hasReportedPause(); got != test.wantReport {
				t.Errorf("reported that TTLs paused: got %t, want %t", got, test.wantReport)
			}
		})
	}
}

func TestFailoverSkipsNothing(t *testing.T) { // Q6
	t.Parallel()
	c := clusterWithSession(t, entry.AnchorVersion)
	c.advance(10 * time.Second)

	c.kill("n1")
	c.clockError = time.Hour
	c.failOver()

	c.wantTTL("n2", "session", 50*time.Second)
}

func TestAnchorFollowsCorrectedClocks(t *testing.T) { // Q6
	t.Parallel()
	c := clusterWithSession(t, entry.AnchorVersion)

	c.clockError = time.Hour
	c.advance(time.Second)
	c.wantTTL("n1", "session", 59*time.Second)

	c.outage(10*time.Second, "n1", "n2", "n3")
	c.waitUntilServing("n1")
	c.wantTTL("n1", "session", 49*time.Second)
}

func TestUnskippedOutageShortensNoLaterTTL(t *testing.T) { // Q6
	t.Parallel()
	c := clusterWithSession(t, entry.AnchorVersion)
	c.hasMajority = false
	c.outage(time.Hour, "n1", "n2", "n3")
	c.waitUntilServing("n1")
	c.putWithTTL("n1", "later", time.Minute)

	c.hasMajority = true
	c.outage(0, "n1", "n2", "n3")
	c.waitUntilServing("n1")

	c.wantTTL("n1", "later", time.Minute)
}

func TestTakeoverWaitsBrieflyForClusterTime(t *testing.T) { // Q6
	t.Parallel()
	c := clusterWithSession(t, entry.AnchorVersion)
	c.hasMajority = false
	c.outage(time.Hour, "n1", "n2", "n3")
	c.advance(DefaultTimings().Promise + maxConfirmationWait/2)

	c.do("n1", c.operation("early", Get, "session", ""))
	c.wantNoResponse("early")

	c.hasMajority = true
	c.waitUntilServing("n1")
	c.want("early", NotFound)
}

// The first node to return cannot confirm the time, but it accepts no write before a second one has returned too.
func TestStrandedPrimarySkipsLater(t *testing.T) { // Q6
	t.Parallel()
	c := clusterWithSession(t, entry.AnchorVersion)
	c.hasMajority = false
	c.outage(time.Hour, "n1")
	c.setPrimary("n1", "n1")
	c.advance(5 * time.Second)
	if role := c.status("n1").Role; role != Committing {
		t.Fatalf("n1 is %v, want committing", role)
	}

	c.hasMajority = true
	c.restart("n2")
	c.waitUntilServing("n1")

	c.wantTTL("n1", "session", 0)
}

func TestIdempotencyKeySurvivesOutage(t *testing.T) { // Q2, Q6
	t.Parallel()
	c := clusterWithSession(t, entry.AnchorVersion)
	put := func(tag string) uint64 {
		op := c.operation(tag, Put, "k", "v")
		op.Idempotency = &entry.Idempotency{ID: entry.IdempotencyID{1}}
		c.do("n1", op)
		return c.want(tag, Done).Result.Sequence
	}
	first := put("first")

	c.outage(time.Hour, "n1", "n2", "n3")
	c.waitUntilServing("n1")

	c.wantTTL("n1", "session", 0)
	if got := put("retry"); got != first {
		t.Errorf("the retry got sequence %d, want %d of the first request", got, first)
	}
}
