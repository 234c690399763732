package liveness

import (
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

func TestHealthAndReport(t *testing.T) {
	t.Parallel()
	w := newTestDetector(t, 2, 1, "n1 n2")
	w.silentNodes["n2"] = true
	w.reports["n1"] = Report{Load: Load{Operations: 5}}
	w.mustStayIdle(time.Second)

	if h := w.d.Survey(w.now, w.m.Map())["n1"]; h.State != Live || h.State.String() != "live" {
		t.Errorf("n1: got %+v, want live", h)
	}
	if h := w.d.Survey(w.now, w.m.Map())["n2"]; h.State != Unknown || h.Reason == "" {
		t.Errorf("n2: got %+v, want unknown with a reason", h)
	}

	if r, ok := w.d.Report(incarnationOn("n1", 1)); !ok || r.Load.Operations != 5 {
		t.Errorf("n1: got report %+v, %v, want 5 operations", r, ok)
	}
	if r, ok := w.d.Report(incarnationOn("n2", 1)); ok {
		t.Errorf("n2: got report %+v, want none", r)
	}
}

// What live nodes report about other live nodes becomes part of their health.
func TestReportsAboutOtherNodes(t *testing.T) {
	t.Parallel()
	w := newTestDetector(t, 4, 2, "n1 n2 n3")
	w.reports["n1"] = Report{UnreachableNodes: []partition.NodeID{"n3", "n4"}}
	w.reports["n2"] = Report{UnreachableNodes: []partition.NodeID{"n3", "n4"}, SlowNodes: []partition.NodeID{"n2", "n3", "n4"}}
	w.silentNodes["n4"] = true

	for range 60 { // 3 s: n4 is suspected
		w.now += 50 * ms
		w.sendHeartbeats()
		w.tick()
	}

	health := w.d.Survey(w.now, w.m.Map())
	if got, want := fmt.Sprint(health["n3"].UnreachableFrom, health["n4"].UnreachableFrom, health["n1"].UnreachableFrom), "[n1 n2] [] []"; got != want {
		t.Errorf("n3, n4 and n1 are unreachable from %s, want %s", got, want)
	}
	if got, want := fmt.Sprint(health["n3"].ReportedSlowBy, health["n4"].ReportedSlowBy, health["n2"].ReportedSlowBy), "[n2] [] [n2]"; got != want {
		t.Errorf("n3, n4 and n2 are slow for %s, want %s", got, want)
	}
}

// The network of n3 is slow, so all responses are late for n3 too.
func TestSlowNodeCannotBlameOthers(t *testing.T) {
	t.Parallel()
	w := newTestDetector(t, 3, 2, "n1 n2 n3")
	w.reports["n1"] = Report{SlowNodes: []partition.NodeID{"n3"}}
	w.reports["n2"] = Report{SlowNodes: []partition.NodeID{"n3"}}
	w.reports["n3"] = Report{SlowNodes: []partition.NodeID{"n1", "n2"}}

	w.sendHeartbeats()
	health := w.d.Survey(w.now, w.m.Map())

	for id, want := range map[partition.NodeID]string{"n1": "[]", "n2": "[]", "n3": "[n1 n2]"} {
		if got := fmt.Sprint(health[id].ReportedSlowBy); got != want {
			t.Errorf("%s is slow for %s, want %s", id, got, want)
		}
	}
}

// n1 and n2 are far from n3 and n4. Fewer nodes measure n2, but it must not look quick, or n1 would lose its primaries.
func TestDistantNodesReportEachOther(t *testing.T) {
	t.Parallel()
	w := newTestDetector(t, 4, 2, "n1 n2 n3")
	w.reports["n1"] = Report{SlowNodes: []partition.NodeID{"n3", "n4"}}
	w.reports["n2"] = Report{SlowNodes: []partition.NodeID{"n3", "n4"}}
	w.reports["n3"] = Report{SlowNodes: []partition.NodeID{"n1", "n2"}}
	w.reports["n4"] = Report{SlowNodes: []partition.NodeID{"n1"}}

	w.sendHeartbeats()
	health := w.d.Survey(w.now, w.m.Map())

	if got, want := fmt.Sprint(health["n2"].ReportedSlowBy), "[n3]"; got != want {
		t.Errorf("n2 is slow for %s, want %s", got, want)
	}
}

func TestSilentNodeIsSuspected(t *testing.T) {
	t.Parallel()
	w := newTestDetector(t, 3, 2, "n1 n2 n3")
	w.mustStayIdle(3 * time.Second)
	w.silentNodes["n1"] = true
	w.mustStayIdle(time.Second) // since the last heartbeat
	w.wantLive("n1 n2 n3")
	w.mustPropose(100*ms, "fail n1: 0 n2 [n2 n3]")
	w.wantLive("n2 n3")
	w.silentNodes["n1"] = false
	w.sendHeartbeats()
	w.mustStayIdle(time.Second) // it returned before the command was committed
}

func TestNodeWithSlowFsyncIsSuspected(t *testing.T) {
	t.Parallel()
	w := newTestDetector(t, 3, 2, "n1 n2 n3")
	w.reports["n1"] = Report{OldestFsync: time.Second}
	w.mustStayIdle(3 * time.Second)
	w.reports["n1"] = Report{OldestFsync: time.Second + ms}
	w.mustPropose(250*ms, "fail n1: 0 n2 [n2 n3]")
}

// A process was stopped during an fsync. The fsync counts from when heartbeats come again.
func TestFsyncOfPausedProcess(t *testing.T) {
	t.Parallel()
	w := newTestDetector(t, 3, 2, "n1 n2 n3")
	n1, _ := w.m.Map().Node("n1")
	w.mustStayIdle(3 * time.Second)
	w.silentNodes["n1"] = true
	w.mustStayIdle(time.Second)
	w.now += 100 * ms // it returns before the next tick
	w.d.Heartbeat(w.now, IncarnationOf(n1), Report{OldestFsync: time.Minute, MapVersion: w.m.Map().Version})
	w.silentNodes["n1"] = false
	w.reports["n1"] = Report{OldestFsync: time.Minute}
	w.mustStayIdle(900 * ms)
	w.mustPropose(400*ms, "fail n1: 0 n2 [n2 n3]")
}

func TestStuckNodeIsSuspected(t *testing.T) {
	t.Parallel()
	w := newTestDetector(t, 3, 2, "n1 n2 n3")
	w.mustStayIdle(3 * time.Second)
	w.reports["n1"] = Report{Stuck: true}
	w.mustPropose(400*ms, "fail n1: 0 n2 [n2 n3]")
}

func TestNodeBehindMapIsSuspected(t *testing.T) {
	t.Parallel()
	newCluster := func(t *testing.T) *testDetector {
		w := newTestDetector(t, 3, 2, "n1 n2 n3")
		w.mustStayIdle(time.Second)
		w.reports["n2"] = Report{MapVersion: w.m.Map().Version}
		return w
	}

	t.Run("it has the newest map and does not apply it", func(t *testing.T) {
		t.Parallel()
		w := newCluster(t)
		w.mustStayIdle(3 * time.Second) // no newer map exists
		w.setReplicas(0, "n1", "n1", "n2", "n3")
		w.reports["n2"] = Report{MapVersion: w.m.Map().Version - 1, MapPending: time.Hour}
		w.mustStayIdle(time.Second) // since the newest map exists
		w.mustPropose(500*ms, "fail n2: 0 n1 [n1 n3]")
	})

	t.Run("the coordinator that it follows is behind", func(t *testing.T) {
		t.Parallel()
		w := newCluster(t)
		w.setReplicas(0, "n1", "n1", "n2", "n3")
		w.mustStayIdle(2500 * ms)
		w.reports["n2"] = Report{} // it follows another coordinator
		w.mustStayIdle(5 * time.Second)
	})

	t.Run("it gets the newest map from no coordinator", func(t *testing.T) {
		t.Parallel()
		w := newCluster(t)
		w.setReplicas(0, "n1", "n1", "n2", "n3")
		w.mustStayIdle(3 * time.Second)
		w.mustPropose(500*ms, "fail n2: 0 n1 [n1 n3]")
	})

	t.Run("it is 250 ms behind a map that changes all the time", func(t *testing.T) {
		t.Parallel()
		w := newCluster(t)
		for range 40 {
			w.reports["n2"] = Report{MapVersion: w.m.Map().Version}
			w.setReplicas(0, "n1", "n1", "n2", "n3")
			w.mustStayIdle(250 * ms)
		}
	})

	t.Run("it has just registered", func(t *testing.T) {
		t.Parallel()
		w := newCluster(t)
		w.reports["n2"] = Report{}
		w.mustStayIdle(4 * time.Second)
		w.apply(nextIncarnation(w, "n2"))
		w.reports["n2"] = Report{MapVersion: 1}
		w.mustStayIdle(750 * ms)
		w.reports["n2"] = Report{}
		w.mustStayIdle(3 * time.Second)
	})
}

func TestPrimaryThatDoesNotServeIsSuspected(t *testing.T) {
	t.Parallel()
	reportUnserved := func(w *testDetector, id partition.NodeID, epoch partition.Epoch, d time.Duration) {
		w.reports[id] = Report{NotServing: []NotServing{{Partition: 0, Epoch: epoch, For: d}}}
	}

	t.Run("for over 2 s while all replicas are live", func(t *testing.T) {
		t.Parallel()
		w := newTestDetector(t, 3, 2, "n1 n2 n3")
		w.mustStayIdle(time.Second)
		reportUnserved(w, "n1", 1, 2*time.Second)
		w.mustStayIdle(4 * time.Second)
		reportUnserved(w, "n1", 1, 2*time.Second+ms)
		w.mustPropose(250*ms, "fail n1: 0 n2 [n2 n3]")
	})

	t.Run("only time in which it could serve counts", func(t *testing.T) {
		t.Parallel()
		w := newTestDetector(t, 3, 2, "n1 n2 n3")
		reportUnserved(w, "n1", 1, time.Hour)
		w.mustStayIdle(2 * time.Second)
		w.mustPropose(350*ms, "fail n1: 0 n2 [n2 n3]")
	})

	t.Run("a suspected secondary is removed first", func(t *testing.T) {
		t.Parallel()
		w := newTestDetector(t, 3, 2, "n1 n2 n3")
		w.mustStayIdle(time.Second)
		w.silentNodes["n3"] = true
		reportUnserved(w, "n1", 1, time.Hour)
		w.mustPropose(1100*ms, "fail n3: 0 n1 [n1 n2]")
		w.mustPropose(4*time.Second, "fail n3: 0 n1 [n1 n2]") // again, until it is committed
		w.setReplicas(0, "n1", "n1", "n2")
		w.mustStayIdle(3 * time.Second) // the report is about epoch 1
	})

	for name, prepare := range map[string]func(w *testDetector){
		"another epoch":           func(w *testDetector) { reportUnserved(w, "n1", 5, time.Hour) },
		"reported by a secondary": func(w *testDetector) { reportUnserved(w, "n2", 1, time.Hour) },
		"an unknown partition": func(w *testDetector) {
			w.reports["n1"] = Report{NotServing: []NotServing{{Partition: 9, For: time.Hour}}}
		},
		"below min-in-sync": func(w *testDetector) { w.setReplicas(0, "n1", "n1"); reportUnserved(w, "n1", 2, time.Hour) },
		"a secondary may have failed": func(w *testDetector) {
			w.apply(nextIncarnation(w, "n2"))
			w.silentNodes["n2"] = true
			reportUnserved(w, "n1", 2, time.Hour)
		},
	} {
		t.Run("not suspected: "+name, func(t *testing.T) {
			t.Parallel()
			w := newTestDetector(t, 3, 2, "n1 n2 n3")
			prepare(w)
			w.mustStayIdle(5 * time.Second)
		})
	}
}

// After a cold start, nodes need time to read their disks.
func TestNeverHeardNodeHasMoreTime(t *testing.T) {
	t.Parallel()
	w := newTestDetector(t, 3, 2, "n1 n2 n3")
	w.silentNodes["n1"] = true
	w.tick()
	w.mustStayIdle(10 * time.Second)
	w.wantLive("n2 n3")
	w.mustPropose(100*ms, "fail n1: 0 n2 [n2 n3]")
}

func TestNodeFailsRightAfterRegistration(t *testing.T) {
	t.Parallel()
	w := newTestDetector(t, 3, 2, "n1 n2 n3")
	w.mustStayIdle(time.Minute)
	w.apply(nextIncarnation(w, "n2"))
	w.silentNodes["n2"] = true
	w.mustStayIdle(time.Second)
	w.mustPropose(200*ms, "fail n2: 0 n1 [n1 n3]")
}

func TestHeartbeatsCountForTheirIncarnation(t *testing.T) {
	t.Parallel()
	t.Run("late heartbeats of the previous one", func(t *testing.T) {
		t.Parallel()
		w := newTestDetector(t, 3, 2, "n1 n2 n3")
		w.mustStayIdle(time.Second)
		w.apply(nextIncarnation(w, "n2"))
		w.silentNodes["n2"] = true
		for range 10 {
			w.d.Heartbeat(w.now, incarnationOn("n2", 1), Report{MapVersion: 100})
			w.mustStayIdle(100 * ms)
		}
		w.d.Heartbeat(w.now, incarnationOn("n2", 1), Report{MapVersion: 100})
		w.mustPropose(200*ms, "fail n2: 0 n1 [n1 n3]")
	})

	t.Run("heartbeats of the next one before it registers", func(t *testing.T) {
		t.Parallel()
		w := newTestDetector(t, 3, 2, "n1 n2 n3")
		w.mustStayIdle(time.Second)
		w.silentNodes["n2"] = true
		for range 10 {
			w.d.Heartbeat(w.now, incarnationOn("n2", 2), Report{})
			w.mustStayIdle(100 * ms)
		}
		w.d.Heartbeat(w.now, incarnationOn("n2", 2), Report{})
		w.mustPropose(200*ms, "fail n2: 0 n1 [n1 n3]")
		w.apply(nextIncarnation(w, "n2"))
		w.wantLive("n1 n2 n3")
	})
}

func TestOldIncarnationsAreForgotten(t *testing.T) {
	t.Parallel()
	w := newTestDetector(t, 3, 2, "n1 n2 n3")
	for i := range uint64(100) {
		w.d.Heartbeat(w.now, incarnationOn("n2", 10+i), Report{})
		w.d.Heartbeat(w.now, incarnationOn("removed", i), Report{})
	}
	w.mustStayIdle(2 * forgetAfter)
	if n := len(w.d.incarnations); n != 3 {
		t.Errorf("got %d incarnations in memory, want 3", n)
	}
}

// A late tick means that the coordinator's process was stopped, and may have missed heartbeats.
func TestLateTickRestartsTimeouts(t *testing.T) {
	t.Parallel()
	w := newTestDetector(t, 3, 2, "n1 n2 n3")
	w.mustStayIdle(time.Second)
	w.silentNodes["n1"] = true
	w.mustStayIdle(900 * ms)
	w.now += 650 * ms // 600 ms are in time
	if c := w.tick(); c != nil {
		t.Fatalf("got %s from a late tick, want no commands", formatCommands(c))
	}
	w.wantLive("")
	w.mustStayIdle(time.Second)
	w.mustPropose(100*ms, "fail n1: 0 n2 [n2 n3]")
}

func TestLateTickRestartsNeverHeardPeriod(t *testing.T) {
	t.Parallel()
	w := newTestDetector(t, 3, 2, "n1 n2 n3")
	w.silentNodes["n1"] = true
	w.mustStayIdle(9 * time.Second)
	w.now += 2 * time.Second
	w.tick()
	w.mustStayIdle(10 * time.Second)
	w.mustPropose(100*ms, "fail n1: 0 n2 [n2 n3]")
}

// A query may come before the first tick after a pause.
func TestQueryAfterPauseSuspectsNoNode(t *testing.T) {
	t.Parallel()
	w := newTestDetector(t, 3, 2, "n1 n2 n3")
	w.advance(time.Second)
	w.now += time.Minute
	for id, h := range w.d.Survey(w.now, w.m.Map()) {
		if h.State != Unknown {
			t.Errorf("%s: got %v (%s), want unknown", id, h.State, h.Reason)
		}
	}
}

// A coordinator may have been cut off from the nodes before it became the leader.
func TestElectionRestartsTimeouts(t *testing.T) {
	t.Parallel()
	w := newTestDetector(t, 3, 2, "n1 n2 n3")
	w.mustStayIdle(time.Second)

	w.silentNodes = map[partition.NodeID]bool{"n1": true, "n2": true, "n3": true}
	for range 100 {
		w.now += 50 * ms
		w.tick()
	}

	w.d.BecameLeader(w.now)
	w.wantLive("")

	w.silentNodes = map[partition.NodeID]bool{"n1": true}
	w.mustStayIdle(time.Second)
	w.mustPropose(100*ms, "fail n1: 0 n2 [n2 n3]")
}
