package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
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
