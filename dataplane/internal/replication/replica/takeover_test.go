package replica

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

func TestTakeoverWaitsForPromises(t *testing.T) { // L2, L4
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.kill("n1")
	c.configure(func(conf *partition.Configuration) { conf.Primary = "n2"; conf.Replicas = conf.Replicas[1:] })
	c.advance(time.Second)
	if role := c.status("n2").Role; role != Waiting {
		t.Fatalf("n2 is %v while its promise to n1 holds, want waiting", role)
	}
	c.advance(300 * time.Millisecond)
	c.waitUntilServing("n2")
}

func TestTakeoverWaitsAfterStart(t *testing.T) { // L5
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.kill("n1")
	c.restart("n1")
	c.advance(1200 * time.Millisecond)
	if role := c.status("n1").Role; role != Waiting {
		t.Fatalf("n1 is %v during its startup wait, want waiting", role)
	}
	c.advance(100 * time.Millisecond)
	c.waitUntilServing("n1")
}

func TestNewPrimaryFetchesNewerEntries(t *testing.T) { // T1
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")

	// The new primary lacks an entry that n3 has.
	c.hold = func(from partition.NodeID, e Envelope) bool { return e.To == "n2" && e.Message.Kind == Append }
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.kill("n1")
	c.hold = nil
	if a, b := c.status("n2").Last, c.status("n3").Last; a >= b {
		t.Fatalf("n2's log ends at %d, n3's at %d; want n2 behind", a, b)
	}

	c.configure(func(conf *partition.Configuration) { conf.Primary = "n2"; conf.Replicas = conf.Replicas[1:] })
	c.advance(1300 * time.Millisecond)
	c.waitUntilServing("n2")
	c.do("n2", c.operation("get", Get, "k", ""))
	c.want("get", Found)
}

func TestOnlyConflictingEntriesAreDropped(t *testing.T) { // T2
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.do("n1", c.operation("a", Put, "a", "1"))

	// n3 gets an entry that the new primary never receives.
	c.hold = func(from partition.NodeID, e Envelope) bool { return e.To == "n2" && from == "n1" }
	c.do("n1", c.operation("b", Put, "b", "1"))
	c.hold = nil
	written := len(c.nodes["n3"].disk)

	c.cut[[2]partition.NodeID{"n2", "n3"}] = true // so that n2 cannot fetch it
	c.cut[[2]partition.NodeID{"n3", "n2"}] = true
	c.kill("n1")
	c.configure(func(conf *partition.Configuration) {
		conf.Primary = "n2"
		conf.Replicas = conf.Replicas[1:2]
	})
	c.advance(1300 * time.Millisecond)

	clear(c.cut)
	c.advance(2 * time.Second)
	c.waitUntilServing("n2")

	log := c.nodes["n3"].group.replicas[0].log
	for s := uint64(1); s <= 2; s++ {
		if log.at(s).Epoch != 1 {
			t.Fatalf("entry %d: got epoch %d, want 1", s, log.at(s).Epoch)
		}
	}
	if log.at(3).Kind != entry.Noop {
		t.Fatalf("entry 3: got kind %v, want the new primary's no-op entry", log.at(3).Kind)
	}

	for _, rec := range c.nodes["n3"].disk[written:] {
		if rec.Entry != nil && rec.Entry.Sequence <= 2 {
			t.Fatalf("entry %d, which matched, was written again", rec.Entry.Sequence)
		}
	}
}

func TestOnlyCleanKeysAreReadBeforeNoop(t *testing.T) { // T3
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.do("n1", c.operation("clean", Put, "clean", "1"))
	c.advance(300 * time.Millisecond)

	c.nodes["n3"].stalled = true
	c.do("n1", c.operation("open", Put, "open", "1"))
	c.kill("n1")
	c.configure(func(conf *partition.Configuration) { conf.Primary = "n2"; conf.Replicas = conf.Replicas[1:] })
	c.nodes["n3"].stalled = false
	c.settle()

	c.nodes["n3"].stalled = true
	c.hold = func(from partition.NodeID, e Envelope) bool { return from == "n3" && e.Message.Kind == Ack }
	c.advance(1300 * time.Millisecond)
	if role := c.status("n2").Role; role != Committing {
		t.Fatalf("n2 is %v, want committing", role)
	}

	c.do("n2", c.operation("get clean", Get, "clean", ""))
	c.do("n2", c.operation("get open", Get, "open", ""))
	c.want("get clean", Found)
	c.wantNoResponse("get open")

	c.hold = nil
	c.nodes["n3"].stalled = false
	c.advance(600 * time.Millisecond)
	c.want("get open", Found)
}

func TestSamePrimaryContinuesInNextEpoch(t *testing.T) { // C6
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	last := c.status("n1").Last
	c.configure(func(*partition.Configuration) {})
	c.settle()
	if s := c.status("n1"); !s.Serving || s.Last != last {
		t.Fatalf("got n1 %+v, want it to serve without a new entry after %d", s, last)
	}
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.want("put", Done)
}

