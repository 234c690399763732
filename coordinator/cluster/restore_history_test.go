package cluster_test

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
)

// After a restore, the coordinators reach the version that a disconnected node has, or a
// higher one. When the node reconnects, it must not take that map for a later one of its
// own history, and must report its replicas.
func TestOtherHistoryIsDetectedAtHigherVersion(t *testing.T) {
	t.Parallel()
	for _, above := range []uint64{0, 2} {
		t.Run(fmt.Sprintf("by %d versions", above), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				g := coordinatortest.New(t, 3)
				g.Settings = partition.Settings{Partitions: 1, ReplicationFactor: 1}
				g.Start()

				first := config(g, 1)
				var frozenReports atomic.Int32
				first.Protocol.CurrentReplicas = func(frozenUpTo uint64) []cluster.StoredReplica {
					if frozenUpTo != 0 {
						frozenReports.Add(1)
					}
					return nil
				}
				n := join(t, first)
				coordinatortest.Eventually(t, "the placement", func() bool { return n.Map().Placed() })

				restore := backupCoordinators(t, g)
				g.Leader()
				closed := join(t, config(g, 2))
				coordinatortest.Eventually(t, "the next version", func() bool { return n.Map().Version >= closed.Map().Version })
				if err := closed.Close(t.Context()); err != nil {
					t.Fatal(err)
				}
				has := n.Map()

				g.CutOff("n1", coordinatortest.Both)
				restore()
				other := config(g, 3)
				for version := uint64(0); version < has.Version+above; {
					c := join(t, other)
					version = c.Map().Version
					other.Protocol.AcceptedIncarnation = other.Protocol.Incarnation
					other.Protocol.Incarnation.Number++
					if err := c.Close(t.Context()); err != nil {
						t.Fatal(err)
					}
				}

				g.Heal()
				coordinatortest.Eventually(t, "the report of n1", func() bool {
					r, _ := recoverMap(t, g, "{}")
					return frozenReports.Load() > 0 && r.Frozen && slices.Contains(r.Reported, partition.NodeID("n1"))
				})
				if n.Map().Stamp() != has.Stamp() {
					t.Errorf("got map %+v, want the node to keep %+v", n.Map().Stamp(), has.Stamp())
				}

				done, _ := recoverMap(t, g, `{"lost": ["n3"], "confirm": true}`)
				coordinatortest.Eventually(t, "the recovered map", func() bool { return done.Done && n.Map().Version >= done.Version })
			})
		})
	}
}

// A second restore of the same backup makes the coordinators forget the reports. Every node
// must report again.
func TestNodesReportAgainAfterSecondRestore(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		g.Settings = partition.Settings{Partitions: 1, ReplicationFactor: 1}
		g.Start()
		n := join(t, config(g, 1))
		coordinatortest.Eventually(t, "the placement", func() bool { return n.Map().Placed() })

		restore := backupCoordinators(t, g)
		g.Leader()
		m := join(t, config(g, 2))
		coordinatortest.Eventually(t, "the next version", func() bool { return n.Map().Version >= m.Map().Version })

		for range 3 {
			restore()
			coordinatortest.Eventually(t, "both reports", func() bool {
				r, _ := recoverMap(t, g, "{}")
				return r.Frozen && slices.Equal(r.Reported, []partition.NodeID{"n1", "n2"})
			})
		}
	})
}
