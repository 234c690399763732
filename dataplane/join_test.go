package dataplane

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// The coordinators' client may call OnMap after Join has returned. A node that started without a map would crash.
func TestNodeStartsWithMap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		coordinators := newFakeCoordinators(&partition.Map{
			Version:   1,
			ClusterID: "test cluster",
			Settings:  partition.Settings{Partitions: 1, ReplicationFactor: 1, MinInSync: 1},
		})
		joinLate := func(ctx context.Context, c mapclient.Config) (clusterClient, error) {
			onMap := c.OnMap
			c.OnMap = func(m *partition.Map) { time.AfterFunc(time.Second, func() { onMap(m) }) }
			return coordinators.join(ctx, c)
		}
		n, err := start(t.Context(), Config{
			NodeID: "n1", DataDir: t.TempDir(), HTTPAddr: "127.0.0.1:0", PeerAddr: "n1:7071", AddressSpace: 4 << 30, Coordinators: []string{"none:1"},
			Network: transport.New(memnet.New().Host("n1")), ListenHTTP: memnet.ListenHTTP, Logger: slog.New(slog.DiscardHandler),
		}, joinLate)
		if err != nil {
			t.Fatal(err)
		}
		if n.cluster.Map() == nil {
			t.Error("the node has started without a map")
		}
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	})
}
