package rebalance

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// A fourth node needs 128 replicas, half of those in its zone. With pacing, it gets two of them a second.
func TestOnlyIdleClusterIsNotPaced(t *testing.T) {
	t.Parallel()
	const period = 15 * time.Second
	steady := func(requests uint64) func(time.Duration) uint64 {
		return func(time.Duration) uint64 { return requests }
	}
	during := func(from, to time.Duration) func(time.Duration) uint64 {
		return func(now time.Duration) uint64 {
			if now < from || now > to {
				return 0
			}
			return 100
		}
	}

	for name, test := range map[string]struct {
		requests    func(now time.Duration) uint64 // what each of the first three nodes serves in 500 ms
		throttle    int64
		least, most int // the replicas of the fourth node after the period
	}{
		"no clients":           {steady(0), 32 << 20, 128, 128},
		"probes":               {steady(1), 32 << 20, 128, 128},
		"the default of 0.2.0": {steady(0), 8 << 20, 128, 128},
		"clients that stop":    {during(0, time.Second), 32 << 20, 128, 128},
		"clients that begin":   {during(time.Second, period), 32 << 20, 40, 70},
		"a few at each node":   {steady(5), 32 << 20, 25, 55},
		"many clients":         {steady(1000), 32 << 20, 25, 35},
		"a low throttle":       {steady(0), 4 << 20, 12, 20},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newTestCluster(t, 3, threeReplicas(256))
			w.apply(state.SetRebalance{Change: partition.RebalanceChange{Throttle: &test.throttle}})
			w.join(4)

			for w.now < period {
				for i := 1; i <= 3; i++ {
					h := w.health[nodeID(i)]
					h.Operations += test.requests(w.now)
					w.health[nodeID(i)] = h
				}
				w.run(500 * time.Millisecond)
			}

			if got := w.replicaCount(nodeID(4)); got < test.least || got > test.most {
				t.Errorf("got %d replicas after %v, want %d to %d", got, period, test.least, test.most)
			}
		})
	}
}

func TestRestartIsNoRequest(t *testing.T) {
	t.Parallel()
	i := New(0).idleness
	i.observe(time.Second, NodeHealth{"n1": {Operations: 1000}})
	i.observe(time.Minute, NodeHealth{"n1": {Operations: 0}})
	m := &partition.Map{Rebalance: partition.DefaultRebalance}
	if got := i.limits(time.Minute, m).Throttle; got != 0 {
		t.Errorf("got the throttle %d, want none", got)
	}
}
