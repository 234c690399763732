package replica

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/partition"
)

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
	r := c.nodes["n1"].shard.replicas[0]
	if pr := r.progressOf("n3"); pr.match != 5 || r.committed != 4 {
		t.Fatalf("got match %d, committed %d; want 5 and 4", pr.match, r.committed)
	}
	n3.shard.replicas[0].applied = 3 // as if the last commit update were lost
	if n3.shard.StartSnapshotInstall(meta) {
		t.Fatal("the learner accepts a snapshot that lacks acknowledged entries")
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
	if n3.shard.StartSnapshotInstall(meta) {
		t.Fatal("the learner accepts a snapshot that replaces unsynced entries")
	}
}

// Records of the old copy are synced after a snapshot has replaced it. This says nothing about the
// new copy.
func TestRecordsBeforeSnapshotAreNotDurableAfterIt(t *testing.T) { // K1, W2
	t.Parallel()
	c, meta := clusterWithLearner(t)
	n3 := c.nodes["n3"]
	r := n3.shard.replicas[0]
	n3.stalled = true
	e := &entry.Entry{Kind: entry.Noop, Position: entry.Position{Sequence: 5, Epoch: 1}}
	for s := r.log.last().Sequence + 1; s < 5; s++ {
		r.appendEntry(&entry.Entry{Kind: entry.Noop, Position: entry.Position{Sequence: s, Epoch: 1}})
	}
	r.appendEntry(e)
	r.invalid = true
	c.settle()
	if !n3.shard.StartSnapshotInstall(meta) {
		t.Fatal("the learner refuses the snapshot although its copy is invalid")
	}
	old := n3.lastRecord
	n3.state = newTestState()
	n3.state.applied = meta.Applied
	n3.shard.FinishSnapshotInstall(c.now, meta, n3.state)
	r.appendEntry(e)
	n3.shard.Synced(c.now, 0, old)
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
	r := c.nodes["n1"].shard.replicas[0]
	pr := r.progressOf("n3")
	r.requestSnapshot(pr)
	first := SnapshotRequest{Partition: 0, To: "n3", Epoch: r.conf.Epoch, ID: pr.snapshot.id}
	pr.incarnation = c.nodes["n1"].shard.peers["n3"].Incarnation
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
	r.shard.FinishSnapshotSend(c.now, first, nil)
	if again.state != stateSnapshot {
		t.Error("the end of the earlier snapshot ended the one under way")
	}
}

func TestEligibleReplicaTakesNoSnapshot(t *testing.T) { // C5
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.acceptChanges = false
	c.configure(func(conf *partition.Configuration) {
		conf.Eligible = []partition.Replica{conf.Replicas[2]}
		conf.Replicas = conf.Replicas[:1]
	})
	c.settle()
	if c.nodes["n3"].shard.WantsSnapshot(SnapshotMeta{Lineage: 7, Applied: entry.Position{Sequence: 100, Epoch: 1}}) {
		t.Fatal("WantsSnapshot is true for an eligible replica")
	}
}

// The new primary n2 cannot apply the committed entry below min-in-sync, so its snapshot lacks that entry. The
// corrupt n3 is the only learner, and must get this snapshot, but not while the map relies on its copy.
func TestInvalidReplicaTakesSnapshotWhenNoLongerEligible(t *testing.T) { // C5, C9
	t.Parallel()
	for _, level := range []partition.Level{partition.FirstLevel, partition.SecondLevel} {
		c := newCluster(t, 3)
		c.waitUntilServing("n1")
		c.hold = func(_ partition.NodeID, e Envelope) bool {
			return e.Message.Kind == Append && len(e.Message.Entries) == 0
		}
		c.put("k")
		c.kill("n1")
		c.hold, c.acceptChanges = nil, false
		n3 := c.nodes["n3"].shard
		n3.level = level
		n3.replicas[0].markCorrupt(1, "a wrong hash")
		c.configure(func(conf *partition.Configuration) {
			conf.Primary, conf.Replicas, conf.Eligible = "n2", conf.Replicas[1:2], conf.Replicas[2:]
		})
		wantsSnapshot := func() bool {
			c.advance(3 * time.Second)
			if s := c.status("n2"); s.Applied != 1 || len(c.snapshotRequests) == 0 {
				t.Fatalf("got n2 %+v and %+v, want a snapshot of one entry", s, c.snapshotRequests)
			}
			request := c.snapshotRequests[len(c.snapshotRequests)-1]
			c.snapshotRequests = nil
			c.nodes["n2"].shard.FinishSnapshotSend(c.now, request, errors.New("not installed"))
			return n3.WantsSnapshot(SnapshotMeta{Epoch: request.Epoch, Lineage: 7, Applied: entry.Position{Sequence: 1, Epoch: 1}})
		}
		if got, want := wantsSnapshot(), level == partition.FirstLevel; got != want { // the first level has no revocation
			t.Errorf("level %d, eligible: got WantsSnapshot %v, want %v", level, got, want)
		}
		c.configure(func(conf *partition.Configuration) { conf.Eligible = nil })
		if !wantsSnapshot() {
			t.Errorf("level %d: the learner refuses the snapshot although it is no longer eligible", level)
		}
	}
}

