package replica

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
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

	// The primary forgets n3, and drops the entries that n3 lacks.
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
	if s.LogBytes > 2*limit {
		t.Errorf("got %d bytes of log, want at most %d", s.LogBytes, 2*limit)
	}
	if len(s.Learners) != 1 || s.Learners[0].PausedUntil == 0 {
		t.Errorf("got learners %+v, want one that is paused", s.Learners)
	}

	found := c.nodes["n1"].pausedLearners()
	if len(found) != 1 {
		t.Fatalf("got observations %+v, want one", found)
	}
	if found[0].Learner != "n3" {
		t.Errorf("got an observation for learner %q, want n3", found[0].Learner)
	}
	if found[0].Pause == 0 {
		t.Error("got an observation without a pause, want one with a pause")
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

// A learner replicates the log when an older snapshot arrives. The snapshot lacks entries that the
// learner has acknowledged, and that the primary relies on.
func TestLateSnapshotReplacesNoAcknowledgedEntry(t *testing.T) { // K1, K2, W2
	t.Parallel()
	c, meta := clusterWithLearner(t)
	n3 := c.nodes["n3"]
	c.hold = nil
	c.nodes["n2"].stalled = true // so that the next entry is acknowledged and not committed
	c.do("n1", c.operation("put", Put, "k", "v"))
	for _, d := range c.held {
		c.deliver(d)
	}
	c.settle()
	r := c.nodes["n1"].group.replicas[0]
	if pr := r.progressOf("n3"); pr.match != 5 || r.committed != 4 {
		t.Fatalf("got match %d, committed %d; want 5 and 4", pr.match, r.committed)
	}

	n3.group.replicas[0].applied = 3 // as if the last commit update were lost
	if n3.group.StartSnapshotInstall(meta) {
		t.Fatal("the learner accepts a snapshot that lacks acknowledged entries")
	}
}

func TestSnapshotOfUnknownEpochIsRejected(t *testing.T) { // K1
	t.Parallel()
	c, meta := clusterWithLearner(t)
	learner := c.nodes["n3"].group
	for ahead, want := range map[partition.Epoch]bool{0: true, 1: false} {
		meta.Applied.Epoch = learner.replicas[0].conf.Epoch + ahead
		if got := learner.WantsSnapshot(meta); got != want {
			t.Errorf("%d epochs ahead: got wanted %t, want %t", ahead, got, want)
		}
	}
}

// The entries are on the way to the disk, so they are about to be acknowledged.
func TestSnapshotReplacesNoEntryBeingSynced(t *testing.T) { // K1, W2
	t.Parallel()
	c, meta := clusterWithLearner(t)
	n3 := c.nodes["n3"]
	n3.stalled = true
	c.hold = nil
	for _, d := range c.held {
		c.deliver(d)
	}
	c.settle()
	if s := c.status("n3"); s.Last != 4 || s.Durable == 4 {
		t.Fatalf("got n3 %+v, want 4 entries, not all of them synced", s)
	}

	if n3.group.StartSnapshotInstall(meta) {
		t.Fatal("the learner accepts a snapshot that replaces unsynced entries")
	}
}

// Records of the old copy are synced after a snapshot has replaced it. This says nothing about the
// new copy.
func TestRecordsBeforeSnapshotAreNotDurableAfterIt(t *testing.T) { // K1, W2
	t.Parallel()
	c, meta := clusterWithLearner(t)
	n3 := c.nodes["n3"]
	r := n3.group.replicas[0]
	n3.stalled = true
	e := &entry.Entry{Kind: entry.Noop, Position: entry.Position{Sequence: 5, Epoch: 1}}
	for s := r.log.last().Sequence + 1; s < 5; s++ {
		r.appendEntry(&entry.Entry{Kind: entry.Noop, Position: entry.Position{Sequence: s, Epoch: 1}})
	}
	r.appendEntry(e)
	c.settle()

	if !n3.group.StartSnapshotInstall(meta) {
		t.Fatal("the learner rejects the snapshot")
	}
	old := n3.lastRecord
	n3.state = newTestState()
	n3.state.applied = meta.Applied
	n3.group.FinishSnapshotInstall(c.now, meta, n3.state)

	r.appendEntry(e)
	n3.group.Synced(c.now, 0, old)
	if r.durable >= 5 {
		t.Fatalf("got durable %d, want less than 5: only the old copy's entry was synced", r.durable)
	}
}

// A learner restarts while a snapshot is being sent to its earlier incarnation. If the next request
// had the same ID, it could continue that snapshot, and mix two states.
func TestSnapshotRequestIDsAreUnique(t *testing.T) { // K1
	t.Parallel()
	c := clusterWithoutN3(t)
	c.do("n1", c.operation("a", Put, "a", "v"))
	c.acceptChanges = false
	r := c.nodes["n1"].group.replicas[0]
	pr := r.progressOf("n3")
	r.requestSnapshot(pr)
	first := SnapshotRequest{Partition: 0, To: "n3", Epoch: r.conf.Epoch, ID: pr.snapshot.id}
	pr.incarnation = c.nodes["n1"].group.peers["n3"].Incarnation

	c.restart("n3")
	again := r.progressOf("n3")
	if again == pr {
		t.Fatal("the new incarnation has the progress of the earlier one")
	}

	again.state = stateProbe
	r.requestSnapshot(again)
	if again.snapshot.id == first.ID {
		t.Errorf("both requests have the ID %d", first.ID)
	}

	r.group.FinishSnapshotSend(c.now, first, nil)
	if again.state != stateSnapshot {
		t.Error("the end of the earlier snapshot ended the one under way")
	}
}

// The former primary n1 has entries that differ, from before the start of the new primary's log. So each attempt
// with the log sends it entries that are not applied, and they are rejected.
func TestLearnerWithConflictingEntriesGetsSnapshotBelowMinInSync(t *testing.T) { // K1
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.acceptChanges = false
	c.hold = func(from partition.NodeID, e Envelope) bool {
		return (from == "n1" && e.Message.Kind == Append) || e.To == "n1"
	}
	for i := range 9 {
		c.do("n1", c.operation(fmt.Sprint("lost", i), Put, "k", "v"))
	}

	c.failOver()
	group := c.nodes["n2"].group
	group.cfg.LogRetention = 1
	c.do("n2", c.operation("committed", Put, "k", "v"))
	group.Trim(0, group.replicas[0].applied)

	c.kill("n3")
	c.do("n2", c.operation("waiting", Put, "k", "v"))
	c.setPrimary("n2", "n2")

	c.hold = nil
	c.acceptChanges = true
	c.advance(3 * time.Second)
	if epoch := c.m.Partitions[0].Epoch; len(c.snapshotRequests) != 1 || epoch > 4 {
		t.Errorf("got %+v in epoch %d, want a snapshot after one more epoch at most", c.snapshotRequests, epoch)
	}
}

// clusterNeedingSnapshot returns a cluster in which n3 restarts with an empty disk, and the logs of
// the others no longer have its entries in memory. With onlyPrimary, n1 is the only replica in
// sync.
func clusterNeedingSnapshot(t *testing.T, onlyPrimary bool) *cluster {
	t.Helper()
	c := clusterWithoutN3(t)
	group := c.nodes["n1"].group
	group.cfg.LogRetention = 1
	for i := range 20 {
		c.put(fmt.Sprint(i))
	}
	if onlyPrimary {
		c.kill("n2")
		c.configure(func(conf *partition.Configuration) { conf.Replicas = conf.Replicas[:1] })
	}
	c.advance(learnerIdleTimeout + time.Second) // the primary keeps no more entries for n3
	group.Trim(0, group.replicas[0].applied)
	c.nodes["n3"].disk = nil
	c.restart("n3")
	return c
}

// put writes a key.
func (c *cluster) put(key string) {
	c.do("n1", c.operation(key, Put, key, "v"))
	c.want(key, Done)
}

// failSnapshots moves the clock, and makes every snapshot fail. It returns the number of snapshot
// requests, and the longest time between two.
func (c *cluster) failSnapshots(d time.Duration) (requests int, longest time.Duration) {
	group := c.nodes["n1"].group
	last := c.now
	for end := c.now.Add(d); c.now < end; {
		c.advance(25 * time.Millisecond)
		for _, o := range c.snapshotRequests {
			requests++
			longest = max(longest, c.now.Sub(last))
			last = c.now
			group.StartSnapshotSend(c.now, o)
			group.FinishSnapshotSend(c.now, o, errors.New("damaged"))
		}
		c.snapshotRequests = nil
	}
	return requests, longest
}

// The time between retries grows, until the learner reconnects.
func TestFailedSnapshotBacksOff(t *testing.T) { // K1
	t.Parallel()
	c := clusterNeedingSnapshot(t, false)
	group := c.nodes["n1"].group
	if requests, _ := c.failSnapshots(10 * time.Second); requests < 4 || requests > 8 {
		t.Errorf("got %d snapshot requests in 10 s, want 4 to 8", requests)
	}
	if requests, _ := c.failSnapshots(5 * time.Minute); requests < 8 || requests > 15 {
		t.Errorf("got %d snapshot requests in 5 min, want 8 to 15", requests)
	}

	group.SetConnected(c.now, "n3", false)
	group.SetConnected(c.now, "n3", true)
	if requests, _ := c.failSnapshots(time.Second); requests == 0 {
		t.Error("got no snapshot request within 1 s after the learner reconnected")
	}
}

// Too few replicas are in sync to commit anything.
func TestFailedSnapshotIsRetriedSoonWhenCommitsWait(t *testing.T) { // K1
	t.Parallel()
	c := clusterNeedingSnapshot(t, true)
	if requests, longest := c.failSnapshots(2 * time.Minute); requests == 0 || longest > maxUrgentSnapshotRetryDelay+time.Second {
		t.Errorf("got %d snapshot requests, up to %v apart; want at most %v", requests, longest, maxUrgentSnapshotRetryDelay)
	}
}

// A learner installed a snapshot after several failures, and the sender saw another failure. The
// learner is probed soon, and continues from the snapshot.
func TestInstalledSnapshotIsNotResent(t *testing.T) { // K1
	t.Parallel()
	c := clusterNeedingSnapshot(t, false)
	n1 := c.nodes["n1"]
	n3 := c.nodes["n3"]
	failed := 0
	installed := 0

	for end, key := c.now.Add(10*time.Minute), 100; c.now < end && !c.m.Partitions[0].InSync("n3"); key++ {
		c.advance(250 * time.Millisecond)
		c.put(fmt.Sprint(key))
		n1.group.Trim(0, n1.group.replicas[0].applied)
		for _, o := range c.snapshotRequests {
			n1.group.StartSnapshotSend(c.now, o)
			failed++
			if failed > 7 {
				meta := SnapshotMeta{Epoch: o.Epoch, Lineage: 7, ID: o.ID, Applied: n1.state.applied}
				if !n3.group.StartSnapshotInstall(meta) {
					t.Fatal("the learner rejects the snapshot")
				}
				n3.state = newTestState()
				n3.state.applied = meta.Applied
				n3.group.FinishSnapshotInstall(c.now, meta, n3.state)
				installed++
			}
			n1.group.FinishSnapshotSend(c.now, o, errors.New("the reply was lost"))
		}
		c.snapshotRequests = nil
	}

	if installed != 1 || !c.m.Partitions[0].InSync("n3") {
		t.Errorf("got %d installed snapshots, n3 in sync %t; want 1 and true", installed, c.m.Partitions[0].InSync("n3"))
	}
}

// An old primary returns with entries that no other replica has. The new primary first replicates
// to it, and then gets a Reject. This is no progress, so the backoff continues.
func TestFailedSnapshotBacksOffWhenLogsDiffer(t *testing.T) { // K1
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.put("a")
	for _, to := range []partition.NodeID{"n2", "n3"} {
		c.cut[[2]partition.NodeID{"n1", to}] = true
	}
	for i := range 100 {
		key := fmt.Sprint("u", i)
		c.nodes["n1"].group.Propose(c.now, c.operation(key, Put, key, "v"))
		c.settle()
	}

	c.kill("n1")
	c.configure(func(conf *partition.Configuration) {
		conf.Primary = "n2"
		conf.Replicas = conf.Replicas[1:]
	})
	c.waitUntilServing("n2")

	group := c.nodes["n2"].group
	group.cfg.LogRetention = 1
	for i := range 30 {
		key := fmt.Sprint("w", i)
		c.do("n2", c.operation(key, Put, key, "v"))
		c.want(key, Done)
	}
	group.Trim(0, group.replicas[0].applied)

	clear(c.cut)
	c.restart("n1")
	requests := 0
	for end := c.now.Add(5 * time.Minute); c.now < end; {
		c.advance(25 * time.Millisecond)
		for _, o := range c.snapshotRequests {
			requests++
			group.StartSnapshotSend(c.now, o)
			group.FinishSnapshotSend(c.now, o, errors.New("damaged"))
		}
		c.snapshotRequests = nil
	}

	if requests < 8 || requests > 18 {
		t.Errorf("got %d snapshot requests in 5 min, want 8 to 18", requests)
	}
}

// Commits wait for a replica that a change in flight adds.
func TestSnapshotIsUrgentWhenCommitsWait(t *testing.T) { // K1, C2
	t.Parallel()
	c := clusterWithoutN3(t)
	r := c.nodes["n1"].group.replicas[0]
	pr := &progress{node: "n3", snapshot: snapshotSend{failures: 20}}
	if pause := r.snapshotRetryDelay(pr, r.group.cfg.Timings.ResendAfter); pause != maxSnapshotRetryDelay {
		t.Errorf("learner: got retry delay %v, want %v", pause, maxSnapshotRetryDelay)
	}
	r.change = &change{Change: partition.Change{Replicas: append(slices.Clone(r.conf.Replicas), partition.Replica{Node: "n3"})}}
	if pause := r.snapshotRetryDelay(pr, r.group.cfg.Timings.ResendAfter); pause != maxUrgentSnapshotRetryDelay {
		t.Errorf("replica to be added: got retry delay %v, want %v", pause, maxUrgentSnapshotRetryDelay)
	}
}

// Progress of the learner ends the backoff.
func TestProgressEndsSnapshotBackoff(t *testing.T) { // K1
	t.Parallel()
	c := clusterNeedingSnapshot(t, false)
	n1 := c.nodes["n1"]
	n3 := c.nodes["n3"]
	c.failSnapshots(time.Minute)
	pr := n1.group.replicas[0].progressOf("n3")
	if pr.snapshot.failures < 5 {
		t.Fatalf("got %d failures, want at least 5", pr.snapshot.failures)
	}

	for len(c.snapshotRequests) == 0 {
		c.advance(25 * time.Millisecond)
	}
	meta := SnapshotMeta{Epoch: c.snapshotRequests[0].Epoch, Lineage: 7, ID: c.snapshotRequests[0].ID, Applied: n1.state.applied}
	n1.group.StartSnapshotSend(c.now, c.snapshotRequests[0])
	if !n3.group.StartSnapshotInstall(meta) {
		t.Fatal("the learner rejects the snapshot")
	}
	n3.state = newTestState()
	n3.state.applied = meta.Applied
	n3.group.FinishSnapshotInstall(c.now, meta, n3.state)
	n1.group.FinishSnapshotSend(c.now, c.snapshotRequests[0], errors.New("the reply was lost"))

	c.put("more")
	c.advance(2 * time.Second)
	if pr = n1.group.replicas[0].progressOf("n3"); pr.snapshot.failures != 0 || !c.m.Partitions[0].InSync("n3") {
		t.Errorf("got %d failures, n3 in sync %t; want 0 and true", pr.snapshot.failures, c.m.Partitions[0].InSync("n3"))
	}
}

// A waiting request is no longer valid when its learner has restarted, or another node is primary.
func TestSnapshotRequestEndsWithIncarnationOrPrimary(t *testing.T) { // K1
	t.Parallel()
	c := clusterWithoutN3(t)
	group := c.nodes["n1"].group
	r := group.replicas[0]
	request := c.requestSnapshot(r.progressOf("n3"))

	other := request
	other.ID++
	if group.StartSnapshotSend(c.now, other) {
		t.Error("a request with another ID is valid")
	}
	if !group.StartSnapshotSend(c.now, request) {
		t.Error("the request is not valid")
	}

	c.restart("n3")
	if group.StartSnapshotSend(c.now, request) {
		t.Error("the request is valid after its learner has restarted")
	}

	c.setPrimary("n2", "n1", "n2")
	if group.StartSnapshotSend(c.now, request) {
		t.Error("the request is valid although another node is primary")
	}
}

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
	if pr.state != stateReplicate {
		t.Fatalf("before AllowCatchUp: got state %d, want replicating", pr.state)
	}
	if pr.match > missed/2 {
		t.Fatalf("before AllowCatchUp: got match %d, want at most %d", pr.match, missed/2)
	}
	if all == 0 {
		t.Fatal("before AllowCatchUp: got no backlog, want some")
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
