package coordinator_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// Every coordinator shows the corrupt replicas in a node's last heartbeat.
func TestCorruptReplicasAreShown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, _ := startUnreplicatedGroup(t)
		var corrupt atomic.Pointer[[]cluster.CorruptReplica]
		corrupt.Store(&[]cluster.CorruptReplica{{Partition: 1}, {Partition: 3, Mark: partition.Diverged}})
		c := nodeConfig(g, 1, numbered(1), partition.Incarnation{})
		c.Report = func() cluster.Report { return cluster.Report{CorruptReplicas: *corrupt.Load()} }
		mustJoin(t, c)

		waitFor := func(want []partition.ID) {
			t.Helper()
			for _, id := range g.IDs {
				c := g.Coordinator(id)
				coordinatortest.Eventually(t, fmt.Sprintf("%s to show %v", id, want), func() bool {
					var nodes mapjson.Nodes
					request(t, c, http.MethodGet, "/v1/nodes", "", &nodes)
					var metrics string
					request(t, c, http.MethodGet, "/metrics", "", &metrics)
					count := fmt.Sprintf("holdfast_coordinator_corrupt_replicas{coordinator=%q} %d\n", id, len(want))
					return len(nodes.Nodes) == 1 && slices.Equal(nodes.Nodes[0].CorruptReplicas, want) && strings.Contains(metrics, count)
				})
			}
		}

		waitFor([]partition.ID{1, 3})
		corrupt.Store(&[]cluster.CorruptReplica{})
		waitFor(nil)
	})
}

// A secondary is removed below min-in-sync, and its node reports it as unusable.
func TestUnusableReplicaDoesNotStayEligible(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Settings = partition.Settings{Partitions: 1, ReplicationFactor: 2, MinInSync: 2}
		g.Start()
		leader := g.Leader()

		n1 := join(t, g, 1, 1)
		join(t, g, 2, 1)
		coordinatortest.Eventually(t, "the first placement", func() bool { return n1.Map().Placed() })
		_ = n1.Close(t.Context())
		current := func() partition.Configuration { return leader.Map().Partitions[0] }
		coordinatortest.Eventually(t, "n1 to be eligible", func() bool { return len(current().Eligible) == 1 })

		var unusable atomic.Bool
		c := nodeConfig(g, 1, numbered(2), numbered(1))
		c.Protocol.StoredReplicas = []cluster.StoredReplica{{Epoch: 1, Lineage: current().Lineage}}
		c.Report = func() cluster.Report {
			if !unusable.Load() {
				return cluster.Report{}
			}
			return cluster.Report{CorruptReplicas: []cluster.CorruptReplica{{Epoch: current().Epoch, Mark: partition.Diverged}}}
		}

		mustJoin(t, c)
		pass(3 * time.Second)
		if len(current().Eligible) != 1 {
			t.Fatalf("got %+v, want n1 to stay eligible while it is usable", current())
		}

		unusable.Store(true)
		pass(time.Second)
		if got := current(); len(got.Eligible) != 0 || !got.IsLearner("n1") {
			t.Errorf("got %+v, want n1 as a learner that is not eligible", got)
		}
	})
}