// n1 has committed an entry. The new primary n2 cannot apply the entry below min-in-sync. So a snapshot of n2 would
// take the entry from the learner, while the learner's acknowledgement still counts.
func TestSnapshotTakesBackNoAcknowledgementOfEpoch(t *testing.T) { // K1, K2
	t.Parallel()
	for name, isAckLate := range map[string]bool{"the addition is in flight": false, "the acknowledgement is on its way": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 3)
			c.waitUntilServing("n1")
			c.hold = func(_ partition.NodeID, e Envelope) bool {
				return e.Message.Kind == Append && len(e.Message.Entries) == 0
			}
			c.put("k")
			c.kill("n1")
			c.hold = func(_ partition.NodeID, e Envelope) bool { return isAckLate && e.Message.Kind == Ack }
			c.acceptChanges = false
			c.setPrimary("n2", "n2")
			c.advance(3 * time.Second)
			if s, learner := c.status("n2"), c.status("n3"); s.Applied != 1 || learner.Durable != 3 || (len(c.proposed) == 0) != isAckLate {
				t.Fatalf("got n2 %+v, n3 %+v, proposals %+v", s, learner, c.proposed)
			}
			c.nodes["n3"].shard.MarkDamaged(c.now, 0, "a bad sector")
			c.nodes["n2"].shard.replicas[0].progressOf("n3").state = stateProbe // as after learnerIdleTimeout
			c.advance(2 * time.Second)
			if len(c.snapshotRequests) > 0 {
				t.Fatalf("got %+v in the epoch of the acknowledgement", c.snapshotRequests)
			}
			c.acceptChanges = true
			c.advance(2 * time.Second)
			conf := c.m.Partitions[0]
			meta := SnapshotMeta{Epoch: conf.Epoch, Lineage: 7, Applied: entry.Position{Sequence: 1, Epoch: 1}}
			if conf.InSync("n3") || len(c.snapshotRequests) != 1 || c.snapshotRequests[0].Epoch != 3 || !c.nodes["n3"].shard.WantsSnapshot(meta) {
				t.Errorf("got %+v and %+v, want a snapshot in epoch 3 that the learner accepts", conf, c.snapshotRequests)
			}
		})
	}
}

// The former primary n1 has entries that differ, from before the start of the new primary's log. So each attempt
// with the log sends it entries that are not applied, and they are rejected.
func TestLearnerWithOtherEntriesGetsSnapshotBelowMinInSync(t *testing.T) { // K1
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.acceptChanges = false
	c.hold = func(from partition.NodeID, e Envelope) bool {
		return from == "n1" && e.Message.Kind == Append || e.To == "n1"
	}
	for i := range 9 {
		c.do("n1", c.operation(fmt.Sprint("lost", i), Put, "k", "v"))
	}
	c.failOver()
	shard := c.nodes["n2"].shard
	shard.cfg.LogRetention, shard.cfg.DegradedLogRetention = 1, 1
	c.do("n2", c.operation("committed", Put, "k", "v"))
	shard.Trim(0, shard.replicas[0].applied)
	c.kill("n3")
	c.do("n2", c.operation("waiting", Put, "k", "v"))
	c.setPrimary("n2", "n2")
	c.hold, c.acceptChanges = nil, true
	c.advance(3 * time.Second)
	if epoch := c.m.Partitions[0].Epoch; len(c.snapshotRequests) != 1 || epoch > 4 {
		t.Errorf("got %+v in epoch %d, want a snapshot after one more epoch at most", c.snapshotRequests, epoch)
	}
}

