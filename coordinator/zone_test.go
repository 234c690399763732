package coordinator_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
)

// Each node of a zone has a command of its own, but the commands share the writes of Raft's log.
func TestZoneFailsOverAlmostAsFastAsNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const nodes, zones = 60, 3
		g := coordinatortest.New(t, 1)
		g.Settings = partition.Settings{Partitions: 64, ReplicationFactor: 3, ExpectNodes: nodes}
		g.Start()
		leader := g.Leader()

		var failing []partition.NodeID
		for n := range nodes {
			c := nodeConfig(g, n, numbered(1), numbered(0))
			c.Zone = fmt.Sprint("z", n%zones)
			mustJoin(t, c)
			if c.Zone == "z0" {
				failing = append(failing, c.NodeID)
			}
		}
		coordinatortest.Eventually(t, "the first placement", func() bool { return leader.Map().Placed() })
		pass(time.Second)

		g.Disk("c1").SlowDown(100 * time.Millisecond)
		start := time.Now()
		for _, id := range failing {
			g.Pause(string(id))
		}
		coordinatortest.Eventually(t, "the zone to be out of sync", func() bool {
			return !slices.ContainsFunc(leader.Map().Partitions, func(c partition.Configuration) bool { return slices.ContainsFunc(failing, c.InSync) })
		})
		if took := time.Since(start); took > 2*time.Second {
			t.Errorf("the failover took %v, want at most 2 s: a second without heartbeats, and a few writes", took)
		}
		for _, id := range failing {
			waitEvent(t, leader, "kind=replica&node="+string(id), string(id)+" has failed")
		}
	})
}
