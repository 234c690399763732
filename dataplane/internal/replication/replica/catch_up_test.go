package replica

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

func TestLearnerCatchesUpFromLog(t *testing.T) { // K1, K2
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.kill("n3")
	c.advance(time.Second)
	for _, k := range []string{"a", "b", "c"} {
		c.do("n1", c.operation(k, Put, k, k))
		c.want(k, Done)
	}
	c.restart("n3")
	c.advance(2 * time.Second)
	if !c.m.Partitions[0].InSync("n3") {
		t.Fatalf("n3 is not in sync again: %+v", c.status("n1"))
	}
	if len(c.snapshotRequests) > 0 {
		t.Fatalf("got snapshot requests %+v, want none: the log has the entries", c.snapshotRequests)
	}
	if got, want := c.status("n3").Durable, c.status("n1").Last; got != want {
		t.Fatalf("n3: got durable %d, want %d", got, want)
	}
}

func TestLearnerBehindLogGetsSnapshot(t *testing.T) { // K1
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.kill("n3")
	c.advance(time.Second)
	for _, k := range []string{"a", "b", "c"} {
		c.do("n1", c.operation(k, Put, k, k))
	}
	r := c.nodes["n1"].group.replicas[0]
	r.group.cfg.LogRetention = 1
	r.progress = slices.DeleteFunc(r.progress, func(pr *progress) bool { return pr.node == "n3" })
	c.nodes["n1"].group.Trim(0, 4)
	if r.log.base.Sequence != 4 {
		t.Fatalf("got log base %d, want 4", r.log.base.Sequence)
	}
	c.nodes["n3"].disk = nil
	c.restart("n3")
	c.advance(time.Second)
	if len(c.snapshotRequests) != 1 {
		t.Fatalf("got snapshot requests %+v, want 1", c.snapshotRequests)
	}
	request := c.snapshotRequests[0]
	meta := SnapshotMeta{Epoch: request.Epoch, Lineage: 7, ID: request.ID, Applied: c.nodes["n1"].state.applied}
	n3 := c.nodes["n3"]
	if !n3.group.StartSnapshotInstall(meta) {
		t.Fatal("the learner rejects the snapshot")
	}
	n3.state = newTestState()
	n3.state.applied = meta.Applied
	n3.group.FinishSnapshotInstall(c.now, meta, n3.state)
	c.nodes["n1"].group.FinishSnapshotSend(c.now, request, nil)
	c.advance(2 * time.Second)
	if !c.m.Partitions[0].InSync("n3") {
		t.Fatalf("n3 is not in sync: %+v", c.status("n1"))
	}
	// No entry follows the snapshot, but the learner knows the time (Q5).
	primary := r.loggedNow()
	learner := n3.group.replicas[0].loggedNow()
	if learner > primary || primary-learner > 100 {
		t.Errorf("got logged time %d at the learner, want that of the primary, %d", learner, primary)
	}
}

func TestNewStoreRestartsIncarnations(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	for range 3 {
		c.kill("n3")
		c.restart("n3")
		c.advance(2 * time.Second)
	}
	c.kill("n3")
	n3 := c.nodes["n3"]
	n3.disk = nil
	n3.self.Store = 999
	n3.self.Incarnation = partition.Incarnation{Number: 0, ID: 999}
	c.m.Nodes = slices.Clone(c.m.Nodes)
	c.m.Nodes[2].Store = 999
	c.m.Nodes[2].IncarnationNumber = 0
	c.m.Nodes[2].IncarnationID = 999
	c.configure(func(conf *partition.Configuration) { conf.Replicas = conf.Replicas[:2] })
	conf := &c.m.Partitions[0]
	conf.Learners = []partition.Replica{{Node: "n3", Store: 999}}
	c.restart("n3")
	c.advance(30 * time.Second)
	if !c.m.Partitions[0].InSync("n3") {
		t.Fatalf("n3 is not in sync 30 s after it started with an empty store: %+v", c.m.Partitions[0])
	}
}

// The log is longer than MaxInflightBytes, and the learner has acknowledged nothing yet. It must
// get entries all the same.
func TestLearnerCatchesUpWithLogBeyondInflightLimit(t *testing.T) { // K1
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	for i := range 50 {
		c.do("n1", c.operation(fmt.Sprint(i), Put, "k", "value"))
		c.want(fmt.Sprint(i), Done)
	}
	c.kill("n2")
	c.kill("n3")
	c.advance(time.Second)
	c.kill("n1")
	c.restart("n1") // it does not know which entries are committed
	c.nodes["n1"].group.cfg.MaxInflightBytes = 2000
	c.restart("n2")
	c.advance(5 * time.Second)
	if !c.m.Partitions[0].InSync("n2") {
		t.Fatalf("n2 is not in sync: %+v, %+v", c.m.Partitions[0], c.status("n1"))
	}
}

// The entries that were kept for a learner are freed when the learner no longer needs them, not at
// the next flush.
func TestRetainedLogIsFreedWithoutFlush(t *testing.T) { // K1
	t.Parallel()
	c := clusterWithoutN3(t)
	group := c.nodes["n1"].group
	group.cfg.LogRetention = 1000
	r := group.replicas[0]
	c.startSnapshot(r.progressOf("n3"))
	for i := range 100 {
		tag := fmt.Sprint(i)
		c.do("n1", c.operation(tag, Put, tag, strings.Repeat("v", 100)))
		c.want(tag, Done)
		group.Trim(0, r.applied)
	}
	if held := c.status("n1").LogBytes; held < 20_000 {
		t.Fatalf("got %d bytes of log for the learner, want at least 20,000", held)
	}
	c.restart("n3")
	c.advance(30 * time.Second)
	if window := c.status("n1").LogBytes; !r.conf.InSync("n3") || window > 1000 {
		t.Errorf("got n3 in sync %t, %d bytes of log; want true and at most 1000", r.conf.InSync("n3"), window)
	}
}