// A late report of a repaired corruption defers a snapshot. Then the coordinators apply the learner's addition.
func TestAdditionEndsDeferredSnapshot(t *testing.T) { // K1
	t.Parallel()
	c := clusterAddingLearner(t, false)
	c.nodes["n3"].stalled = true
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.forge("n3", "n1", Message{Kind: Reject, Epoch: 2, Mismatch: true})
	if !c.nodes["n1"].shard.replicas[0].progressOf("n3").snapshot.deferred {
		t.Fatal("got no deferred snapshot")
	}
	c.nodes["n3"].stalled = false
	c.applyChange(c.proposed[0])
	c.advance(500 * time.Millisecond)
	c.want("put", Done)
}

// The snapshot was requested earlier in this epoch, and its last part is late.
func TestLateSnapshotTakesBackNoAcknowledgementOfCorruptLearner(t *testing.T) { // K1
	t.Parallel()
	c := clusterAddingLearner(t, false)
	c.put("k")
	n3 := c.nodes["n3"].shard
	n3.MarkDamaged(c.now, 0, "a bad sector")
	c.do("n1", c.operation("rejected", Put, "k", "v"))
	for sequence, want := range map[uint64]bool{1: false, 2: true} {
		if got := n3.WantsSnapshot(SnapshotMeta{Epoch: 2, Lineage: 7, Applied: entry.Position{Sequence: sequence, Epoch: 1}}); got != want {
			t.Errorf("snapshot at sequence %d: got %v, want %v", sequence, got, want)
		}
	}
}

// clusterNeedingSnapshot returns a cluster in which n3 restarts with an empty disk, and the logs of
// the others no longer have its entries in memory. With onlyPrimary, n1 is the only replica in
// sync.
func clusterNeedingSnapshot(t *testing.T, onlyPrimary bool) *cluster {
	t.Helper()
	c := clusterWithoutN3(t)
	shard := c.nodes["n1"].shard
	shard.cfg.LogRetention, shard.cfg.DegradedLogRetention = 1, 1
	for i := range 20 {
		c.put(fmt.Sprint(i))
	}
	if onlyPrimary {
		c.kill("n2")
		c.configure(func(conf *partition.Configuration) { conf.Replicas = conf.Replicas[:1] })
	}
	shard.Trim(0, shard.replicas[0].applied)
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
	shard, last := c.nodes["n1"].shard, c.now
	for end := c.now.Add(d); c.now < end; {
		c.advance(25 * time.Millisecond)
		for _, o := range c.snapshotRequests {
			requests++
			longest, last = max(longest, c.now.Sub(last)), c.now
			shard.StartSnapshotSend(c.now, o)
			shard.FinishSnapshotSend(c.now, o, errors.New("damaged"))
		}
		c.snapshotRequests = nil
	}
	return requests, longest
}