func TestSkippedEpochIsATakeover(t *testing.T) { // C6
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	last := c.status("n1").Last

	n := c.nodes["n1"]
	n.withoutMap = true
	c.configure(func(conf *partition.Configuration) { conf.Primary = "n2" })
	c.configure(func(conf *partition.Configuration) { conf.Primary = "n1" })

	n.withoutMap = false
	n.group.SetMap(c.now, c.m)
	c.advance(1300 * time.Millisecond)
	c.waitUntilServing("n1")
	if s := c.status("n1"); s.Last != last+1 {
		t.Fatalf("got a log that ends at %d, want one no-op entry after %d", s.Last, last)
	}
}

// A new primary writes none of the fetched entries if they have a gap.
func TestFetchedEntriesThatAreNotContiguousAreRejected(t *testing.T) { // T1
	t.Parallel()
	c, n2 := clusterFetching(t)
	last := c.status("n2").Last
	c.forge("n3", "n2", Message{
		Kind: FetchReply, Previous: n2.group.replicas[0].log.last(),
		Entries: []*entry.Entry{put(last+1, 2), put(last+3, 2)},
	})
	if got := c.status("n2").Last; got != last {
		t.Errorf("got a log that ends at %d, want %d", got, last)
	}

	if len(n2.observations) != 1 {
		t.Fatalf("got observations %+v, want one", n2.observations)
	}
	if got := n2.observations[0]; got.Kind != InvalidEntries || got.Sender != "n3" {
		t.Errorf("got an observation of kind %d from %q, want InvalidEntries from n3", got.Kind, got.Sender)
	}
}

// clusterFetching returns a cluster in which n2 takes over, and fetches entries from n3.
func clusterFetching(t *testing.T) (*cluster, *testNode) {
	t.Helper()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.acceptChanges = false

	c.hold = func(from partition.NodeID, e Envelope) bool {
		return from == "n3" && e.Message.Kind != BeaconReplyMessage
	}
	c.configure(func(conf *partition.Configuration) { conf.Primary = "n2" })
	for range 200 {
		if c.status("n2").Role == Comparing {
			break
		}
		c.advance(25 * time.Millisecond)
	}

	c.forge("n3", "n2", Message{Kind: ProbeReply, Last: entry.Position{Sequence: 100, Epoch: 1}, First: 90})
	n2 := c.nodes["n2"]
	if r := n2.group.replicas[0]; r.takeover.fetchingFrom != "n3" {
		t.Fatalf("n2 is %v and fetches from %q, want n3", r.role, r.takeover.fetchingFrom)
	}
	return c, n2
}

// A primary fetches entries that its log had lost, and is deposed. As an eligible replica it must keep them.
func TestSnapshotTakesBackNoFetchedEntry(t *testing.T) { // K1, T4
	t.Parallel()
	c, n2 := clusterFetching(t)
	last := n2.group.replicas[0].log.last()
	fetched := []*entry.Entry{put(last.Sequence+1, 1), put(last.Sequence+2, 1)}
	c.forge("n3", "n2", Message{Kind: FetchReply, Previous: last, Entries: fetched})
	c.kill("n3")
	c.setPrimary("n3", "n3")
	if n2.group.WantsSnapshot(SnapshotMeta{Lineage: 7, Applied: fetched[0].Position}) {
		t.Error("n2 wants a snapshot without the last entry that it has fetched")
	}
}

// The node has been away for so long that another one has got its replica.
func TestUnlistedCopyBeyondSwitchpointIsPreservedFirst(t *testing.T) { // T5, K3
	t.Parallel()
	c := clusterWithFourReplicas(t)
	c.m.Switchpoints = []partition.Switchpoint{{From: c.status("n4").Lineage, To: 8}}
	c.configure(func(conf *partition.Configuration) {
		conf.Lineage = 8
		conf.Replicas = conf.Replicas[:3]
	})

	c.removeNode("n4")
	c.advance(3 * time.Second)
	if !c.hasCopy("n4") {
		t.Fatal("n4 deletes its copy before it is preserved")
	}

	c.nodes["n4"].isPreserved = true
	c.advance(time.Second)
	if c.hasCopy("n4") {
		t.Fatal("n4 keeps its copy after it is preserved")
	}
}

func TestAcceptedLogThatLosesItsEndServesNothing(t *testing.T) { // T5
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	s := c.status("n1")
	c.kill("n1")
	c.m.Switchpoints = []partition.Switchpoint{{From: s.Lineage, To: 8, End: partition.LogEnd{Epoch: s.Epoch, Sequence: s.Last + 1}}}
	c.recoverUnsafely("n1", 8)
	c.restart("n1")
	c.advance(3 * time.Second)
	if s := c.status("n1"); s.Mark != partition.Diverged {
		t.Fatalf("got %+v, want a diverged copy", s)
	}
}

func TestRecoveredMapEndsTrustInCleanStop(t *testing.T) { // T4
	t.Parallel()
	for gap, wantUnverified := range map[partition.Epoch]bool{1: false, partition.RecoveryEpochGap: true} {
		c := newCluster(t, 3)
		conf := c.m.Partitions[0]
		n2 := c.nodes["n2"]
		n2.group = NewExecutorGroup(Config{Self: n2.self, StartedAt: c.now, Host: n2})
		n2.group.Load(Copy{Lineage: conf.Lineage, Adopted: conf.Epoch, State: newTestState(), Verified: true})
		conf.Epoch += gap
		c.publish(conf)
		if got := c.status("n2").Unverified; got != wantUnverified {
			t.Errorf("%d epochs later: unverified is %v, want %v", gap, got, wantUnverified)
		}
	}
}
