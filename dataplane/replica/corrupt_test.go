package replica

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// A corrupt copy is not used any more. The driver gets a finding with the reason, and the status
// shows it until another copy has replaced this one.
func TestCorruptReplicaIsReported(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name   string
		happen func(t *testing.T) (*cluster, *testNode)
	}{
		{"committed entry differs", func(t *testing.T) (*cluster, *testNode) {
			c := newCluster(t, 3)
			c.waitUntilServing("n1")
			c.do("n1", c.operation("put", Put, "k", "v"))
			c.advance(time.Second) // n2 learns that it is committed
			c.configure(func(*partition.Configuration) {})
			c.settle()
			c.forge("n1", "n2", Message{Kind: Append, Previous: entry.Position{Sequence: 1, Epoch: 1}, Entries: []*entry.Entry{put(2, 2)}})
			return c, c.nodes["n2"]
		}},
		{"missing entries are flushed elsewhere", func(t *testing.T) (*cluster, *testNode) {
			c, n2 := clusterFetching(t)
			c.forge("n3", "n2", Message{Kind: FetchReply, Mismatch: true, First: 90})
			return c, n2
		}},
		{"hash differs", func(t *testing.T) (*cluster, *testNode) {
			c := newCluster(t, 3)
			c.waitUntilServing("n1")
			c.settle()
			c.forge("n1", "n2", Message{Kind: MarkCorrupt, Last: entry.Position{Sequence: 1, Epoch: 1}})
			return c, c.nodes["n2"]
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			c, n := test.happen(t)
			if len(n.findings) != 1 || n.findings[0].Kind != CorruptReplica || n.findings[0].Reason == "" {
				t.Fatalf("got findings %+v, want CorruptReplica with a reason", n.findings)
			}
			if s := c.status(n.self.Node); !s.Invalid || s.CorruptReason != n.findings[0].Reason {
				t.Errorf("got status invalid %t, reason %q; want true, %q", s.Invalid, s.CorruptReason, n.findings[0].Reason)
			}
			if n.view.GrantUntil() != 0 || n.view.Serving {
				t.Errorf("got view %+v, want one that allows no reads", n.view)
			}
		})
	}
}

// The primary removes a secondary whose copy is corrupt, and gives that as the reason. A snapshot
// then replaces the copy.
func TestCorruptSecondaryIsRemovedAndRebuilt(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.settle()
	c.forge("n1", "n2", Message{Kind: MarkCorrupt, Last: entry.Position{Sequence: 1, Epoch: 1}})
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.advance(1500 * time.Millisecond)
	c.want("put", Done)
	if !slices.ContainsFunc(c.proposed, func(p partition.Change) bool { return strings.Contains(p.Reason, "the copy is corrupt on n2") }) {
		t.Errorf("got proposals %+v, want one whose reason names the corrupt copy", c.proposed)
	}
	n2, at := c.nodes["n2"], entry.Position{Sequence: 2, Epoch: 1}
	meta := SnapshotMeta{Epoch: c.m.Partitions[0].Epoch, Lineage: 7, Applied: at}
	if !n2.shard.StartSnapshotInstall(meta) {
		t.Fatal("n2 refuses the snapshot")
	}
	state := newTestState()
	state.applied = at
	n2.shard.FinishSnapshotInstall(c.now, meta, state)
	if s := c.status("n2"); s.Invalid || s.CorruptReason != "" {
		t.Errorf("got invalid %t, reason %q after the snapshot; want a valid copy", s.Invalid, s.CorruptReason)
	}
}

// A secondary's copy ends with another entry than the primary's log has there. So it does not have
// what was committed, and must not continue from there.
func TestReplicaWithDifferentBaseIsCorrupt(t *testing.T) { // T2
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.advance(time.Second)
	n2 := c.nodes["n2"]
	c.configure(func(*partition.Configuration) {})
	c.settle()
	r := n2.shard.replicas[0]
	r.log.reset(entry.Position{Sequence: r.log.last().Sequence, Epoch: 9}) // as if its file had this epoch
	c.do("n1", c.operation("more", Put, "k", "w"))
	c.advance(2 * time.Second)
	c.want("more", Done)
	if len(n2.findings) != 1 || n2.findings[0].Kind != CorruptReplica {
		t.Errorf("got findings %+v, want CorruptReplica; the log ends at %+v", n2.findings, r.log.last())
	}
}

