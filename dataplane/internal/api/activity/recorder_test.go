package activity

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// testNode has a recorder, its counters, and a clock that can jump as it does for a paused process.
type testNode struct {
	*Recorder
	mu     sync.Mutex
	totals status.Counts
	paused time.Duration
}

func newTestNode() *testNode {
	n := &testNode{}
	began := time.Now()
	n.totals.Reads = 1000 // an earlier node of the process has counted these
	n.Recorder = NewRecorder(Config{
		Now: func() time.Duration {
			n.mu.Lock()
			defer n.mu.Unlock()
			return time.Hour + time.Since(began) + n.paused
		},
		Totals: func() status.Counts { n.mu.Lock(); defer n.mu.Unlock(); return n.totals },
	})
	return n
}

// startTestNode runs a recorder until the test ends.
func startTestNode(t *testing.T) *testNode {
	n := newTestNode()
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { n.Run(ctx) })
	t.Cleanup(func() { cancel(); running.Wait() })
	return n
}

func (n *testNode) change(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
}

func (n *testNode) read(count int64) { n.change(func() { n.totals.Reads += count }) }

// pass lets virtual time pass, and waits for the recorder.
func pass(d time.Duration) {
	synctest.Sleep(d)
}

func wantReads(t *testing.T, got *status.NodeTraffic, want ...[2]int64) {
	t.Helper()
	var reads [][2]int64
	for _, s := range got.Steps {
		reads = append(reads, [2]int64{s.Number, s.Reads})
	}
	if !slices.Equal(reads, want) {
		t.Errorf("got steps and reads %v, want %v", reads, want)
	}
}

func TestStepsEndAtRoundTimes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		pass(7 * time.Second) // a bubble begins at midnight
		n := startTestNode(t)
		n.read(5)
		pass(4 * time.Second)
		n.read(7)
		pass(20 * time.Second)
		n.read(9)
		got := n.Traffic("", 0)
		wantReads(t, got, [2]int64{0, 5}, [2]int64{1, 7})
		if got.Next != 3 || time.Duration(got.Age) != time.Second {
			t.Errorf("got step %d of age %v, want 3 and 1s", got.Next, time.Duration(got.Age))
		}

		pass(10 * time.Second)
		wantReads(t, n.Traffic(got.Run, got.Next), [2]int64{3, 9})
		wantReads(t, n.Traffic("another run", got.Next), [2]int64{0, 5}, [2]int64{1, 7}, [2]int64{3, 9})
	})
}

func TestOneHourIsKept(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := startTestNode(t)
		for range 400 {
			n.read(1)
			pass(status.TrafficStep)
		}
		if steps := n.Traffic("", 0).Steps; len(steps) != 360 || steps[0].Number != 40 {
			t.Errorf("got %d steps from %d on, want 360 from 40 on", len(steps), steps[0].Number)
		}
	})
}

func TestPauseLeavesEmptySteps(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := startTestNode(t)
		n.read(5)
		Count(n.Recorder, "old", Operation{Partitions: 1})
		n.change(func() { n.paused = 5 * time.Minute })
		if keys := n.HotKeys(); keys.Requests != 0 || len(keys.Keys) != 0 {
			t.Errorf("got %+v, want nothing from before the pause", keys)
		}
		n.read(7)
		pass(status.TrafficStep)
		wantReads(t, n.Traffic("", 0), [2]int64{0, 5}, [2]int64{30, 7})
	})
}

func TestRequestRateFollowsWithinSeconds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := startTestNode(t)
		for _, rate := range []int64{100, 0, 30} {
			got := 0.0
			for range 5 {
				n.read(rate)
				pass(time.Second)
				got, _ = n.Rates()
			}
			if got != float64(rate) {
				t.Errorf("got %v requests per second, want %d", got, rate)
			}
		}
	})
}

func TestRejectedConnectionsCountForOneMinute(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := startTestNode(t)
		n.change(func() { n.totals.RejectedConnections = 3 })
		for _, c := range []struct {
			after time.Duration
			want  int
		}{{0, 3}, {time.Minute, 3}, {status.TrafficStep, 0}} {
			pass(c.after)
			if n.RejectedConnections(3) != c.want {
				t.Errorf("after %v more: got %d, want %d", c.after, n.RejectedConnections(3), c.want)
			}
		}

		steps := n.Traffic("", 0).Steps
		if len(steps) != 1 {
			t.Fatalf("got steps %+v, want one", steps)
		}
		if got := steps[0].RejectedConnections; got != 3 {
			t.Errorf("got %d rejected connections in the step, want 3", got)
		}
		if got := steps[0].Requests(); got != 0 {
			t.Errorf("got %d requests in the step, want 0", got)
		}
	})
}

func TestWhenRequestsKeepFailing(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		count       int
		pause, took time.Duration
		want        bool
	}{
		"failover":            {30, 100 * time.Millisecond, 0, false},
		"rare":                {10, 8 * time.Second, 0, false},
		"steady":              {8, time.Second, 0, true},
		"client with backoff": {3, 5 * time.Second, 0, true},
		"timeout":             {1, 0, 10 * time.Second, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := newTestNode()
			for range c.count {
				pass(c.pause + c.took)
				n.CountFailures(503, 1, c.took)
			}
			pass(c.took) // the retry is under way
			if got := n.Failures(); (got != nil) != c.want || (c.want && got.Count != c.count) {
				t.Errorf("%s: got %+v, want failures: %v", name, got, c.want)
			}

			pass(failureGap + time.Second)
			if got := n.Failures(); got != nil {
				t.Errorf("%s: got %+v after the end", name, got)
			}
		})
	}
}

func FuzzDecodeHour(f *testing.F) {
	var seed bytes.Buffer
	(&SavedHour{Run: "A", Elapsed: time.Minute, Steps: []status.Step{{Number: 2}}}).Encode(&seed)
	f.Add(seed.Bytes())
	f.Fuzz(func(t *testing.T, content []byte) {
		n := newTestNode()
		h, _ := DecodeHour(bytes.NewReader(content))
		h.At = n.startedWall
		n.resume(h)
		if got := n.Traffic("", 0); got.Next < 0 {
			t.Errorf("got step %d", got.Next)
		}
	})
}
