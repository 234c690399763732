package replica

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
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
