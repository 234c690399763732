package replica

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

func TestWindowComparesEpochOfBase(t *testing.T) { // T2
	t.Parallel()
	var w window
	w.reset(entry.Position{Sequence: 5, Epoch: 3})
	w.append(put(6, 4))

	for _, test := range []struct {
		at   entry.Position
		want bool
	}{
		{entry.Position{Sequence: 4, Epoch: 1}, true}, // before base, every entry is committed
		{entry.Position{Sequence: 5, Epoch: 3}, true},
		{entry.Position{Sequence: 5, Epoch: 2}, false},
		{entry.Position{Sequence: 5, Epoch: 4}, false},
		{entry.Position{Sequence: 6, Epoch: 4}, true},
		{entry.Position{Sequence: 6, Epoch: 3}, false},
		{entry.Position{Sequence: 7, Epoch: 4}, false},
	} {
		if got := w.has(test.at); got != test.want {
			t.Errorf("has(%+v): got %t, want %t", test.at, got, test.want)
		}
	}
}

func TestLoggedTimeContinuesAfterFailover(t *testing.T) { // Q5
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.do("n1", c.operation("put", Put, "k", "v"))
	last := c.nodes["n1"].group.replicas[0].clock.last

	c.advance(3 * time.Second) // without entries
	c.kill("n1")
	c.failOver()
	if got := c.nodes["n2"].group.replicas[0].log.last(); got.Sequence != 3 {
		t.Fatalf("got last entry %+v, want sequence 3", got)
	}
	noop := c.nodes["n2"].group.replicas[0].log.at(3)
	if grown := noop.LoggedAt - last; grown < 3000 || grown > 6000 {
		t.Fatalf("logged time grew by %d ms, want 3000 to 6000", grown)
	}
}

// An uncommitted entry has a later time than the entries that replace it. Their primary had lost
// some time in a restart. Logged time continues from the new entries.
func TestLoggedTimeFollowsReplacedEntries(t *testing.T) { // Q5, T2
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	r := c.nodes["n3"].group.replicas[0]
	began := r.clock.last
	add := func(epoch partition.Epoch, logged entry.LoggedTime) {
		e := &entry.Entry{Kind: entry.Put, Key: []byte("k"), LoggedAt: logged}
		e.Sequence = 2
		e.Epoch = epoch
		r.appendEntry(e)
	}

	add(1, began+60_000)
	r.conf.Epoch = 2
	r.truncateFrom(2)
	add(2, began+10)
	if got := r.loggedNow(); got != began+10 {
		t.Fatalf("got logged time %d, want that of the newest entry, %d", got, began+10)
	}
}

// A secondary has the last commit update of a primary, and the next primary has not: its time is behind.
// Then the secondary follows the new primary, so that values do not expire too early after another failover.
func TestLoggedTimeFollowsNextPrimary(t *testing.T) { // Q5
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	r := c.nodes["n3"].group.replicas[0]
	began := r.clock.entry
	r.clock.observeUpdate(began+60_000, r.group.now)

	r.conf.Epoch = 2
	r.appendEntry(&entry.Entry{Kind: entry.Put, Key: []byte("k"), LoggedAt: began + 10, Position: entry.Position{Sequence: 2, Epoch: 2}})
	if got := r.loggedNow(); got != began+10 {
		t.Errorf("got logged time %d, want that of the new primary's entry, %d", got, began+10)
	}

	r.clock.observeUpdate(began+5, r.group.now)
	if got := r.loggedNow(); got != began+10 {
		t.Errorf("after a late update: got logged time %d, want %d, that of the last entry", got, began+10)
	}
}

// Messages that were sent before a snapshot may arrive after it. Their entries are in the snapshot.
func TestLateAppendDoesNotSetLoggedTimeBack(t *testing.T) { // Q5
	t.Parallel()
	c, meta := clusterWithLearner(t)
	n3 := c.nodes["n3"]
	meta.LoggedAt = 60_000
	if !n3.group.StartSnapshotInstall(meta) {
		t.Fatal("n3 rejects the snapshot")
	}
	n3.state = newTestState()
	n3.state.applied = meta.Applied
	n3.group.FinishSnapshotInstall(c.now, meta, n3.state)

	r := n3.group.replicas[0]
	resent := Message{Kind: Append, Epoch: 2, Previous: entry.Position{Sequence: 1, Epoch: 1}, Entries: c.nodes["n1"].group.replicas[0].log.between(1, 2)}
	for name, late := range map[string]Message{"entries": resent, "a commit update": {Kind: Append, Epoch: 2, Previous: resent.Previous, Logged: 5}} {
		c.forge("n1", "n3", late)
		if r.loggedNow() < meta.LoggedAt {
			t.Fatalf("after %s: got logged time %d, want at least that of the snapshot, %d", name, r.loggedNow(), meta.LoggedAt)
		}
	}

	r.clock.entry = 0 // as if the last entry were from the partition's first millisecond
	c.forge("n1", "n3", resent)
	if r.loggedNow() < meta.LoggedAt {
		t.Errorf("got logged time %d from a message that has no time", r.loggedNow())
	}
}

// A replica that returns to an idle partition gets old entries. Lists must not overstate the time left
// until its values expire.
func TestReturningReplicaTellsPresentTime(t *testing.T) { // Q5
	t.Parallel()
	c := clusterWithoutN3(t)
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.advance(20 * time.Second)

	c.restart("n3")
	c.addLearner("n3")
	c.advance(time.Second)
	primary := c.nodes["n1"].group.replicas[0]
	returned := c.nodes["n3"].state
	if returned.applied != primary.log.last() {
		t.Fatalf("n3 has applied %+v, want %+v", returned.applied, primary.log.last())
	}
	if behind := primary.loggedNow() - returned.loggedNow; behind > 2000 {
		t.Errorf("readers of n3 see a time %d ms behind the primary's, want at most 2 s", behind)
	}
}

func TestLoggedTimeKeepsFractionsOfAMillisecond(t *testing.T) { // Q5
	t.Parallel()
	var clock loggedClock
	now := Time(0)
	for range 10_000 {
		now = now.Add(300 * time.Microsecond)
		clock.advance(now)
	}
	if clock.last < 2999 || clock.last > 3000 {
		t.Fatalf("logged time grew by %d ms, want 3000", clock.last)
	}
}

// A log is truncated where it differs, never to the committed sequence that the replica knows.
// Otherwise entries would be lost that were acknowledged, and whose commit update has not arrived.
func TestLogIsNotTruncatedToCommitted(t *testing.T) { // T2
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.hold = func(from partition.NodeID, e Envelope) bool {
		return from == "n1" && e.Message.Kind == Append && len(e.Message.Entries) == 0 // commit updates
	}

	c.do("n1", c.operation("put", Put, "k", "v"))
	c.want("put", Done)
	before := c.status("n2")
	if before.Committed >= before.Last {
		t.Fatal("n2 received the commit update")
	}

	c.kill("n1")
	c.configure(func(conf *partition.Configuration) {
		conf.Primary = "n3"
		conf.Replicas = conf.Replicas[1:]
	})
	if after := c.status("n2"); after.Last < before.Last {
		t.Fatalf("n2 truncated its log from %d to %d", before.Last, after.Last)
	}

	c.advance(2 * time.Second)
	for _, id := range []partition.NodeID{"n2", "n3"} {
		if e := c.nodes[id].group.replicas[0].log.at(before.Last); e == nil || e.Kind != entry.Put {
			t.Errorf("%s: got entry %+v, want the acknowledged value", id, e)
		}
	}
}
