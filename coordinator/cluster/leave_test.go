package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
)

// While a node leaves, no write gets an unknown outcome: it succeeds, or another node takes it.
func TestLeaveHandsOver(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		all := newApp(nodes...)
		all.latency = 2 * time.Millisecond // so writes are open when the handover begins

		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		var load sync.WaitGroup
		var writes atomic.Int64
		for worker := range 4 {
			load.Go(func() {
				for i := 0; ctx.Err() == nil; i++ {
					time.Sleep(rand.N(time.Millisecond)) //nolint:forbidigo // virtual time
					for _, c := range nodes {
						if ctx.Err() != nil {
							return
						}
						writing, cancel := context.WithTimeout(context.Background(), coordinatortest.Timeout)
						err := all.put(writing, all.at(c.NodeID()), fmt.Sprintf("key%d", i%100), fmt.Sprint(worker, i))
						cancel()
						switch {
						case err == nil:
							writes.Add(1)
						case errors.Is(err, cluster.ErrOutcomeUnknown):
							t.Errorf("write at %s: %v", c.NodeID(), err)
						}
					}
				}
			})
		}
		coordinatortest.Eventually(t, "writes", func() bool { return writes.Load() > 100 })

		leaving, cancel := context.WithTimeout(t.Context(), coordinatortest.Timeout)
		defer cancel()
		began := time.Now()
		if err := nodes[0].Leave(leaving); err != nil {
			t.Error(err)
		}
		t.Logf("left after %v", time.Since(began))

		if got := len(nodes[1].GetPartitionsForNode("n1")); got != 0 {
			coordinatortest.Eventually(t, "n2 to know", func() bool { return len(nodes[1].GetPartitionsForNode("n1")) == 0 })
		}
		before := writes.Load()
		coordinatortest.Eventually(t, "writes without n1", func() bool { return writes.Load() > before+100 })
		stop()
		load.Wait()
	})
}

// Leave returns when its context is done, even if no other node can take over.
func TestLeaveWithoutSuccessor(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		g.Settings = partition.Settings{Partitions: 8, ReplicationFactor: 1}
		g.Start()
		n1 := join(t, config(g, 1))
		waitPlaced(t, n1)
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		if err := n1.Leave(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want a timeout", err)
		}
		if err := n1.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestWaitReady(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, nodes := newCluster(t)
		stopNode(t, nodes[2], nodes[0])
		n3 := join(t, configWithNewDisk(g, 3))

		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		if err := n3.WaitReady(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v before the copies, want a timeout", err)
		}

		copyNothing(n3)
		ctx, cancel = context.WithTimeout(t.Context(), coordinatortest.Timeout)
		defer cancel()
		if err := n3.WaitReady(ctx); err != nil {
			t.Fatal(err)
		}
		if got := len(n3.GetPartitionsForNode("n3")); got != 8 {
			t.Errorf("n3 is in sync in %d partitions, want 8", got)
		}
	})
}

// An application learns which partitions it is primary of, also of those before the hook.
func TestPrimaryEvents(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, nodes := newCluster(t)

		var mu sync.Mutex
		primary := map[partition.ID]map[partition.NodeID]bool{}
		for _, c := range nodes {
			copyNothing(c)
			c.OnPrimaryEvent(func(_ context.Context, e cluster.PrimaryEvent) error {
				mu.Lock()
				defer mu.Unlock()
				if primary[e.Partition] == nil {
					primary[e.Partition] = map[partition.NodeID]bool{}
				}
				primary[e.Partition][c.NodeID()] = e.IsPrimary
				return nil
			})
		}

		matches := func() bool {
			mu.Lock()
			defer mu.Unlock()
			m := nodes[0].Map()
			for i := range m.Partitions {
				for _, c := range nodes {
					if p := &m.Partitions[i]; primary[p.ID][c.NodeID()] != (p.Primary == c.NodeID()) {
						return false
					}
				}
			}
			return true
		}

		coordinatortest.Eventually(t, "the first primaries", matches)

		copyNothing(join(t, config(g, 4)))
		adminRequest(t, g, "/v1/nodes/n2/drain")
		coordinatortest.Eventually(t, "n2 to hand over", func() bool {
			for _, p := range nodes[0].GetPartitionsForNode("n2") {
				if nodes[0].GetPrimary(p).ID == "n2" {
					return false
				}
			}
			return matches()
		})
	})
}

// withLeavingPrimary runs a test with one partition on three of four servers. outsider has no replica.
func withLeavingPrimary(t *testing.T, test func(t *testing.T, w *kvCluster, primary, outsider *kvServer)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newKVCluster(t, 4, partition.Settings{Partitions: 1, ReplicationFactor: 3})
		primary, others := w.roles()
		hasNoReplica := func(s *kvServer) bool { return len(s.GetPartitionsForNode(s.NodeID())) == 0 }
		outsider := others[slices.IndexFunc(others, hasNoReplica)]
		w.put(outsider, "key", "first") // this opens the connections
		test(t, w, primary, outsider)
	})
}

// goPut writes in the background, and reports an error to the test.
func goPut(t *testing.T, writes *sync.WaitGroup, s *kvServer) {
	writes.Go(func() {
		if err := s.Put(t.Context(), "key", []byte("second")); err != nil {
			t.Errorf("write at %s: %v", s.NodeID(), err)
		}
	})
}

