package replica

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// A corrupt copy is not used any more. The host gets an observation with the reason, and the status
// shows the mark until another copy has replaced this one.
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
			c.settle()

			if len(n.observations) != 1 {
				t.Fatalf("got observations %+v, want one", n.observations)
			}
			if got := n.observations[0]; got.Kind != CorruptReplica || got.Reason == "" {
				t.Fatalf("got an observation of kind %d with reason %q, want CorruptReplica with a reason",
					got.Kind, got.Reason)
			}
			if s := c.status(n.self.Node); s.Mark != partition.Diverged {
				t.Errorf("got mark %v, want diverged", s.Mark)
			}
			if n.view.GrantUntil() != 0 || n.view.Serving {
				t.Errorf("got view %+v, want one that allows no reads", n.view)
			}
		})
	}
}

// A secondary's copy ends with an entry that differs from the primary's. So it does not have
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

	r := n2.group.replicas[0]
	r.log.reset(entry.Position{Sequence: r.log.last().Sequence, Epoch: 9}) // as if its file had this epoch
	c.do("n1", c.operation("more", Put, "k", "w"))
	c.advance(2 * time.Second)
	c.want("more", Done)
	if len(n2.observations) != 1 || n2.observations[0].Kind != CorruptReplica {
		t.Errorf("got observations %+v, want CorruptReplica; the log ends at %+v", n2.observations, r.log.last())
	}
}

