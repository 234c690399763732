package replica

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// clusterWithRetainedLog returns a cluster whose first primary, n1, has died with entries that no other node has. Its
// successor, n2, has logged more since, and keeps none of them in memory.
func clusterWithRetainedLog(t *testing.T) *cluster {
	t.Helper()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	successor := c.nodes["n2"].group
	successor.cfg.LogRetention = 1
	successor.cfg.MaxAppendBytes = 1000
	successor.replicas[0].state.(*testState).hasRetainedLog = true

	c.hold = func(from partition.NodeID, _ Envelope) bool { return from == "n1" }
	for i := range 5 {
		c.do("n1", c.operation(fmt.Sprint("lost", i), Put, "lost", "v"))
	}
	c.kill("n1")
	c.hold = nil
	c.held = nil
	c.failOver()

	for i := range 50 {
		c.do("n2", c.operation(fmt.Sprint(i), Put, fmt.Sprint(i), "v"))
	}
	successor.Trim(0, c.status("n2").Last)
	if bytes := c.status("n2").LogBytes; bytes > 0 {
		t.Fatalf("n2 keeps %d bytes of log in memory, want none", bytes)
	}
	return c
}

func (c *cluster) wantN1CaughtUp() {
	c.t.Helper()
	c.advance(3 * time.Second)
	if !c.m.Partitions[0].InSync("n1") || len(c.snapshotRequests) > 0 {
		c.t.Fatalf("n1 did not catch up from the log: %+v, snapshot requests %+v", c.status("n2"), c.snapshotRequests)
	}

	got := c.nodes["n1"].group.replicas[0].state.(*testState)
	want := c.nodes["n2"].group.replicas[0].state.(*testState)
	if !maps.Equal(got.values, want.values) {
		c.t.Errorf("n1 stores the keys %v, unlike n2", slices.Sorted(maps.Keys(got.values)))
	}
	if want.retained != nil {
		c.t.Error("n2 still retains its log, although no replica is missing")
	}
}

func TestRetainedEntriesReplaceConflictingOnes(t *testing.T) { // K4
	t.Parallel()
	c := clusterWithRetainedLog(t)
	c.restart("n1")
	c.wantN1CaughtUp()
}

func TestLostRetainedEntriesAreSentAgain(t *testing.T) { // K4
	t.Parallel()
	c := clusterWithRetainedLog(t)
	c.hold = func(_ partition.NodeID, e Envelope) bool { return e.To == "n1" && e.Message.Kind == Append }
	c.restart("n1")
	c.advance(6 * time.Second)
	if len(c.held) != 3 {
		t.Errorf("got %d messages, want 3: at once, after 1 s, and after 2 s more", len(c.held))
	}

	c.hold = nil
	c.wantN1CaughtUp()
}

func TestRetainedEntriesWaitForLearnersMemory(t *testing.T) { // K4
	t.Parallel()
	for _, pressure := range []Backpressure{BacklogPressure(1), NoBackpressure.WithSlowdown(MaxSlowdown)} {
		c := clusterWithRetainedLog(t)
		c.hold = func(_ partition.NodeID, e Envelope) bool { return e.Message.Kind == Probe }
		c.restart("n1")
		c.nodes["n1"].group.clusterVersion = partition.LatestClusterVersion
		c.nodes["n1"].group.SetBackpressure(c.now, pressure)
		c.advance(time.Second)

		c.hold = nil
		c.advance(time.Second)
		if last := c.status("n1").Last; last > 30 {
			t.Errorf("n1 has received %d entries despite backpressure %b", last, pressure)
		}

		c.nodes["n1"].group.SetBackpressure(c.now, NoBackpressure)
		c.wantN1CaughtUp()
	}
}

func TestDeadLearnerLeavesQueueOfRetainedReads(t *testing.T) { // K4
	t.Parallel()
	c := clusterWithRetainedLog(t)
	c.hold = func(_ partition.NodeID, e Envelope) bool { return e.To == "n1" && e.Message.Kind == Append }
	c.restart("n1")
	c.nodes["n1"].group.SetBackpressure(c.now, BacklogPressure(1))
	c.advance(2 * time.Second)

	q := &c.nodes["n2"].group.retainedReads
	before := len(q.waiting)
	c.kill("n1")
	c.advance(2 * time.Second)
	if before != 1 || len(q.waiting) != 0 {
		t.Errorf("got %d waiting reads before the kill and %d after it, want 1 and 0", before, len(q.waiting))
	}
}
