package coordinator_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
)

// crash stops a coordinator as the death of its process does: it does not hand leadership over.
func crash(c *coordinator.Coordinator) {
	now, end := context.WithCancel(context.Background())
	end()
	_ = c.Close(now)
}

// reportMedian reports the median and the longest of some durations.
func reportMedian(b *testing.B, durations []time.Duration) {
	slices.Sort(durations)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(durations[len(durations)/2].Milliseconds()), "ms-median")
	b.ReportMetric(float64(durations[len(durations)-1].Milliseconds()), "ms-longest")
}

// BenchmarkLeaderFailover measures how long the coordinators have no leader after the leader has crashed.
func BenchmarkLeaderFailover(b *testing.B) {
	for _, timeout := range []time.Duration{coordinator.DedicatedLeaderTimeout, time.Second} {
		b.Run(fmt.Sprint("LeaderTimeout=", timeout), func(b *testing.B) {
			g := coordinatortest.New(b, 3)
			g.Configure = func(c *coordinator.Config) { c.Timings.LeaderTimeout = timeout }
			g.Start()

			var durations []time.Duration
			for b.Loop() {
				leader := g.Leader()
				start := time.Now()
				crash(leader)
				g.Leader(leader.ID())
				durations = append(durations, time.Since(start))

				g.Stop(leader.ID())
				g.Start(leader.ID())
				coordinatortest.Eventually(b, "the coordinator to follow", func() bool { return g.Coordinator(leader.ID()).Ready() == nil })
			}
			reportMedian(b, durations)
		})
	}
}

// BenchmarkNodeFailover measures how long the partitions of a crashed node have no other primary. The node
// crashes alone, or together with the coordinator in its process.
func BenchmarkNodeFailover(b *testing.B) {
	for _, timeout := range []time.Duration{coordinator.DedicatedLeaderTimeout, time.Second} {
		for _, crashing := range []string{"node", "node+follower", "node+leader"} {
			b.Run(fmt.Sprint("LeaderTimeout=", timeout, "/", crashing), func(b *testing.B) { benchmarkNodeFailover(b, timeout, crashing) })
		}
	}
}

func benchmarkNodeFailover(b *testing.B, timeout time.Duration, crashing string) {
	g := coordinatortest.New(b, 3)
	g.Settings = partition.Settings{Partitions: 64, ReplicationFactor: 3}
	g.Configure = func(c *coordinator.Config) { c.Timings.LeaderTimeout = timeout }
	g.Start()

	nodes := map[string]*cluster.Client{} // by the ID of the coordinator in the same process
	join := func(id string) {
		config := g.ClusterConfig(partition.NodeID("node-" + id))
		config.NothingToCopy = true
		node, err := cluster.Join(b.Context(), config)
		if err != nil {
			b.Fatal(err)
		}
		nodes[id] = node
	}
	for _, id := range g.IDs {
		join(id)
	}
	defer func() {
		for _, node := range nodes {
			_ = node.Close(context.Background())
		}
	}()

	// A coordinator that has never heard from a node suspects it later. So each must have had a heartbeat
	// of every node, which sends four a second.
	waitHeartbeats := func() {
		coordinatortest.Eventually(b, "all nodes to be connected to all coordinators", func() bool {
			for _, node := range nodes {
				if slices.ContainsFunc(node.Status().Coordinators, func(c cluster.CoordinatorStatus) bool { return !c.Connected }) {
					return false
				}
			}
			return true
		})
		<-time.After(500 * time.Millisecond)
	}

	var durations []time.Duration
	for b.Loop() {
		waitHeartbeats()
		leader := g.Leader().ID()
		id := leader
		if crashing != "node+leader" {
			id = others(g, leader)[0]
		}
		watcher := nodes[others(g, id)[0]]
		victim := nodes[id].NodeID()
		coordinatortest.Eventually(b, "the node to be a primary, and all replicas to be in sync", func() bool {
			m := watcher.Map()
			return m.Placed() && !slices.ContainsFunc(m.Partitions, func(p partition.Configuration) bool { return len(p.Replicas) < 3 }) &&
				slices.ContainsFunc(m.Partitions, func(p partition.Configuration) bool { return p.Primary == victim })
		})

		start := time.Now()
		if strings.Contains(crashing, "+") {
			crash(g.Coordinator(id))
		}
		_ = nodes[id].Close(b.Context()) // Close does not hand over
		coordinatortest.Eventually(b, "other primaries", func() bool {
			return !slices.ContainsFunc(watcher.Map().Partitions, func(p partition.Configuration) bool { return p.Primary == victim || p.Primary == "" })
		})
		durations = append(durations, time.Since(start))

		if strings.Contains(crashing, "+") {
			g.Stop(id)
			g.Start(id)
		}
		join(id)
	}

	reportMedian(b, durations)
}