// A damaged copy keeps its role until the map removes it. Then it returns as an empty learner.
func TestDamagedCopyIsReplaced(t *testing.T) { // C9
	t.Parallel()
	for _, id := range []partition.NodeID{"n1", "n2"} {
		c := clusterWithGrants(t, 3)
		damaged := c.nodes[id].state
		c.nodes[id].group.MarkDamaged(c.now, 0, "a bad sector")
		c.advance(3 * time.Second)
		c.put("without coordinators")
		c.setPrimary("n3", "n3")
		c.advance(3 * time.Second)

		s := c.status(id)
		if s.Role != Secondary {
			t.Errorf("%s was damaged: got role %v, want secondary", id, s.Role)
		}
		if s.Mark != partition.Unmarked {
			t.Errorf("%s was damaged: got mark %v, want none", id, s.Mark)
		}
		if c.nodes[id].state == damaged {
			t.Errorf("%s still has its damaged copy, want a new one", id)
		}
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

			n3 := c.nodes["n3"]
			foreign := c.m.Partitions[0].Clone()
			old := n3.state
			foreign.Epoch++
			foreign.Primary = test.primary
			if test.installs {
				foreign.Learners = foreign.Replicas[2:]
				foreign.Replicas = foreign.Replicas[:2]
			}

			c.deliver(delivery{c.nodes["n2"].self, Envelope{To: "n3", Message: Message{Kind: Probe, Epoch: foreign.Epoch, Configuration: foreign}}})
			snapshot := SnapshotMeta{Lineage: 7, Epoch: foreign.Epoch, Applied: entry.Position{Sequence: 100, Epoch: foreign.Epoch}}
			if test.installs && !n3.group.StartSnapshotInstall(snapshot) {
				t.Fatal("n3 rejects the foreign snapshot")
			}

			if test.staysInSync {
				c.setPrimary("n1", "n1", "n2", "n3")
			}
			c.setPrimary("n1", "n1", "n2")
			if test.installs {
				n3.group.FinishSnapshotInstall(c.now, snapshot, newTestState())
			}
			c.settle()

			if f := n3.observations; len(f) != 1 || f[0].Kind != CorruptReplica {
				t.Errorf("got observations %+v, want CorruptReplica", f)
			}
			if got := n3.group.replicas[0].conf; !got.Equal(&c.m.Partitions[0]) {
				t.Errorf("got configuration %+v, want that of the map", got)
			}

			c.setPrimary("n1", "n1", "n2") // the coordinators have received the mark
			c.advance(3 * time.Second)
			if n3.state == old {
				t.Error("n3 still has its old copy, want a new one")
			}
			if got := c.status("n3").Mark; got != partition.Unmarked {
				t.Errorf("n3: got mark %v, want none", got)
			}
			if got, want := c.status("n3").Last, c.status("n1").Last; got != want {
				t.Errorf("n3's log ends at %d, want %d", got, want)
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
	n3 := c.nodes["n3"]

	foreign := c.m.Partitions[0].Clone()
	foreign.Epoch++
	foreign.Primary = "n3"
	c.deliver(delivery{c.nodes["n2"].self, Envelope{To: "n3", Message: Message{Kind: Probe, Epoch: foreign.Epoch, Configuration: foreign}}})
	c.advance(3 * time.Second)
	if !n3.group.replicas[0].role.isActingPrimary() {
		t.Fatal("n3 has not taken over")
	}

	c.setPrimary("n2", "n1", "n2")
	c.setPrimary("n2", "n1", "n2") // the coordinators have received the mark
	c.advance(3 * time.Second)
	for _, d := range c.held {
		if m := d.env.Message; m.Kind == ReleasePromise && m.Last.Epoch != 0 {
			t.Fatalf("got %+v, want no release of promises to earlier primaries", m)
		}
	}
}

// The replication factor has fallen to 1. The new primary finds its copy damaged.
func TestDamagedPrimaryKeepsOutgoingReplica(t *testing.T) {
	t.Parallel()
	c := clusterWithGrants(t, 3)
	c.setMinInSync(1)
	c.move(partition.Move{Primary: "n2"})
	c.advance(100 * time.Millisecond)
	c.nodes["n2"].group.MarkDamaged(c.now, 0, "a bad sector")
	c.nodes["n3"].group.MarkDamaged(c.now, 0, "a bad sector")
	c.move(partition.Move{From: "n1"})
	c.advance(3 * time.Second)
	if conf := c.m.Partitions[0]; conf.Primary != "n2" || !conf.InSync("n1") {
		t.Errorf("got %+v, want primary n2, and the only intact replica n1 in sync", conf)
	}
}

// The coordinators are down when a hash differs, and the replica restarts.
func TestCopyThatDiffersServesNothingAfterRestart(t *testing.T) {
	t.Parallel()
	c := clusterWithGrants(t, 3)
	c.dropChanges = true
	n3 := c.nodes["n3"]
	n3.state.hash = 1
	for c.status("n3").Mark != partition.Diverged {
		c.advance(25 * time.Millisecond)
	}

	c.restart("n3")
	for range 200 {
		c.advance(25 * time.Millisecond)
		if c.mayRead("n3") {
			t.Fatal("n3 has a grant")
		}
	}
	if !n3.view.Diverged {
		t.Error("n3 allows stale reads")
	}
}

// observationsDuring moves the clock, and returns the observations of that time by node.
func (c *cluster) observationsDuring(d time.Duration) map[partition.NodeID][]Observation {
	c.t.Helper()
	found := map[partition.NodeID][]Observation{}
	for _, n := range c.nodes {
		n.observations = nil
	}
	c.advance(d)
	for id, n := range c.nodes {
		if len(n.observations) > 0 {
			found[id] = n.observations
		}
	}
	return found
}

func TestHashesOfReplicasAreCompared(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		nodes   int
		wrong   []partition.NodeID
		want    ObservationKind
		corrupt partition.NodeID
	}{
		"all equal":           {3, nil, HashesEqual, ""},
		"a secondary differs": {3, []partition.NodeID{"n3"}, HashesDiffer, "n3"},
		"the primary differs": {3, []partition.NodeID{"n1"}, HashesDiffer, "n1"},
		"all differ":          {3, []partition.NodeID{"n1", "n2"}, HashesDiffer, ""},
		"two replicas":        {2, []partition.NodeID{"n2"}, HashesDiffer, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, test.nodes)
			c.waitUntilServing("n1")
			c.do("n1", c.operation("put", Put, "k", "v"))
			c.acceptChanges = false
			for i, id := range test.wrong {
				c.nodes[id].state.hash = uint64(i + 1)
			}

			found := c.observationsDuring(70 * time.Second)
			first := Observation{}
			if len(found["n1"]) > 0 {
				first = found["n1"][0]
			}
			if first.Kind != test.want || first.CorruptNode != test.corrupt {
				t.Fatalf("got %+v from the primary, want kind %d, corrupt node %q", first, test.want, test.corrupt)
			}

			for id, n := range c.nodes {
				marked := slices.ContainsFunc(n.observations, func(f Observation) bool { return f.Kind == CorruptReplica })
				if marked != (id == test.corrupt) {
					t.Errorf("%s: got observations %+v, want corrupt node %q", id, n.observations, test.corrupt)
				}
				if marked && (!n.view.Diverged || n.view.Serving || n.view.GrantUntil() != 0) {
					t.Errorf("%s still uses its corrupt copy", id)
				}
			}
		})
	}
}

