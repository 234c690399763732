package dataplane

import (
	"crypto/rand"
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

// The acknowledgements of n3 are slow. Its primary reports that, and removes it from the in-sync
// set. When n3 is fast again, it returns.
func TestSlowNodeIsReportedAndRemoved(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 3, 1, func(c *Config) {
			c.Timings = replica.DefaultTimings()
			c.Timings.SlowReplicaAfter = time.Second
			c.Timings.SteadyAfter = 2 * time.Second
		})
		c.coordinators.changeMap(func(m *partition.Map) {
			p := &m.Partitions[0]
			p.Epoch++
			p.Primary = "n1"
		})

		put := func() int {
			status, _ := c.do("n1", http.MethodPut, "key", []byte("v"))
			return status
		}
		waittest.Eventually(t, "writes accepted by n1", func() bool { return put()/100 == 2 })
		isInSync := func() bool {
			p, _ := c.coordinators.currentMap().Partition(0)
			return p.InSync("n3")
		}

		c.network.Delay("n3", "n1", 400*time.Millisecond)
		waittest.Eventually(t, "n3 reported as slow and removed", func() bool {
			put()
			return slices.Equal(c.nodes["n1"].heartbeat().SlowNodes, []partition.NodeID{"n3"}) && c.metric("n1", "holdfast_slow_nodes") == 1 && !isInSync()
		})

		c.network.Delay("n3", "n1", 0)
		waittest.Eventually(t, "n3 in sync again", func() bool {
			put()
			return isInSync() && len(c.nodes["n1"].heartbeat().SlowNodes) == 0
		})
	})
}

// No write shows that the network of n3 is slow, but the beacons do. The reports last as long as the delay, so the
// coordinators do not return the primaries of n3 whenever the clients pause.
func TestSlowNetworkIsReportedWithoutWrites(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const steadyAfter = 2 * time.Second
		c := newConfiguredCluster(t, 3, 3, func(c *Config) {
			c.Timings = replica.DefaultTimings()
			c.Timings.SlowReplicaAfter = 2 * time.Second
			c.Timings.SteadyAfter = steadyAfter
		})
		ids := []partition.NodeID{"n1", "n2", "n3"}
		c.coordinators.changeMap(func(m *partition.Map) {
			for i, id := range ids {
				m.Partitions[i].Epoch++
				m.Partitions[i].Primary = id
			}
		})

		delay := func(by time.Duration) {
			for _, other := range []string{"n1", "n2"} {
				c.network.Delay(other, "n3", by)
				c.network.Delay("n3", other, by)
			}
		}
		reports := func() string {
			var all [][]partition.NodeID
			for _, id := range ids {
				all = append(all, c.nodes[id].heartbeat().SlowNodes)
			}
			return fmt.Sprint(all)
		}
		const want = "[[n3] [n3] []]"

		delay(150 * time.Millisecond)
		waittest.Eventually(t, "n3 reported by n1 and n2", func() bool { return reports() == want })

		<-time.After(2 * steadyAfter)
		if got := reports(); got != want {
			t.Errorf("got the reports %s while the delay lasts, want %s", got, want)
		}

		delay(0)
		waittest.Eventually(t, "no reports", func() bool { return reports() == "[[] [] []]" })
	})
}

// Partition 1 has too few writes to show that n3 is slow. Its executor group learns that from the group of partition 0.
func TestExecutorGroupsShareSlowNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 3, 2, func(c *Config) { c.Executors = 2 })
		c.coordinators.changeMap(func(m *partition.Map) {
			for i := range m.Partitions {
				m.Partitions[i].Epoch++
				m.Partitions[i].Primary = "n1"
			}
		})

		put := func(id partition.ID) bool {
			status, _ := c.do("n1", http.MethodPut, keyOf(id, 2, 0), []byte("v"))
			return status/100 == 2
		}
		isRemoved := func(id partition.ID) bool { return !c.coordinators.currentMap().Partitions[id].InSync("n3") }
		waittest.Eventually(t, "writes accepted by n1", func() bool { return put(0) && put(1) })

		c.network.Delay("n3", "n1", 400*time.Millisecond)
		waittest.Eventually(t, "n3 removed from partition 0", func() bool { return put(0) && isRemoved(0) })
		put(1)
		waittest.Eventually(t, "n3 removed from partition 1", func() bool { return isRemoved(1) })
	})
}

// keyOf returns the n-th key of a partition.
func keyOf(id partition.ID, partitions, n int) string {
	for i := 0; ; i++ {
		if k := fmt.Sprintf("k-%d-%d", n, i); partition.Of([]byte(k), partitions) == id {
			return k
		}
	}
}

// Clients write faster than the link to a learner can carry. The primary pauses the learner and
// retries, and rejects no write for it. When the link is fast again, the learner catches up
// (K1).
func TestNoWriteIsRejectedForASlowLearner(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 4, 2, func(c *Config) {
			c.MemtableSize = 256 << 10
			c.WALRetention = 256 << 10
			c.LearnerMemory = 1536 << 10
			c.Timings = replica.DefaultTimings()
			c.Timings.ReadmitBackoff = time.Second
		})

		place := func(learners ...partition.NodeID) {
			c.coordinators.changeMap(func(m *partition.Map) {
				for i := range m.Partitions {
					p := &m.Partitions[i]
					p.Epoch++
					p.Primary = "n1"
					p.Replicas = nil
					p.Learners = nil
					for _, n := range m.Nodes[:3] {
						p.Replicas = append(p.Replicas, partition.Replica{Node: n.ID, Store: n.Store})
					}
				}
				for _, id := range learners {
					n, _ := m.Node(id)
					m.Partitions[0].Learners = append(m.Partitions[0].Learners, partition.Replica{Node: id, Store: n.Store})
				}
			})
		}

		place()
		put := func(key string, value string) int {
			status, _ := c.do("n1", http.MethodPut, key, []byte(value))
			return status
		}
		waittest.Eventually(t, "writes accepted by both partitions", func() bool {
			return put(keyOf(0, 2, 0), "v")/100 == 2 && put(keyOf(1, 2, 0), "v")/100 == 2
		})

		// The learner has much to copy from the start. Otherwise it could get in sync before the first
		// writes, and n4 would then be removed as a slow node.
		random := make([]byte, 8<<10) // random bytes cannot be compressed
		_, _ = rand.Read(random)
		value := string(random)
		for i := range 40 {
			put(keyOf(0, 2, i), value)
		}

		c.network.Throttle("n1", "n4", 25<<10)
		place("n4")
		pauses := func() float64 { return c.metric("n1", "holdfast_learners_paused_total") }

		var writing sync.WaitGroup
		for w := range 4 {
			writing.Go(func() {
				for i := 0; i < 2000 && (i%20 > 0 || pauses() < 2) && !t.Failed(); i++ {
					time.Sleep(20 * time.Millisecond) //nolint:forbidigo // virtual time
					if s := put(keyOf(partition.ID(i%2), 2, w*10+i%10), value); s/100 != 2 {
						t.Errorf("put: got %d, want 2xx", s)
					}
				}
			})
		}
		writing.Wait()
		if got := pauses(); got < 2 {
			t.Errorf("learner was paused %v times, want at least 2", got)
		}

		c.network.Throttle("n1", "n4", 0)
		waittest.Eventually(t, "n4 in sync", func() bool {
			p, _ := c.coordinators.currentMap().Partition(0)
			return p.InSync("n4")
		})
	})
}
