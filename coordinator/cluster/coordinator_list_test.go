package cluster_test

import (
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
)

// Nodes that know only one follower still send heartbeats to the leader. So partitions are
// placed, and failed nodes are removed, whichever coordinator leads.
func TestNodesDiscoverAllCoordinators(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Settings.ExpectNodes = 4
		g.Start()
		leader := g.Leader()
		follower := slices.DeleteFunc(slices.Clone(g.IDs), func(id string) bool { return id == leader.ID() })[0]

		var nodes []*cluster.Client
		for n := 1; n <= 4; n++ {
			c := config(g, n)
			c.Coordinators = []string{"", " " + coordinatortest.PeerAddr(follower) + " "}
			nodes = append(nodes, join(t, c))
		}
		coordinatortest.Eventually(t, "placement", func() bool { return leader.Map().Placed() })

		removed := func(c *coordinator.Coordinator, id partition.NodeID) func() bool {
			return func() bool {
				for _, p := range c.Map().Partitions {
					if p.InSync(id) {
						return false
					}
				}
				return true
			}
		}

		if got := len(nodes[0].Status().Coordinators); got != 3 {
			t.Errorf("n1 knows %d coordinators, want 3", got)
		}

		g.Stop(leader.ID())
		next := g.Leader(leader.ID())
		_ = nodes[3].Close(t.Context())
		coordinatortest.Eventually(t, "the removal of n4", removed(next, "n4"))
	})
}

// OnCoordinatorStatus reports an address without a coordinator and the reason, while the
// node joins through another coordinator.
func TestUnreachableCoordinatorIsReported(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		g.Settings = partition.Settings{Partitions: 8, ReplicationFactor: 1}
		g.Start()
		var reported atomic.Pointer[[]cluster.CoordinatorStatus]
		c := config(g, 1)
		c.Coordinators = []string{"unused:7081", coordinatortest.PeerAddr("c1")}
		c.OnCoordinatorStatus = func(all []cluster.CoordinatorStatus) { reported.Store(&all) }
		join(t, c)
		coordinatortest.Eventually(t, "the status of both addresses", func() bool {
			all := reported.Load()
			return all != nil && len(*all) == 2 && !(*all)[0].Connected && (*all)[0].Err != nil && (*all)[1].Connected
		})
	})
}

// The log of a follower stalls: it responds, but its map does not change. The nodes that
// follow it must switch to another coordinator, and no live node may be suspected.
func TestNodesLeaveStalledCoordinator(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		// The follower must not detect the stall itself.
		g.Configure = func(c *coordinator.Config) { c.Timings.DiskStallTimeout = time.Hour }
		g.Start()

		leader := g.Leader()
		follower := slices.DeleteFunc(slices.Clone(g.IDs), func(id string) bool { return id == leader.ID() })[0]
		var nodes []*cluster.Client
		for n := 1; n <= 3; n++ {
			c := config(g, n)
			c.Coordinators = []string{coordinatortest.PeerAddr(follower)}
			nodes = append(nodes, join(t, c))
		}
		coordinatortest.Eventually(t, "placement", func() bool { return nodes[0].Map().Placed() && nodes[1].Map().Placed() })

		g.Disk(follower).Stall()
		_ = nodes[2].Close(t.Context())
		coordinatortest.Eventually(t, "the other nodes to see the removal of n3", func() bool {
			for _, n := range nodes[:2] {
				for _, p := range n.Map().Partitions {
					if p.InSync("n3") {
						return false
					}
				}
			}
			return true
		})

		for _, p := range leader.Map().Partitions {
			if !p.InSync("n1") || !p.InSync("n2") {
				t.Errorf("%s is on %v, want n1 and n2 to stay in sync", p.ID, partition.NodeIDs(p.Replicas))
			}
		}
	})
}
