package cluster_test

import (
	"context"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
)

// A recovery raises the map's version as far as a month of changes does. If the server then restarts, the next recovery
// knows only the version that it has stored. A follower would ignore a lower map forever.
func TestRecoveryFromRestartedServerRaisesVersion(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newKVCluster(t, 1, partition.Settings{Partitions: 1, ReplicationFactor: 1})
		server := w.any()
		follower, err := cluster.Follow(t.Context(), cluster.FollowConfig{
			Application: "shop", Coordinators: w.g.PeerAddrs(), Network: w.g.Host("follower"), Logger: coordinatortest.Logger(t),
		})
		if err != nil {
			t.Fatal(err)
		}
		defer follower.Close(context.Background())

		recreate := func() {
			w.g.Stop(w.g.IDs...)
			w.g.RemoveDataDir("c1")
			w.g.PermitBootstrap("c1")
			w.g.Configure = func(c *coordinator.Config) { c.ClusterID = follower.Map().ClusterID }
			w.g.Start()
		}
		recoverForFollower := func() {
			coordinatortest.Eventually(t, "recover map", func() bool {
				_, status := recoverMap(t, w.g, `{"confirm": true}`)
				return status == http.StatusOK
			})
			coordinatortest.Eventually(t, "the follower to adopt the recovered map", func() bool {
				return follower.Map().Stamp() == w.g.Leader().Map().Stamp()
			})
		}

		recreate()
		recoverForFollower()
		for range 5 {
			w.post("/v1/rebalance", `{"paused":true}`)
			w.post("/v1/rebalance", `{"paused":false}`)
		}
		w.waitHealthy()
		synctest.Wait()

		w.kill(server)
		recreate()
		var starting sync.WaitGroup
		defer starting.Wait()
		starting.Go(func() { w.start(server.NodeID(), server.storage) })
		recoverForFollower()
	})
}
