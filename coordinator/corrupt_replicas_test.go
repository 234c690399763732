package coordinator_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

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
		corrupt.Store(&[]cluster.CorruptReplica{{Partition: 1}, {Partition: 3, Unusable: true}})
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
