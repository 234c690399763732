package dataplane

import (
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

func TestExecutorsFollowCPUs(t *testing.T) {
	t.Parallel()
	for cpus, want := range map[int]int{1: 1, 2: 1, 4: 2, 9: 4, 10: 8, 64: 8} {
		if got := defaultExecutors(cpus); got != want {
			t.Errorf("%d CPUs: got %d executors, want %d", cpus, got, want)
		}
	}
}

// The number of executors is neither in the protocol nor on the disk.
func TestNodesWithDifferentNumbersOfExecutors(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := []partition.NodeID{"n1", "n2", "n3"}
		executors := map[partition.NodeID]int{"n1": 1, "n2": 3, "n3": 8}
		c := newConfiguredCluster(t, 3, 16, func(c *Config) { c.Executors = executors[c.NodeID] })
		c.putAll(0, 50, nodes...)
		executors = map[partition.NodeID]int{"n1": 8, "n2": 4, "n3": 1}
		for _, id := range nodes {
			c.stop(id)
			c.start(id)
			waittest.Eventually(t, "all replicas are in sync", c.isFullyReplicated)
		}
		c.putAll(50, 100, nodes...)
		c.checkAll(0, 100, nodes...)
	})
}