// Some request of the outsider is on its way to the old primary at all times, until the outsider gets the new map.
func TestLeaveOutlastsOldMaps(t *testing.T) {
	withLeavingPrimary(t, func(t *testing.T, w *kvCluster, primary, outsider *kvServer) {
		w.g.Network.Delay("c1", string(outsider.NodeID()), 900*time.Millisecond)
		w.g.Network.Delay(string(outsider.NodeID()), string(primary.NodeID()), 100*time.Millisecond)

		var running sync.WaitGroup
		running.Go(func() {
			if err := primary.Leave(t.Context()); err != nil {
				t.Error(err)
			}
		})
		for range 30 {
			goPut(t, &running, outsider)
			w.sleep(50 * time.Millisecond)
		}
		running.Wait()
	})
}

// The sender learns that the primary is leaving long before the primary learns of its successor.
func TestForwardedWriteSurvivesSlowHandover(t *testing.T) {
	withLeavingPrimary(t, func(t *testing.T, w *kvCluster, primary, outsider *kvServer) {
		w.g.Network.Delay("c1", string(primary.NodeID()), 900*time.Millisecond)

		var writes sync.WaitGroup
		goPut(t, &writes, outsider) // it arrives after Leave has paused the writes
		if err := primary.Leave(t.Context()); err != nil {
			t.Error(err)
		}
		writes.Wait()
	})
}

func TestLeavingServerRejectsForwardedHTTPRequest(t *testing.T) {
	withLeavingPrimary(t, func(t *testing.T, w *kvCluster, primary, outsider *kvServer) {
		w.g.Network.Delay("c1", string(primary.NodeID()), 900*time.Millisecond)
		route, err := outsider.Protocol().Route(t.Context(), "key", "")
		if err != nil {
			t.Fatal(err)
		}
		forwarder := cluster.HTTPForwarder{
			Client: primary.Client,
			Key:    func(*http.Request) string { return "key" },
			Handler: func(_ http.ResponseWriter, r *http.Request, p *cluster.Partition) error {
				return primary.Protocol().Write(r.Context(), p, func(context.Context, *cluster.Write) error { return nil })
			},
		}

		var leaving sync.WaitGroup
		defer leaving.Wait()
		leaving.Go(func() { _ = primary.Leave(t.Context()) })
		synctest.Wait()

		request := httptest.NewRequestWithContext(t.Context(), http.MethodPut, "/key", nil)
		request.Header.Set(cluster.ReceiverHeader, route.String())
		response := httptest.NewRecorder()
		began := time.Now()
		forwarder.ServeHTTP(response, request)
		if took := time.Since(began); response.Code != http.StatusMisdirectedRequest || took > 0 {
			t.Errorf("got %d after %v, want 421 at once", response.Code, took)
		}
	})
}

func TestLeaveWaitsForOwnForwardedWrite(t *testing.T) {
	withLeavingPrimary(t, func(t *testing.T, w *kvCluster, primary, outsider *kvServer) {
		w.g.Network.Delay(string(primary.NodeID()), string(outsider.NodeID()), 2*time.Second)

		var writes sync.WaitGroup
		goPut(t, &writes, outsider)
		synctest.Wait()
		if err := outsider.Leave(t.Context()); err != nil {
			t.Error(err)
		}
		writes.Wait()
	})
}

// A write that began in a later epoch could be open during the handover.
func TestLeavePausesWritesInLaterEpochs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newKVCluster(t, 2, partition.Settings{Partitions: 1, ReplicationFactor: 1})
		primary, _ := w.roles()
		p, err := primary.GetPartition("key")
		if err != nil {
			t.Fatal(err)
		}

		var running sync.WaitGroup
		running.Go(func() {
			if err := primary.Leave(t.Context()); err != nil {
				t.Error(err)
			}
		})
		synctest.Wait()
		running.Go(func() {
			err := primary.Protocol().Write(t.Context(), p, func(context.Context, *cluster.Write) error { return nil })
			if !errors.Is(err, cluster.ErrNotPrimary) || errors.Is(err, cluster.ErrOutcomeUnknown) {
				t.Errorf("got %v, want ErrNotPrimary before the write has begun", err)
			}
		})
		w.post("/v1/settings", `{"replication_factor":2}`) // the successor first becomes a learner
		running.Wait()
	})
}

func TestWriteThatEndsDuringHandoverHasKnownOutcome(t *testing.T) {
	withLeavingPrimary(t, func(t *testing.T, w *kvCluster, primary, _ *kvServer) {
		// The delay makes the handover's pause longer than the timeout of a write.
		w.g.Network.Delay(string(primary.NodeID()), "c1", 600*time.Millisecond)
		w.command(primary, "drain")

		var err error
		for err == nil && primary.Map().Partitions[0].Primary == primary.NodeID() {
			ctx, cancel := context.WithTimeout(t.Context(), 400*time.Millisecond)
			err = primary.Put(ctx, "key", nil)
			cancel()
		}
		if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, cluster.ErrOutcomeUnknown) {
			t.Errorf("got %v, want a timeout without effect", err)
		}
	})
}