// Writes continue during a check, and one disk is slow.
func TestHashesAreComparedAtOneSequence(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	n1 := c.nodes["n1"]
	n2 := c.nodes["n2"]
	for i := 0; len(n1.observations) == 0 && i < 2000; i++ {
		n2.stalled = i%2 == 0
		c.do("n1", c.operation(fmt.Sprint(i), Put, "k", "v"))
		c.advance(50 * time.Millisecond)
	}

	if len(n1.observations) == 0 {
		t.Fatal("got no observation, want the result of a comparison")
	}
	if got := n1.observations[0]; got.Kind != HashesEqual || got.HashCount != 3 {
		t.Fatalf("got an observation of kind %d with %d hashes, want HashesEqual with 3", got.Kind, got.HashCount)
	}
}

// A replica ignores MarkCorrupt from other nodes, and from an older epoch.
func TestOnlyThePrimaryMarksAReplicaCorrupt(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	n2 := c.nodes["n2"]
	epoch := n2.group.replicas[0].conf.Epoch

	n2.group.Step(c.now, c.nodes["n3"].self, &Message{Kind: MarkCorrupt, Epoch: epoch})
	n2.group.Step(c.now, c.nodes["n1"].self, &Message{Kind: MarkCorrupt, Epoch: epoch - 1})
	if c.nodes["n2"].view.Diverged {
		t.Fatal("n2's copy is invalid after a message of another sender or epoch")
	}

	n2.group.Step(c.now, c.nodes["n1"].self, &Message{Kind: MarkCorrupt, Epoch: epoch})
	if !c.nodes["n2"].view.Diverged {
		t.Fatal("n2's copy is valid after its primary marked it as corrupt")
	}
}

// During one check, a replica reports its hash, is removed, and is in sync again with another copy
// (simulator seed 1795763411828079221).
func TestHashOfReplacedCopyDoesNotCount(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.do("n1", c.operation("put", Put, "k", "v"))

	c.nodes["n3"].state.hash = 1
	c.hold = func(from partition.NodeID, e Envelope) bool { return from == "n2" && e.Message.Kind == HashReply }
	reported := func() bool { _, ok := c.nodes["n1"].group.replicas[0].hashCheck.hashes["n3"]; return ok }
	for i := 0; !reported() && i < 7000; i++ {
		c.advance(10 * time.Millisecond)
	}
	if !reported() {
		t.Fatal("n3 did not report its hash within 70 s")
	}

	c.configure(func(conf *partition.Configuration) { conf.Replicas = conf.Replicas[:2] })
	c.nodes["n3"].state.hash = 0 // as after a snapshot
	c.advance(300 * time.Millisecond)
	if !c.m.Partitions[0].InSync("n3") {
		t.Fatal("n3 is not in sync again")
	}

	found := c.observationsDuring(6 * time.Second)
	for id, list := range found {
		for _, f := range list {
			if f.Kind != HashesEqual {
				t.Errorf("%s: got %+v, want equal hashes", id, f)
			}
		}
	}
}
