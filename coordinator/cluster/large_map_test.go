package cluster_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

// A large map needs several messages.
func TestLargeMapIsDelivered(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		g.Settings = partition.Settings{Partitions: 16_384, ReplicationFactor: 3}
		g.Start()
		var nodes []*cluster.Client
		for n := 1; n <= 3; n++ {
			c := config(g, n)
			c.NodeID += partition.NodeID(strings.Repeat("x", 58))
			nodes = append(nodes, join(t, c))
		}
		waitPlaced(t, nodes...)
		if size := len(protocol.Encode(protocol.MapSnapshot{Map: nodes[0].Map()})); size < 2<<20 {
			t.Errorf("the map has %d bytes, want at least 2 MiB for this test", size)
		}
	})
}