// The time between retries grows, until the learner reconnects.
func TestFailedSnapshotBacksOff(t *testing.T) { // K1
	t.Parallel()
	c := clusterNeedingSnapshot(t, false)
	shard := c.nodes["n1"].shard
	if requests, _ := c.failSnapshots(10 * time.Second); requests < 4 || requests > 8 {
		t.Errorf("got %d snapshot requests in 10 s, want 4 to 8", requests)
	}
	if requests, _ := c.failSnapshots(5 * time.Minute); requests < 8 || requests > 15 {
		t.Errorf("got %d snapshot requests in 5 min, want 8 to 15", requests)
	}
	shard.SetConnected(c.now, "n3", false)
	shard.SetConnected(c.now, "n3", true)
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
func TestInstalledSnapshotIsNotSentAgain(t *testing.T) { // K1
	t.Parallel()
	c := clusterNeedingSnapshot(t, false)
	n1, n3 := c.nodes["n1"], c.nodes["n3"]
	failed, installed := 0, 0
	for end, key := c.now.Add(10*time.Minute), 100; c.now < end && !c.m.Partitions[0].InSync("n3"); key++ {
		c.advance(250 * time.Millisecond)
		c.put(fmt.Sprint(key))
		n1.shard.Trim(0, n1.shard.replicas[0].applied)
		for _, o := range c.snapshotRequests {
			n1.shard.StartSnapshotSend(c.now, o)
			if failed++; failed > 7 {
				meta := SnapshotMeta{Epoch: o.Epoch, Lineage: 7, ID: o.ID, Applied: n1.state.applied}
				if !n3.shard.StartSnapshotInstall(meta) {
					t.Fatal("the learner refuses the snapshot")
				}
				n3.state = newTestState()
				n3.state.applied = meta.Applied
				n3.shard.FinishSnapshotInstall(c.now, meta, n3.state)
				installed++
			}
			n1.shard.FinishSnapshotSend(c.now, o, errors.New("the answer was lost"))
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
		c.nodes["n1"].shard.Propose(c.now, c.operation(key, Put, key, "v"))
		c.settle()
	}
	c.kill("n1")
	c.configure(func(conf *partition.Configuration) { conf.Primary, conf.Replicas = "n2", conf.Replicas[1:] })
	c.waitUntilServing("n2")
	shard := c.nodes["n2"].shard
	shard.cfg.LogRetention, shard.cfg.DegradedLogRetention = 1, 1
	for i := range 30 {
		key := fmt.Sprint("w", i)
		c.do("n2", c.operation(key, Put, key, "v"))
		c.want(key, Done)
	}
	shard.Trim(0, shard.replicas[0].applied)
	clear(c.cut)
	c.restart("n1")
	requests := 0
	for end := c.now.Add(5 * time.Minute); c.now < end; {
		c.advance(25 * time.Millisecond)
		for _, o := range c.snapshotRequests {
			requests++
			shard.StartSnapshotSend(c.now, o)
			shard.FinishSnapshotSend(c.now, o, errors.New("damaged"))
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
	r := c.nodes["n1"].shard.replicas[0]
	pr := &progress{node: "n3", snapshot: snapshotSend{failures: 20}}
	if pause := r.snapshotRetryDelay(pr); pause != maxSnapshotRetryDelay {
		t.Errorf("learner: got retry delay %v, want %v", pause, maxSnapshotRetryDelay)
	}
	r.change = &change{Change: partition.Change{Replicas: append(slices.Clone(r.conf.Replicas), partition.Replica{Node: "n3"})}}
	if pause := r.snapshotRetryDelay(pr); pause != maxUrgentSnapshotRetryDelay {
		t.Errorf("replica to be added: got retry delay %v, want %v", pause, maxUrgentSnapshotRetryDelay)
	}
}

// Progress of the learner ends the backoff.
func TestProgressEndsSnapshotBackoff(t *testing.T) { // K1
	t.Parallel()
	c := clusterNeedingSnapshot(t, false)
	n1, n3 := c.nodes["n1"], c.nodes["n3"]
	c.failSnapshots(time.Minute)
	pr := n1.shard.replicas[0].progressOf("n3")
	if pr.snapshot.failures < 5 {
		t.Fatalf("got %d failures, want at least 5", pr.snapshot.failures)
	}
	for len(c.snapshotRequests) == 0 {
		c.advance(25 * time.Millisecond)
	}
	meta := SnapshotMeta{Epoch: c.snapshotRequests[0].Epoch, Lineage: 7, ID: c.snapshotRequests[0].ID, Applied: n1.state.applied}
	n1.shard.StartSnapshotSend(c.now, c.snapshotRequests[0])
	if !n3.shard.StartSnapshotInstall(meta) {
		t.Fatal("the learner refuses the snapshot")
	}
	n3.state = newTestState()
	n3.state.applied = meta.Applied
	n3.shard.FinishSnapshotInstall(c.now, meta, n3.state)
	n1.shard.FinishSnapshotSend(c.now, c.snapshotRequests[0], errors.New("the answer was lost"))
	c.put("more")
	c.advance(2 * time.Second)
	if pr = n1.shard.replicas[0].progressOf("n3"); pr.snapshot.failures != 0 || !c.m.Partitions[0].InSync("n3") {
		t.Errorf("got %d failures, n3 in sync %t; want 0 and true", pr.snapshot.failures, c.m.Partitions[0].InSync("n3"))
	}
}

// A waiting request is no longer valid when its learner has restarted, or another node is primary.
func TestSnapshotRequestEndsWithIncarnationOrPrimary(t *testing.T) { // K1
	t.Parallel()
	c := clusterWithoutN3(t)
	shard := c.nodes["n1"].shard
	r := shard.replicas[0]
	request := c.requestSnapshot(r.progressOf("n3"))
	other := request
	other.ID++
	if shard.StartSnapshotSend(c.now, other) {
		t.Error("a request with another ID is valid")
	}
	if !shard.StartSnapshotSend(c.now, request) {
		t.Error("the request is not valid")
	}
	c.restart("n3")
	if shard.StartSnapshotSend(c.now, request) {
		t.Error("the request is valid after its learner has restarted")
	}
	c.setPrimary("n2", "n1", "n2")
	if shard.StartSnapshotSend(c.now, request) {
		t.Error("the request is valid although another node is primary")
	}
}
