package liveness

import (
	"testing"
	"time"
)

// wantAllCompared checks the result of AllMapsCompared.
func (w *testDetector) wantAllCompared(when string, want bool) {
	w.t.Helper()
	if got := w.d.AllMapsCompared(w.now, w.m.Map()); got != want {
		w.t.Errorf("%s: all maps compared: got %v, want %v", when, got, want)
	}
}

func TestNewLeaderComparesMapsOfAllNodes(t *testing.T) {
	t.Parallel()
	w := newTestDetector(t, 3, 2, "n1 n2 n3")
	w.d.BecameLeader(w.now)
	w.wantAllCompared("no node has reported", false)

	w.d.RecordMapComparison(w.now, "n1", true)
	w.d.RecordMapComparison(w.now, "n2", true)
	w.wantAllCompared("n3 has not reported", false)

	w.d.RecordMapComparison(w.now, "n3", false)
	w.now += 1900 * ms
	w.d.RecordMapComparison(w.now, "n3", false)
	w.now += 1900 * ms
	w.wantAllCompared("n3 has a map of another history", false)

	w.d.RecordMapComparison(w.now, "n3", true)
	w.wantAllCompared("all have a map of this history", true)

	w.d.BecameLeader(w.now)
	w.wantAllCompared("after the next election", false)
	w.d.RecordMapComparison(w.now, "n1", true)
	w.now += 1900 * ms
	w.wantAllCompared("n2 and n3 may still report", false)
	w.now += 200 * ms
	w.wantAllCompared("n2 and n3 are silent", true)

	w.d.RecordMapComparison(w.now, "n2", false)
	w.wantAllCompared("a late report of another history", true)
}

// A node failed before the election, and the new leader had heard from it until then. Part of the
// node's silence before the election counts, if it had a map of this history.
func TestSilenceBeforeElectionCounts(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		heard, sameHistory bool
		waits              time.Duration // how long the leader waits for n3 after the election
	}{
		"heard with a map of this history":    {true, true, 1500 * ms},
		"heard with a map of another history": {true, false, 2000 * ms},
		"never heard":                         {false, false, 2000 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newTestDetector(t, 3, 2, "n1 n2 n3")
			if test.heard {
				n3, _ := w.m.Map().Node("n3")
				w.d.Heartbeat(w.now, IncarnationOf(n3), Report{})
				w.d.RecordMapComparison(w.now, "n3", test.sameHistory)
			}

			w.now += 1000 * ms
			w.d.BecameLeader(w.now)
			w.d.RecordMapComparison(w.now, "n1", true)
			w.d.RecordMapComparison(w.now, "n2", true)

			w.now += test.waits - 100*ms
			w.wantAllCompared("before the wait is over", false)
			w.now += 200 * ms
			w.wantAllCompared("after the wait", true)
		})
	}
}

// A node that was silent while others were heard delays no new leader. If all were silent, the coordinator
// may have been cut off.
func TestDeadNodeDelaysNoLeader(t *testing.T) {
	t.Parallel()
	for _, othersHeard := range []bool{true, false} {
		w := newTestDetector(t, 3, 2, "n1 n2 n3")
		w.d.RecordMapComparison(w.now, "n3", true)
		w.now += time.Minute
		if othersHeard {
			w.d.RecordMapComparison(w.now, "n1", true)
		}
		w.d.BecameLeader(w.now)
		w.d.RecordMapComparison(w.now, "n1", true)
		w.d.RecordMapComparison(w.now, "n2", true)
		w.wantAllCompared("n3 is silent", othersHeard)
	}
}
