package dataplane

import (
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

func TestReturningNodeCatchesUp(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 8)
		c.putAll(0, 40, "n1", "n2", "n3")
		c.stop("n2")
		c.removeFromInSync("n2")
		c.putAll(40, 80, "n1", "n3")
		c.checkAll(0, 80, "n1", "n3")
		c.start("n2")
		waittest.Eventually(t, "n2 in sync again", c.isFullyReplicated)
		c.checkAll(0, 80, "n1", "n2", "n3")
	})
}

func TestWipedNodeIsRebuiltFromLogs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 8)
		c.putAll(0, 40, "n1", "n2", "n3")
		c.stop("n2")
		c.removeFromInSync("n2")
		c.wipe("n2")
		c.start("n2")
		waittest.Eventually(t, "n2 in sync again", c.isFullyReplicated)
		c.makePrimary("n2") // so that it serves from its own replicas
		c.checkAll(0, 40, "n2")
	})
}

func TestWipedNodeIsRebuiltFromSnapshots(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 3, 8, smallLimits)
		c.putLarge("big-", 200)
		waittest.Eventually(t, "a trimmed log", func() bool {
			<-time.After(time.Second) // the status lags
			return c.node("n1").replicas.executors.LogBytes() < 100*int64(len(largeValue))
		})

		c.stop("n2")
		c.removeFromInSync("n2")
		c.wipe("n2")
		c.start("n2")
		waittest.Eventually(t, "n2 in sync again", c.isFullyReplicated)
		if got := c.metric("n2", "holdfast_snapshots_total", "in", "done"); got == 0 {
			t.Error("n2 received no snapshot")
		}

		c.makePrimary("n2")
		c.checkLarge("n2", "big-", 200)
	})
}

// Writes continue while snapshots and entries go to a node whose connections break repeatedly.
func TestWipedNodeIsRebuiltWhileConnectionsBreak(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 3, 8, smallLimits)
		c.putLarge("big-", 100)
		c.stop("n2")
		c.removeFromInSync("n2")
		c.wipe("n2")

		for _, from := range []string{"n1", "n3"} { // so the copies take time
			c.network.Throttle(from, "n2", 200<<10)
			c.network.Delay(from, "n2", 10*time.Millisecond)
		}
		c.start("n2")

		var writing sync.WaitGroup
		writing.Go(func() {
			for i := range 100 {
				time.Sleep(5 * time.Millisecond) //nolint:forbidigo // virtual time
				if status, body := c.do("n1", http.MethodPut, fmt.Sprintf("more-%d", i), largeValue); status/100 != 2 {
					t.Errorf("put more-%d: got %d %s, want 2xx", i, status, body)
				}
			}
		})

		checks := 0
		waittest.Eventually(t, "n2 in sync again", func() bool {
			checks++
			if checks%20 == 0 && checks < 300 {
				c.network.Break("n1", "n2")
				c.network.Break("n3", "n2")
			}
			return c.isFullyReplicated()
		})
		writing.Wait()
		if checks < 100 {
			t.Errorf("n2 was in sync after %d breaks, want at least 5", checks/20)
		}

		c.makePrimary("n2")
		c.checkLarge("n2", "big-", 100)
		c.checkLarge("n2", "more-", 100)
	})
}

func TestAllNodesRestart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 8)
		all := []partition.NodeID{"n1", "n2", "n3"}
		c.putAll(0, 40, all...)
		for _, id := range all {
			c.stop(id)
		}
		var starting sync.WaitGroup
		for _, id := range all {
			starting.Go(func() { c.start(id) })
		}
		starting.Wait()
		c.checkAll(0, 40, all...)
		c.putAll(40, 60, all...)
	})
}

// An operator recovers the partitions from a replica that lacks writes. The other replicas have
// these writes on disk. They learn of the new lineage, restart, and must not bring the writes back.
func TestUnsafeRecoveryRemovesLostWritesEverywhere(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 3, 4, smallLimits)
		c.putLarge("kept-", 20)
		c.stop("n3")
		c.removeFromInSync("n3")
		c.putLarge("lost-", 100)

		c.stop("n1")
		c.stop("n2")
		c.coordinators.changeMap(func(m *partition.Map) {
			for i := range m.Partitions {
				n3, _ := m.Node("n3")
				p := nextConfiguration(m, m.Partitions[i], "n3", []partition.Replica{{Node: "n3", Store: n3.Store}})
				p.Lineage++
				m.Partitions[i] = p
			}
		})

		for _, id := range []partition.NodeID{"n1", "n2"} {
			c.start(id) // the node gets the map, but no data, because n3 is down
			n := c.nodes[id]
			waittest.Eventually(t, "the new epochs adopted by "+string(id), func() bool {
				return !slices.ContainsFunc(c.coordinators.currentMap().Partitions, func(p partition.Configuration) bool {
					a, ok := n.replicas.published.ReadStale(&replica.Operation{Action: replica.Get, Partition: p.ID, Key: []byte("k")})
					return !ok || a.Epoch != p.Epoch
				})
			})
			c.stop(id)
		}

		all := []partition.NodeID{"n1", "n2", "n3"}
		for _, id := range all {
			c.start(id)
		}
		waittest.Eventually(t, "all replicas in sync again", c.isFullyReplicated)

		for _, id := range all {
			c.makePrimary(id)
			c.checkLarge(id, "kept-", 20)
			for i := range 100 {
				if status, _ := c.do(id, http.MethodGet, fmt.Sprint("lost-", i), nil); status != http.StatusNotFound {
					t.Fatalf("get lost-%d at %s: got %d, want 404", i, id, status)
				}
			}
		}
	})
}
