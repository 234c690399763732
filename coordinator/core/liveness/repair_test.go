package liveness

import (
	"errors"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

func TestMarkedReplicaIsLostBesideBetterCopy(t *testing.T) { // C9
	t.Parallel()
	damaged := Report{CorruptReplicas: []CorruptReplica{{Epoch: 2, Mark: partition.Damaged}}}
	diverged := Report{CorruptReplicas: []CorruptReplica{{Epoch: 2, Mark: partition.Diverged}}}
	outdated := Report{CorruptReplicas: []CorruptReplica{{Epoch: 1, Mark: partition.Diverged}}}
	unverified := Report{UnverifiedReplicas: []partition.ID{0}}

	for name, test := range map[string]struct {
		inSync     int // beside one in-sync replica, the others are eligible
		n1, n2, n3 Report
		want       []string
	}{
		"two of three":              {inSync: 3, n1: damaged, n2: damaged, want: []string{`lose n1, primary "n3"`}},
		"at min-in-sync":            {inSync: 2, n2: damaged, want: []string{`lose n2, primary "n1"`}},
		"a learner":                 {inSync: 2, n3: damaged, want: []string{`lose n3, primary "n1"`}},
		"an eligible replica":       {inSync: 1, n2: diverged, want: []string{`lose n2, primary "n1"`}},
		"the only in-sync replica":  {inSync: 1, n1: damaged, want: []string{`lose n1, primary ""`}},
		"diverged beside damaged":   {inSync: 2, n1: diverged, n2: damaged, want: []string{`lose n1, primary "n2"`}},
		"only a learner is intact":  {inSync: 2, n1: damaged, n2: damaged},
		"damaged beside unverified": {inSync: 2, n1: damaged, n2: unverified},
		"an old report":             {inSync: 3, n2: outdated},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newTestDetector(t, 3, 2, "n1 n2 n3")
			w.setReplicas(0, "n1", []string{"n1", "n2", "n3"}[:test.inSync]...)
			w.mustStayIdle(2 * time.Second)

			w.reports["n1"] = test.n1
			w.reports["n2"] = test.n2
			w.reports["n3"] = test.n3
			w.mustPropose(time.Second, test.want...)
		})
	}
}

// Without an operator's approval, a node at a new address loses its eligibility.
func TestMovedNodeWaitsBesideDoubtfulCopy(t *testing.T) { // T4, C9
	t.Parallel()
	for name, test := range map[string]struct {
		n1   Report
		want error
	}{
		"intact":     {},
		"unverified": {Report{UnverifiedReplicas: []partition.ID{0}}, state.ErrOnlyReplica},
		"damaged":    {Report{CorruptReplicas: []CorruptReplica{{Mark: partition.Damaged}}}, state.ErrOnlyReplica},
	} {
		w := newTestDetector(t, 3, 2, "n1 n2 n3")
		w.setReplicas(0, "n1", "n1")
		w.reports["n1"] = test.n1
		w.mustStayIdle(5 * time.Second)

		r := nextIncarnation(w, "n2")
		r.Node.PeerAddr = "elsewhere"
		r.SilentIncarnation = r.AcceptedIncarnation
		r.LiveNodes = w.d.ReadyToLead(w.now, w.m.Map(), &r.Node)
		if got := w.m.Apply(w.index+1, r).Err; !errors.Is(got, test.want) {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

func TestNodesThatFailTogetherStayInSync(t *testing.T) { // T4
	t.Parallel()
	w := newTestDetector(t, 3, 2, "n1 n2 n3", "n2 n3 n1", "n3 n1 n2")
	w.mustStayIdle(2 * time.Second)
	w.silentNodes["n1"] = true
	w.silentNodes["n2"] = true
	w.mustStayIdle(250 * ms)
	w.silentNodes["n3"] = true
	w.mustStayIdle(time.Minute)
}

// The primary stays live, so only its heartbeat can end the planner's idle time.
func TestFailoverContinuesAfterLateHeartbeat(t *testing.T) {
	t.Parallel()
	w := newTestDetector(t, 3, 2, "n1 n2 n3")
	w.mustStayIdle(2 * time.Second)
	w.silentNodes["n3"] = true
	w.mustStayIdle(500 * ms)
	w.silentNodes["n1"] = true
	w.mustStayIdle(700 * ms)
	w.silentNodes["n1"] = false
	w.mustPropose(50*ms, "fail n3: 0 n1 [n1 n2]")
}

func TestRemovalBesideUnverifiedPrimaryNeedsAnotherLog(t *testing.T) { // T4
	t.Parallel()
	unverified := Report{UnverifiedReplicas: []partition.ID{0}}
	for name, test := range map[string]struct {
		n2             Report
		isSilent, want bool
	}{
		"verified":   {want: true},
		"unverified": {n2: unverified, want: true},
		"diverged":   {n2: Report{CorruptReplicas: []CorruptReplica{{Mark: partition.Diverged}}}},
		"silent":     {isSilent: true},
	} {
		w := newTestDetector(t, 3, 2, "n1 n2 n3")
		w.reports["n1"] = unverified
		w.reports["n2"] = test.n2
		w.silentNodes["n2"] = test.isSilent
		w.mustStayIdle(2 * time.Second)

		removal := partition.Change{Epoch: 1, Primary: "n1", Proposer: "n1", Replicas: w.replicasOf("n1", "n2")}
		if _, got := w.d.EvaluateAccusation(w.now, w.m.Map(), removal); got != test.want {
			t.Errorf("%s: got decided %t, want %t", name, got, test.want)
		}
	}
}

func TestLeaderWithoutHeartbeatsDecidesRemovals(t *testing.T) { // C3, T4
	t.Parallel()
	w := newTestDetector(t, 3, 1, "n1 n2 n3")
	isDecided := func(kept ...string) bool {
		removal := partition.Change{Epoch: 1, Primary: "n1", Proposer: "n1", Replicas: w.replicasOf(kept...)}
		_, decided := w.d.EvaluateAccusation(w.now, w.m.Map(), removal)
		return decided
	}

	if !isDecided("n1", "n2") {
		t.Error("a removal that keeps two replicas waits")
	}
	if isDecided("n1") {
		t.Error("a primary that was never heard becomes the last copy")
	}

	w.sendHeartbeats()
	w.now += time.Minute
	if !isDecided("n1") {
		t.Error("a verified primary waits")
	}
}