// A damaged copy leaves the in-sync set without a write that waits for it, also if it is primary and the
// coordinators are away at first (C9).
func TestDamagedCopyIsReplaced(t *testing.T) {
	t.Parallel()
	for _, id := range []partition.NodeID{"n1", "n2"} {
		c := clusterWithGrants(t, 3)
		c.dropChanges = true
		c.nodes[id].shard.MarkDamaged(c.now, 0, "a bad sector")
		c.advance(3 * time.Second)
		c.put("without coordinators")
		c.dropChanges = false
		c.advance(3 * time.Second)
		if conf := c.m.Partitions[0]; conf.InSync(id) || len(conf.Replicas) != 2 || !c.status(conf.Primary).Serving {
			t.Fatalf("%s is damaged: got %+v, want the two others to serve", id, conf)
		}
		if len(c.snapshotRequests) == 0 || !c.nodes[id].shard.WantsSnapshot(SnapshotMeta{Lineage: 7, Epoch: c.m.Partitions[0].Epoch}) {
			t.Errorf("%s is damaged: got snapshot requests %+v, want one that it accepts", id, c.snapshotRequests)
		}
	}
}

// A replica that has just started cannot take over, so the next one does.
func TestDamagedPrimaryHandsOverToReadyReplica(t *testing.T) {
	t.Parallel()
	c := clusterWithGrants(t, 3)
	c.advance(corruptReportTime)
	c.nodes["n2"].shard.cfg.EarlierPromise = time.Minute
	c.nodes["n1"].shard.MarkDamaged(c.now, 0, "a bad sector")
	c.advance(3 * time.Second)
	if conf := c.m.Partitions[0]; conf.Primary != "n3" {
		t.Errorf("got %+v, want primary n3", conf)
	}
}

// A copy of the cluster has made n3 follow n2, or lead, in an epoch that the map uses too.
func TestReplicaOfForeignConfigurationIsReplaced(t *testing.T) { // C9
	t.Parallel()
	for _, test := range []struct {
		name                  string
		primary               partition.NodeID
		staysInSync, installs bool // in that epoch of the map; a foreign snapshot
	}{
		{name: "secondary", primary: "n2"},
		{name: "primary", primary: "n3"},
		{name: "removed later", primary: "n2", staysInSync: true},
		{name: "installs a snapshot", primary: "n2", installs: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			c := clusterWithGrants(t, 3)
			c.acceptChanges = false
			n3, foreign := c.nodes["n3"], c.m.Partitions[0].Clone()
			foreign.Epoch, foreign.Primary = foreign.Epoch+1, test.primary
			if test.installs {
				foreign.Replicas, foreign.Learners = foreign.Replicas[:2], foreign.Replicas[2:]
			}
			c.deliver(delivery{c.nodes["n2"].self, Envelope{To: "n3", Message: Message{Kind: Probe, Epoch: foreign.Epoch, Configuration: foreign}}})
			snapshot := SnapshotMeta{Lineage: 7, Epoch: foreign.Epoch, Applied: entry.Position{Sequence: 100, Epoch: foreign.Epoch}}
			if test.installs && !n3.shard.StartSnapshotInstall(snapshot) {
				t.Fatal("n3 refuses the foreign snapshot")
			}
			if test.staysInSync {
				c.setPrimary("n1", "n1", "n2", "n3")
			}
			c.setPrimary("n1", "n1", "n2")
			if test.installs {
				n3.shard.FinishSnapshotInstall(c.now, snapshot, newTestState())
			}
			c.advance(3 * time.Second)
			if f := n3.findings; len(f) != 1 || f[0].Kind != CorruptReplica || !c.status("n3").Invalid {
				t.Errorf("got findings %+v, want CorruptReplica, and an invalid copy", f)
			}
			if last := n3.disk[len(n3.disk)-1]; last.Lineage == 7 || !last.Configuration.Equal(&c.m.Partitions[0]) {
				t.Errorf("got %+v on disk, want the map's configuration and another lineage", last)
			}
			if len(c.snapshotRequests) == 0 || !n3.shard.WantsSnapshot(SnapshotMeta{Lineage: 7, Epoch: c.m.Partitions[0].Epoch}) {
				t.Errorf("got snapshot requests %+v, want one that n3 accepts", c.snapshotRequests)
			}
			c.put("with n3 as learner")
		})
	}
}

