package cluster_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
)

var kvFaults = map[string]func(w *kvCluster, s *kvServer){
	"restart": func(w *kvCluster, s *kvServer) {
		w.kill(s)
		w.sleep(rand.N(2 * time.Second))
		w.start(s.NodeID(), s.storage)
	},
	"restart empty": func(w *kvCluster, s *kvServer) {
		w.kill(s)
		w.start(s.NodeID(), newTestStorage())
	},
	"restart all": func(w *kvCluster, _ *kvServer) {
		all := w.all()
		for _, s := range all {
			w.kill(s)
			w.sleep(rand.N(time.Second))
		}
		for _, s := range all {
			w.start(s.NodeID(), s.storage)
		}
	},
	"leave": func(w *kvCluster, s *kvServer) {
		if err := s.Leave(w.t.Context()); err != nil {
			w.t.Error(err)
		}
		w.start(s.NodeID(), s.storage)
	},
	"join": func(w *kvCluster, _ *kvServer) {
		s := w.start(cluster.NodeID(fmt.Sprint("n", len(w.all())+1)), newTestStorage())
		coordinatortest.Eventually(w.t, "a replica", func() bool { return len(s.GetPartitionsForNode(s.NodeID())) > 0 })
	},
	"drain": func(w *kvCluster, s *kvServer) {
		w.command(s, "drain")
		coordinatortest.Eventually(w.t, "the drain", func() bool { return len(s.GetPartitionsForNode(s.NodeID())) == 0 })
		w.command(s, "undrain")
	},
	"cut off from the coordinators": func(w *kvCluster, s *kvServer) {
		w.g.CutOff(string(s.NodeID()), coordinatortest.Both)
		w.sleep(2 * time.Second)
		w.g.Heal()
	},
	"cut between servers": func(w *kvCluster, s *kvServer) {
		w.g.Network.Cut(string(s.NodeID()), string(w.any().NodeID()))
		w.sleep(3 * time.Second)
		w.g.Heal()
	},
	"pause": func(w *kvCluster, s *kvServer) {
		w.g.Pause(string(s.NodeID()))
		w.sleep(3 * time.Second)
		w.g.Heal()
	},
}

// Under each fault, the history is linearizable, and every in-sync replica has every acknowledged write.
func TestNoAcknowledgedWriteIsLost(t *testing.T) {
	t.Parallel()
	for name, inject := range kvFaults {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newKVCluster(t, 4, partition.Settings{Partitions: 4, ReplicationFactor: 3})
				for range 2 {
					ctx, stop := context.WithCancel(t.Context())
					clients := w.startLoad(ctx)
					w.sleep(500 * time.Millisecond)
					inject(w, w.any())
					w.waitHealthy()

					w.sleep(200 * time.Millisecond)
					stop()
					clients.Wait()
					w.waitHealthy()
					w.checkHistory()
				}
			})
		})
	}
}