// The entries after a snapshot stay in memory until the learner replies. Otherwise writes in
// between would make another snapshot necessary.
func TestEntriesAfterSnapshotAreRetained(t *testing.T) { // K1
	t.Parallel()
	c := clusterWithoutN3(t)
	group := c.nodes["n1"].group
	group.cfg.LogRetention = 1
	r := group.replicas[0]
	pr := r.progressOf("n3")
	request := c.startSnapshot(pr)
	at := r.applied
	for i := range 20 {
		tag := fmt.Sprint(i)
		c.do("n1", c.operation(tag, Put, tag, "v"))
		c.want(tag, Done)
	}
	group.FinishSnapshotSend(c.now, request, nil)
	group.Trim(0, r.applied)
	if r.log.base.Sequence > at {
		t.Errorf("got log base %d, want at most %d, the position of the snapshot", r.log.base.Sequence, at)
	}
	c.advance(2 * learnerIdleTimeout) // the learner does not reply
	group.Trim(0, r.applied)
	if r.log.base.Sequence < r.applied {
		t.Errorf("got log base %d after the timeout, want %d", r.log.base.Sequence, r.applied)
	}
}

// startSnapshot makes n1 request a snapshot for a learner, and starts to send it.
func (c *cluster) startSnapshot(pr *progress) SnapshotRequest {
	c.t.Helper()
	group := c.nodes["n1"].group
	request := c.requestSnapshot(pr)
	if !group.StartSnapshotSend(c.now, request) {
		c.t.Fatal("the snapshot request is not valid")
	}
	return request
}

// requestSnapshot makes n1 request a snapshot for a learner.
func (c *cluster) requestSnapshot(pr *progress) SnapshotRequest {
	r := c.nodes["n1"].group.replicas[0]
	r.requestSnapshot(pr)
	return SnapshotRequest{Partition: 0, To: pr.node, Epoch: r.conf.Epoch, ID: pr.snapshot.id}
}

// After the loss of a disk there is a request for each partition of a node, and only a few
// snapshots are sent at a time. If each waiting request kept entries in memory, writes would soon
// be rejected.
func TestQueuedSnapshotRetainsNothing(t *testing.T) { // K1
	t.Parallel()
	c := clusterWithoutN3(t)
	group := c.nodes["n1"].group
	group.cfg.LogRetention = 1
	r := group.replicas[0]
	write := func(what string) {
		for i := range 20 {
			tag := fmt.Sprint(what, i)
			c.do("n1", c.operation(tag, Put, tag, "v"))
			c.want(tag, Done)
		}
		group.Trim(0, r.applied)
	}
	request := c.requestSnapshot(r.progressOf("n3"))
	write("waits")
	if r.log.base.Sequence < r.applied {
		t.Errorf("got log base %d while the request waits, want %d", r.log.base.Sequence, r.applied)
	}
	if !group.StartSnapshotSend(c.now, request) {
		t.Fatal("the snapshot request is not valid")
	}
	at := r.applied
	write("streams")
	if r.log.base.Sequence != at {
		t.Errorf("got log base %d, want %d, the position of the snapshot", r.log.base.Sequence, at)
	}
}

// clusterWithStalledLearner returns a cluster in which the learner n3 receives no entries. Each
// write is committed and flushed at once.
func clusterWithStalledLearner(t *testing.T, limit int, writes int) *cluster {
	t.Helper()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	n1 := c.nodes["n1"]
	n1.group.cfg.LogRetention = 1
	c.configure(func(conf *partition.Configuration) { conf.Replicas = conf.Replicas[:2] })
	n1.group.SetLearnerLogLimit(c.now, limit)
	c.hold = func(_ partition.NodeID, e Envelope) bool { return e.To == "n3" && e.Message.Kind == Append }
	c.write(writes)
	return c
}

func (c *cluster) write(writes int) {
	c.t.Helper()
	for range writes {
		tag := fmt.Sprint("write ", len(c.responses))
		c.do("n1", c.operation(tag, Put, "k", "value"))
		c.want(tag, Done)
		c.nodes["n1"].group.Trim(0, c.status("n1").Applied)
		c.advance(25 * time.Millisecond)
	}
}

func (n *testNode) pausedLearners() (observations []Observation) {
	for _, obs := range n.observations {
		if obs.Kind == LearnerPaused {
			observations = append(observations, obs)
		}
	}
	return observations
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
		t.Errorf("got observations %+v, want one for n3 with a pause", found)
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
		t.Errorf("got observations %+v, want none", found)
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
	group := c.nodes["n1"].group
	request := c.snapshotRequests[len(c.snapshotRequests)-1]
	if !group.StartSnapshotSend(c.now, request) || !group.IsSnapshotSendActive(request) {
		t.Fatal("the snapshot request is not valid")
	}
	c.write(100)
	if group.IsSnapshotSendActive(request) {
		t.Error("the snapshot is still active after the learner was paused")
	}
	found := c.nodes["n1"].pausedLearners()
	if len(found) != 2 || found[1].Pause != 2*found[0].Pause {
		t.Errorf("got observations %+v, want a second pause twice as long as the first", found)
	}
}

func TestLearnerWithoutProgressIsPaused(t *testing.T) { // K1
	t.Parallel()
	c := clusterWithStalledLearner(t, Unlimited, 3)
	// The learner gets one message at a time, and more is written meanwhile.
	n1 := c.nodes["n1"]
	n1.group.cfg.MaxInflightBytes = 1
	n1.group.cfg.MaxAppendBytes = 1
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
