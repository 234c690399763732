package liveness

import (
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/state"
	"github.com/holdfast-io/holdfast/partition"
)

// nextIncarnation returns the registration of a node's next incarnation, with all its replicas.
func nextIncarnation(w *testDetector, id partition.NodeID) state.RegisterNode {
	known, _ := w.m.Map().Node(id)
	r := state.RegisterNode{Node: *known, LiveNodes: w.d.Live(w.now, w.m.Map()), AcceptedIncarnation: known.Incarnation()}
	r.Node.IncarnationNumber++
	for _, c := range w.m.Map().Partitions {
		r.Replicas = append(r.Replicas, partition.StoredReplica{Partition: c.ID, Epoch: c.Epoch, Lineage: c.Lineage})
	}
	return r
}

// registerNext registers a node's next incarnation as the leader does: nodes that are ready to lead
// may take over its primaries.
func (w *testDetector) registerNext(id partition.NodeID) {
	r := nextIncarnation(w, id)
	r.LiveNodes = w.d.ReadyToLead(w.now, w.m.Map(), &r.Node)
	w.apply(r)
}

func (w *testDetector) wantPrimaries(want ...partition.NodeID) {
	w.t.Helper()
	var got []partition.NodeID
	for _, c := range w.m.Map().Partitions {
		got = append(got, c.Primary)
	}
	if !slices.Equal(got, want) {
		w.t.Errorf("got primaries %v, want %v", got, want)
	}
}

// All processes restart at the same time. No node could serve the partitions of another sooner.
func TestRestartedClusterKeepsPrimaries(t *testing.T) {
	t.Parallel()
	w := newTestDetector(t, 3, 2, "n1 n2 n3", "n2 n1 n3", "n3 n1 n2")
	w.mustStayIdle(5 * time.Second)
	nodes := []partition.NodeID{"n1", "n2", "n3"}
	for _, id := range nodes {
		w.silentNodes[id] = true
	}
	w.d = New(Config{}) // the coordinators restart too
	w.mustStayIdle(250 * ms)
	for _, id := range nodes {
		w.silentNodes[id] = false
		w.registerNext(id)
		w.mustStayIdle(250 * ms)
	}
	w.wantPrimaries(nodes...)
}

func TestRestartedNodeLosesPrimaries(t *testing.T) {
	t.Parallel()
	w := newTestDetector(t, 3, 2, "n1 n2 n3")
	w.mustStayIdle(5 * time.Second)
	w.registerNext("n1")
	w.wantPrimaries("n2")
}

func TestNodeWithLogBehindTakesNoPrimaries(t *testing.T) {
	t.Parallel()
	w := newTestDetector(t, 3, 2, "n1 n2 n3")
	w.reports["n2"] = Report{OldestUnsynced: time.Second + ms}
	w.mustStayIdle(5 * time.Second)
	w.registerNext("n1")
	w.wantPrimaries("n3")
}

// The state machine refuses a registration with the address of another live node, even if that node
// has only just registered.
func TestReadyToLeadContainsNodeAtSameAddress(t *testing.T) {
	t.Parallel()
	w := newTestDetector(t, 3, 2, "n1 n2 n3")
	w.mustStayIdle(5 * time.Second)
	w.apply(nextIncarnation(w, "n1"))
	w.mustStayIdle(250 * ms)
	n1, _ := w.m.Map().Node("n1")
	for addr, want := range map[string]bool{n1.PeerAddr: true, "elsewhere": false} {
		ready := w.d.ReadyToLead(w.now, w.m.Map(), &partition.Node{ID: "n9", PeerAddr: addr})
		if slices.Contains(ready, "n1") != want {
			t.Errorf("a node registers at %s: got ready nodes %v, want n1 among them: %v", addr, ready, want)
		}
	}
}
