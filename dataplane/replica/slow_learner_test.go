package replica

import (
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// clusterWithStalledLearner returns a cluster in which the learner n3 receives no entries. Each
// write is committed and flushed at once.
func clusterWithStalledLearner(t *testing.T, limit int, writes int) *cluster {
	t.Helper()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	n1 := c.nodes["n1"]
	n1.g.cfg.LogRetention, n1.g.cfg.DegradedLogRetention = 1, 1
	c.configure(func(conf *partition.Configuration) { conf.Replicas = conf.Replicas[:2] })
	n1.g.SetLearnerLogLimit(c.now, limit)
	c.hold = func(_ partition.NodeID, e Envelope) bool { return e.To == "n3" && e.Message.Kind == Append }
	c.write(writes)
	return c
}

func (c *cluster) write(writes int) {
	c.t.Helper()
	for range writes {
		tag := fmt.Sprint("write ", len(c.answers))
		c.do("n1", c.operation(tag, Put, "k", "value"))
		c.want(tag, Done)
		c.nodes["n1"].g.Trim(0, c.status("n1").Applied)
		c.advance(25 * time.Millisecond)
	}
}

func (n *testNode) pausedLearners() (findings []Finding) {
	for _, f := range n.findings {
		if f.Kind == LearnerPaused {
			findings = append(findings, f)
		}
	}
	return findings
}

func TestLogRetainedForSlowLearnerIsBounded(t *testing.T) { // K1
	t.Parallel()
	const limit = 2000
	c := clusterWithStalledLearner(t, limit, 100)
	s := c.status("n1")
	if s.LogBytes > 2*limit || len(s.Learners) != 1 || s.Learners[0].PausedUntil == 0 {
		t.Errorf("got %d bytes of log and learners %+v, want at most %d and a paused learner", s.LogBytes, s.Learners, 2*limit)
	}
	found := c.nodes["n1"].pausedLearners()
	if len(found) != 1 || found[0].Learner != "n3" || found[0].Pause == 0 {
		t.Errorf("got findings %+v, want one for n3 with a pause", found)
	}
	c.snapshotRequests = nil
	c.advance(c.status("n1").Learners[0].PausedUntil.Sub(c.now) - 50*time.Millisecond)
	if len(c.snapshotRequests) > 0 {
		t.Errorf("got snapshot requests %+v during the pause, want none", c.snapshotRequests)
	}
	c.advance(time.Second)
	if len(c.snapshotRequests) == 0 {
		t.Error("got no snapshot request within 1 s after the pause")
	}
}

// The time without progress counts from the start of replication, not from the start of the clock.
func TestLearnerIsNotPausedAtOnce(t *testing.T) { // K1
	t.Parallel()
	c := clusterWithStalledLearner(t, Unlimited, 100)
	if found := c.nodes["n1"].pausedLearners(); len(found) > 0 {
		t.Errorf("got findings %+v, want none", found)
	}
}

// A snapshot is useless when the entries after it are no longer in memory.
func TestPausedLearnerCancelsSnapshot(t *testing.T) { // K1
	t.Parallel()
	c := clusterWithStalledLearner(t, 2000, 100)
	c.advance(6 * time.Second)
	if len(c.snapshotRequests) == 0 {
		t.Fatal("got no snapshot request")
	}
	g, request := c.nodes["n1"].g, c.snapshotRequests[len(c.snapshotRequests)-1]
	if !g.StartSnapshotSend(c.now, request) || !g.IsSnapshotSendActive(request) {
		t.Fatal("the snapshot request is not valid")
	}
	c.write(100)
	if g.IsSnapshotSendActive(request) {
		t.Error("the snapshot is still active after the learner was paused")
	}
	found := c.nodes["n1"].pausedLearners()
	if len(found) != 2 || found[1].Pause != 2*found[0].Pause {
		t.Errorf("got findings %+v, want a second pause twice as long as the first", found)
	}
}

func TestLearnerWithoutProgressIsPaused(t *testing.T) { // K1
	t.Parallel()
	c := clusterWithStalledLearner(t, Unlimited, 3)
	// The learner gets one message at a time, and more is written meanwhile.
	n1 := c.nodes["n1"]
	n1.g.cfg.MaxInflightBytes, n1.g.cfg.MaxAppendBytes = 1, 1
	for range 300 {
		c.write(10)
		if len(c.held) > 0 {
			c.deliver(c.held[0])
			c.held = c.held[1:]
			c.settle()
		}
	}
	if len(n1.pausedLearners()) == 0 {
		t.Errorf("got learners %+v, want n3 paused", c.status("n1").Learners)
	}
}
