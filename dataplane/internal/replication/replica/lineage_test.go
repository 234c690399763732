package replica

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// recoverUnsafely makes the node's copy the only one, with a new lineage, like an unsafe recovery.
func (c *cluster) recoverUnsafely(id partition.NodeID, lineage uint32) {
	c.t.Helper()
	c.configure(func(conf *partition.Configuration) {
		all := append(append([]partition.Replica(nil), conf.Replicas...), conf.Learners...)
		r, _ := partition.FindReplica(all, id)
		for _, other := range all {
			if other.Node != id && !conf.IsLearner(other.Node) {
				conf.Learners = append(conf.Learners, other)
			}
		}
		conf.Lineage = lineage
		conf.Primary = id
		conf.Replicas = []partition.Replica{r}
	})
	c.settle()
}

// A copy of an old lineage has entries that the new lineage never had. It is discarded when the new primary runs,
// also after a restart.
func TestCopyOfOldLineageIsDiscarded(t *testing.T) { // lineages
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.do("n1", c.operation("put", Put, "k", "v"))

	c.acceptChanges = false
	c.kill("n2")
	c.recoverUnsafely("n2", 8)
	c.advance(2 * time.Second)

	c.kill("n3")
	c.restart("n3")
	old := c.nodes["n3"].state

	c.restart("n2")
	c.advance(3 * time.Second)
	if s := c.status("n3"); s.Lineage != 8 || c.nodes["n3"].state == old {
		t.Fatalf("got n3 %+v, want a new copy of lineage 8", s)
	}
}

func TestSecondUnsafeRecoveryMayChooseObsoleteCopy(t *testing.T) { // lineages
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.acceptChanges = false
	c.kill("n2")
	c.recoverUnsafely("n2", 8)
	c.advance(time.Second)
	c.recoverUnsafely("n3", 9)
	c.advance(2 * time.Second)

	s := c.status("n3")
	if s.Last != 3 {
		t.Errorf("n3's log ends at %d, want 3, with the old entries", s.Last)
	}
	if s.Role != Committing {
		t.Errorf("n3 is %v, want committing", s.Role)
	}
	if s.Lineage != 9 {
		t.Errorf("n3: got lineage %d, want 9", s.Lineage)
	}
}

// A learner has discarded its copy, and its disk has not yet synced that. If an operator now recovers the partition
// from this node, the new lineage must begin empty, although the disk still has the old entries.
func TestUnsafeRecoveryDoesNotReviveDiscardedCopy(t *testing.T) { // lineages
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.acceptChanges = false

	c.hold = func(_ partition.NodeID, e Envelope) bool { return e.To == "n3" }
	c.recoverUnsafely("n2", 8)
	c.advance(2 * time.Second)

	n3 := c.nodes["n3"]
	n3.stalled = true
	c.hold = func(_ partition.NodeID, e Envelope) bool { return e.To == "n3" && e.Message.Kind == Append }
	c.advance(5 * time.Second)
	if s := c.status("n3"); s.Last != 0 || len(n3.pending) == 0 {
		t.Fatalf("got n3 %+v, want that it has discarded its copy without a sync", s)
	}

	c.recoverUnsafely("n3", 9)
	n3.stalled = false
	c.advance(2 * time.Second)
	if s := c.status("n3"); s.Lineage != 9 || s.Last != 1 {
		t.Errorf("got n3 %+v, want lineage 9 with only the new primary's no-op", s)
	}
}

// The map gets a new lineage while a snapshot of the old one is installed.
func TestSnapshotOfOldLineageLeavesCopyObsolete(t *testing.T) { // K1, lineage
	t.Parallel()
	c, meta := clusterWithLearner(t)
	n3 := c.nodes["n3"]
	if !n3.group.StartSnapshotInstall(meta) {
		t.Fatal("the learner rejects the snapshot")
	}

	c.recoverUnsafely("n2", 8)
	n3.state = newTestState()
	n3.state.applied = meta.Applied
	n3.group.FinishSnapshotInstall(c.now, meta, n3.state)
	c.settle()
	if !n3.group.replicas[0].isObsolete() {
		t.Fatal("a snapshot of lineage 7 is valid in lineage 8")
	}

	c.advance(2 * time.Second)
	meta.Lineage = 8
	meta.Applied.Sequence++
	if !n3.group.StartSnapshotInstall(meta) {
		t.Fatal("the learner rejects a snapshot of the new lineage")
	}
	n3.group.FinishSnapshotInstall(c.now, meta, n3.state)
	c.settle()
	last := n3.disk[len(n3.disk)-1]
	s := c.status("n3")
	if s.Lineage != 8 {
		t.Errorf("n3: got lineage %d, want 8", s.Lineage)
	}
	if last.Lineage != 8 || last.Adopted != s.Epoch {
		t.Errorf("last record: got lineage %d and adopted epoch %d, want 8 and %d", last.Lineage, last.Adopted, s.Epoch)
	}
}

// An operator makes a replica primary while a snapshot replaces its copy.
func TestNoTakeoverDuringSnapshotInstall(t *testing.T) { // K1, T1
	t.Parallel()
	c, meta := clusterWithLearner(t)
	n3 := c.nodes["n3"]
	if !n3.group.StartSnapshotInstall(meta) {
		t.Fatal("the learner rejects the snapshot")
	}
	if n3.group.WantsSnapshot(meta) {
		t.Fatal("WantsSnapshot is true while another snapshot is being installed")
	}

	c.kill("n1")
	c.acceptChanges = false
	c.recoverUnsafely("n3", 8)
	c.advance(2 * time.Second)
	if s := c.status("n3"); s.Role != Waiting {
		t.Fatalf("n3 is %v during the installation, want waiting", s.Role)
	}

	n3.state = newTestState()
	n3.state.applied = meta.Applied
	n3.group.FinishSnapshotInstall(c.now, meta, n3.state)
	c.advance(time.Second)
	s := c.status("n3")
	if s.Lineage != 8 {
		t.Errorf("n3: got lineage %d, want 8", s.Lineage)
	}
	if s.Role != Committing {
		t.Errorf("n3 is %v after the installation, want committing", s.Role)
	}
	if want := meta.Applied.Sequence + 1; s.Last != want {
		t.Errorf("n3's log ends at %d, want %d", s.Last, want)
	}
}

// clusterWithLearner returns a cluster in which n3 is a learner that lacks entries, and a snapshot
// that contains them.
func clusterWithLearner(t *testing.T) (*cluster, SnapshotMeta) {
	t.Helper()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.acceptChanges = false
	c.configure(func(conf *partition.Configuration) { conf.Replicas = conf.Replicas[:2] })
	c.hold = func(_ partition.NodeID, e Envelope) bool { return e.To == "n3" && e.Message.Kind == Append }
	for _, k := range []string{"a", "b", "c"} {
		c.do("n1", c.operation(k, Put, k, k))
		c.want(k, Done)
	}
	return c, SnapshotMeta{Epoch: 2, Lineage: 7, ID: 1, Applied: entry.Position{Sequence: 4, Epoch: 1}}
}

func TestUnsafeRecoveryClearsMarkOfChosenCopy(t *testing.T) { // C9
	t.Parallel()
	c := clusterWithGrants(t, 3)
	c.nodes["n2"].group.replicas[0].markCorrupt(partition.Diverged, "a wrong hash")
	c.recoverUnsafely("n2", 8)
	c.advance(5 * time.Second)
	if s := c.status("n2"); s.Mark != partition.Unmarked || !s.Serving {
		t.Errorf("got n2 %+v, want it to serve without a mark", s)
	}
}