// n3 has taken over in a copy of the cluster. That ends no promise to the real n1.
func TestForeignPrimaryReleasesNoPromiseToOthers(t *testing.T) { // L4
	t.Parallel()
	c := clusterWithGrants(t, 3)
	c.acceptChanges = false
	c.hold = func(from partition.NodeID, _ Envelope) bool { return from == "n3" }
	n3, foreign := c.nodes["n3"], c.m.Partitions[0].Clone()
	foreign.Epoch, foreign.Primary = foreign.Epoch+1, "n3"
	c.deliver(delivery{c.nodes["n2"].self, Envelope{To: "n3", Message: Message{Kind: Probe, Epoch: foreign.Epoch, Configuration: foreign}}})
	c.advance(3 * time.Second)
	if !n3.shard.replicas[0].isPrimary() {
		t.Fatal("n3 has not taken over")
	}
	c.setPrimary("n2", "n1", "n2")
	c.advance(3 * time.Second)
	for _, d := range c.held {
		if m := d.env.Message; m.Kind == ReleasePromise && m.Last.Epoch != 0 {
			t.Fatalf("got %+v, want no release of promises to earlier primaries", m)
		}
	}
}

// With two damaged copies of three, both stay, and the intact one is primary.
func TestDamagedCopiesStayWithoutEnoughOthers(t *testing.T) {
	t.Parallel()
	c := clusterWithGrants(t, 3)
	c.nodes["n1"].shard.MarkDamaged(c.now, 0, "a bad sector")
	c.nodes["n2"].shard.MarkDamaged(c.now, 0, "a bad sector")
	c.advance(10 * time.Second)
	if conf := c.m.Partitions[0]; conf.Primary != "n3" || len(conf.Replicas) != 3 {
		t.Fatalf("got %+v, want three replicas and primary n3", conf)
	}
	c.do("n3", c.operation("put", Put, "k", "v"))
	c.want("put", Done)
}

// The replication factor has fallen to 1. The new primary finds its copy damaged before it may hand over again.
func TestDamagedPrimaryKeepsOutgoingReplica(t *testing.T) {
	t.Parallel()
	c := clusterWithGrants(t, 3)
	c.setMinInSync(1)
	c.move(partition.Move{Primary: "n2"})
	c.advance(100 * time.Millisecond)
	c.nodes["n2"].shard.MarkDamaged(c.now, 0, "a bad sector")
	c.nodes["n3"].shard.MarkDamaged(c.now, 0, "a bad sector")
	c.move(partition.Move{From: "n1"})
	c.advance(corruptReportTime / 2)
	if conf := c.m.Partitions[0]; conf.Primary != "n2" || !conf.InSync("n1") {
		t.Errorf("got %+v, want primary n2, and the only intact replica n1 in sync", conf)
	}
}

// The partition needs a third replica to commit anything, and only an intact primary can seed it.
func TestDamagedPrimaryHandsOverBelowMinInSync(t *testing.T) {
	t.Parallel()
	c := clusterWithGrants(t, 3)
	c.setMinInSync(3)
	c.kill("n1")
	c.setPrimary("n2", "n2", "n3")
	c.nodes["n2"].shard.MarkDamaged(c.now, 0, "a bad sector")
	c.advance(10 * time.Second)
	if conf := c.m.Partitions[0]; conf.Primary != "n3" || len(conf.Replicas) != 2 {
		t.Errorf("got %+v, want two replicas and primary n3", conf)
	}
}

// The coordinators are away when a hash differs, and the replica forgets that with a restart.
func TestCopyThatDiffersServesNothingAfterRestart(t *testing.T) {
	t.Parallel()
	c := clusterWithGrants(t, 3)
	c.dropChanges = true
	n3 := c.nodes["n3"]
	n3.state.hash = 1
	for !c.status("n3").Invalid {
		c.advance(25 * time.Millisecond)
	}
	c.dropChanges = false
	c.restart("n3")
	n3.state.hash = 1
	for range 200 {
		if c.advance(25 * time.Millisecond); c.mayRead("n3") {
			t.Fatal("n3 has a grant")
		}
	}
	if c.m.Partitions[0].InSync("n3") {
		t.Error("n3 is in sync after 5 s")
	}
}

// A learner is damaged while the primary adds it. A late snapshot must not replace what it has acknowledged.
func TestLateSnapshotReplacesNoEntryOfDamagedLearner(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 4)
	c.waitUntilServing("n1")
	c.put("a")
	c.acceptChanges = false
	c.addLearner("n4")
	c.advance(500 * time.Millisecond)
	shard := c.nodes["n4"].shard
	shard.MarkDamaged(c.now, 0, "a bad sector")
	if shard.WantsSnapshot(SnapshotMeta{Lineage: 7, Epoch: c.m.Partitions[0].Epoch, Applied: entry.Position{Sequence: 1, Epoch: 1}}) {
		t.Error("n4 wants a snapshot without the entry that it has acknowledged")
	}
}
