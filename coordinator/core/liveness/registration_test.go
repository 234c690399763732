package liveness

import (
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// advance lets time pass, with ticks and heartbeats, and ignores the commands.
func (w *testDetector) advance(d time.Duration) {
	for end := w.now + d; w.now < end; {
		w.now += 50 * ms
		if w.now%(250*ms) == 0 {
			w.sendHeartbeats()
		}
		w.tick()
	}
}

// wantClaim checks the result of a claim, and returns the incarnation that was found silent.
func (w *testDetector) wantClaim(claimant *partition.Node, want ClaimResult) partition.Incarnation {
	w.t.Helper()
	got, silent := w.d.EvaluateClaim(w.now, w.m.Map(), claimant, w.connected)
	if got != want {
		w.t.Errorf("at %v: got result %d, want %d", w.now, got, want)
	}
	return silent
}

// incarnationInMap returns the incarnation of n2 in the map.
func (w *testDetector) incarnationInMap() partition.Incarnation {
	n, _ := w.m.Map().Node("n2")
	return n.Incarnation()
}

// A second process claims to be n2 at another address.
func TestClaimFromOtherAddress(t *testing.T) {
	t.Parallel()
	newClaim := func(t *testing.T) (*testDetector, *partition.Node) {
		w := newTestDetector(t, 3, 2, "n1 n2 n3")
		w.advance(2 * time.Second)
		n, _ := w.m.Map().Node("n2")
		claimant := *n
		claimant.IncarnationNumber = 2
		claimant.IncarnationID = 22
		claimant.PeerAddr = "elsewhere"
		return w, &claimant
	}

	t.Run("the first process runs", func(t *testing.T) {
		t.Parallel()
		w, claimant := newClaim(t)
		w.wantClaim(claimant, ClaimPending)
		w.wantClaim(claimant, ClaimPending) // earlier heartbeats do not count
		w.advance(300 * ms)
		w.wantClaim(claimant, ClaimRejected)
	})

	t.Run("the first process is silent", func(t *testing.T) {
		t.Parallel()
		w, claimant := newClaim(t)
		w.silentNodes["n2"] = true
		w.advance(3 * time.Second) // earlier silence does not count either
		w.wantClaim(claimant, ClaimPending)
		w.advance(900 * ms)
		w.wantClaim(claimant, ClaimPending)
		w.advance(300 * ms)
		silent := w.wantClaim(claimant, ClaimGranted)
		want := w.incarnationInMap()
		if silent != want {
			t.Errorf("got silent incarnation %v, want %v", silent, want)
		}
	})

	t.Run("a new leader starts to listen", func(t *testing.T) {
		t.Parallel()
		w, claimant := newClaim(t)
		w.silentNodes["n2"] = true
		w.wantClaim(claimant, ClaimPending)
		w.advance(900 * ms)
		w.d.BecameLeader(w.now)
		w.advance(600 * ms)
		w.wantClaim(claimant, ClaimPending)
		w.advance(600 * ms)
		w.wantClaim(claimant, ClaimGranted)
	})

	t.Run("a third process has the number of the first", func(t *testing.T) {
		t.Parallel()
		w, claimant := newClaim(t)
		third := *claimant
		third.IncarnationNumber = 1
		third.IncarnationID = 99
		w.silentNodes["n2"] = true
		w.wantClaim(claimant, ClaimPending)
		for range 6 {
			w.advance(250 * ms)
			w.d.Heartbeat(w.now, IncarnationOf(&third), Report{})
		}
		w.wantClaim(claimant, ClaimGranted)
	})
}

// A second process claims to be n2 at the address of the first. Usually it is the next incarnation,
// but it may be a cloned machine.
func TestClaimFromSameAddress(t *testing.T) {
	t.Parallel()
	newClaim := func(t *testing.T, connected bool) (*testDetector, *partition.Node) {
		w := newTestDetector(t, 3, 2, "n1 n2 n3")
		w.advance(2 * time.Second)
		w.connected = connected
		n, _ := w.m.Map().Node("n2")
		claimant := *n
		claimant.IncarnationNumber = 2
		claimant.IncarnationID = 22
		return w, &claimant
	}

	t.Run("the first process is not connected", func(t *testing.T) {
		t.Parallel()
		w, claimant := newClaim(t, false)
		if silent := w.wantClaim(claimant, ClaimGranted); !silent.IsZero() {
			t.Errorf("got silent incarnation %v, want none", silent)
		}
	})

	t.Run("the first machine failed and left a connection", func(t *testing.T) {
		t.Parallel()
		w, claimant := newClaim(t, true)
		w.silentNodes["n2"] = true
		w.advance(1300 * ms)
		if silent := w.wantClaim(claimant, ClaimGranted); !silent.IsZero() {
			t.Errorf("got silent incarnation %v, want none", silent)
		}
	})

	t.Run("the first process runs", func(t *testing.T) {
		t.Parallel()
		w, claimant := newClaim(t, true)
		w.wantClaim(claimant, ClaimPending)
		w.advance(300 * ms)
		w.wantClaim(claimant, ClaimRejected)
	})

	t.Run("the first process runs, and the claimant has an empty disk", func(t *testing.T) {
		t.Parallel()
		w, claimant := newClaim(t, true)
		claimant.Store++
		w.wantClaim(claimant, ClaimPending)
		w.connected = false // it exited
		w.wantClaim(claimant, ClaimGranted)
	})

	t.Run("the processes have no address", func(t *testing.T) {
		t.Parallel()
		w, claimant := newClaim(t, false) // the first may connect again
		claimant.Store++
		claimant.HTTPAddr = ""
		claimant.PeerAddr = ""
		n, _ := w.m.Map().Node("n2")
		n.HTTPAddr = ""
		n.PeerAddr = ""

		w.wantClaim(claimant, ClaimPending)
		w.advance(300 * ms)
		w.wantClaim(claimant, ClaimRejected)

		w.silentNodes["n2"] = true
		w.advance(1300 * ms)
		if silent := w.wantClaim(claimant, ClaimGranted); !silent.IsZero() {
			t.Errorf("got silent incarnation %v, want none", silent)
		}
	})

	t.Run("the first process becomes silent", func(t *testing.T) {
		t.Parallel()
		w, claimant := newClaim(t, true)
		w.wantClaim(claimant, ClaimPending)
		w.silentNodes["n2"] = true
		w.advance(900 * ms)
		w.wantClaim(claimant, ClaimPending)
	})
}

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
	w.d = New(100 * time.Millisecond) // the coordinators restart too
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

func TestNodeWithWALBehindTakesNoPrimaries(t *testing.T) {
	t.Parallel()
	w := newTestDetector(t, 3, 2, "n1 n2 n3")
	w.reports["n2"] = Report{OldestUnsynced: time.Second + ms}
	w.mustStayIdle(5 * time.Second)
	w.registerNext("n1")
	w.wantPrimaries("n3")
}

// The state machine rejects a registration with the address of another live node, even if that node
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
