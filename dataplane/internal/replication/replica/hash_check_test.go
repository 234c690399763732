package replica

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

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
	if len(n1.observations) == 0 || n1.observations[0].Kind != HashesEqual || n1.observations[0].HashCount != 3 {
		t.Fatalf("got observations %+v, want three equal hashes", n1.observations)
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
