package dataplane

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/executor"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// blockingHandler blocks every goroutine that logs an error, until release is closed.
type blockingHandler struct {
	slog.Handler
	blocked, release chan struct{}
}

func (h blockingHandler) Enabled(_ context.Context, level slog.Level) bool {
	if level == slog.LevelError {
		select {
		case h.blocked <- struct{}{}:
		default:
		}
		<-h.release
	}
	return false
}

func TestStuckExecutorFailsProbes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := blockingHandler{slog.DiscardHandler, make(chan struct{}, 1), make(chan struct{})}
		c := newConfiguredCluster(t, 1, 1, func(c *Config) {
			smallLimits(c)
			c.ScrubRate = 1 << 30
			c.Logger = slog.New(h)
		})
		n := c.node("n1")

		wantAfter := func(d time.Duration, want int) {
			t.Helper()
			<-time.After(d)
			for _, probe := range []string{"/livez", "/readyz"} {
				if status, body := c.request(n, http.MethodGet, probe, nil); status != want {
					t.Errorf("%s: got %d %s, want %d", probe, status, body, want)
				}
			}
			if got := n.heartbeat().Stuck; got != (want != http.StatusOK) {
				t.Errorf("heartbeat: got Stuck %t beside probes with %d", got, want)
			}
		}

		c.putLarge("large", 100)
		wantAfter(2*executor.StuckAfter, http.StatusOK)

		c.corruptFiles("n1", []byte("larg")) // the executor logs the corruption
		<-h.blocked
		wantAfter(executor.StuckAfter-time.Second, http.StatusOK)
		wantAfter(2*time.Second, http.StatusServiceUnavailable)

		close(h.release)
		wantAfter(time.Second, http.StatusOK)
	})
}

// replicasOn returns one replica for each node.
func replicasOn(nodes ...partition.NodeID) (list []partition.Replica) {
	for _, n := range nodes {
		list = append(list, partition.Replica{Node: n})
	}
	return list
}

// Each partition that the node had at its start must have been in sync once.
func TestNodeIsReadyAfterCatchUp(t *testing.T) {
	t.Parallel()
	on := replicasOn
	serving := false
	m := &partition.Map{Settings: partition.Settings{MinInSync: 2}, Nodes: []partition.Node{{ID: "n1"}}, Partitions: []partition.Configuration{
		{ID: 0, MinInSync: 2, Primary: "n2", Replicas: on("n2", "n3"), Learners: on("n1")},
		{ID: 1, MinInSync: 2, Primary: "n1", Replicas: on("n1", "n2")},
		{ID: 2, MinInSync: 2, Primary: "n2", Replicas: on("n2", "n3")},
	}}
	var c catchUp
	c.begin(m, "n1")

	check := func(wantReady bool, when string) {
		t.Helper()
		serves := func(*partition.Configuration) bool { return serving }
		if err := c.advance(m, "n1", serves); (err == nil) != wantReady {
			t.Errorf("%s: got %v, want ready %t", when, err, wantReady)
		}
	}

	check(false, "learner of one partition, other one not served")
	serving = true
	check(false, "learner of one partition")

	m.Partitions[0].Replicas = on("n1", "n2")
	m.Partitions[0].Learners = nil
	m.Partitions[0].Primary = ""
	check(false, "partition without a primary")
	m.Partitions[0].Primary = "n2"
	m.Partitions[0].Replicas = on("n1")
	check(false, "partition with too few replicas in sync")
	m.Partitions[0].Replicas = on("n1", "n2")
	check(true, "all partitions in sync")

	m.Partitions[0].Replicas = on("n2", "n3")
	m.Partitions[0].Learners = on("n1")
	m.Partitions[2].Learners = on("n1")
	check(true, "learner again later, and of another partition")

	m.Nodes[0].Membership = partition.Removing
	check(false, "node being removed")
	m.Nodes = nil
	check(false, "node not in the map")
}

// All nodes stopped. The first one that starts is in sync in the map, but serves nothing without
// the primaries.
func TestNodeWithoutPrimariesIsNotReady(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1)
		all := []partition.NodeID{"n1", "n2", "n3"}

		allNodes := func(check func(*backend) error) func() bool {
			return func() bool {
				for _, id := range all {
					if check(c.nodes[id].backend) != nil {
						return false
					}
				}
				return true
			}
		}

		waittest.Eventually(t, "all nodes in sync", allNodes((*backend).InSync))
		m := c.nodes["n1"].backend.Map()
		first := all[0]
		primary := m.Partitions[0].Primary
		if primary == first {
			first = all[1]
		}

		c.stop(primary)
		waittest.Eventually(t, "a secondary without its primary not in sync", func() bool { return c.nodes[first].backend.InSync() != nil })

		for _, id := range all {
			if id != primary {
				c.stop(id)
			}
		}
		c.start(first)
		if err := c.nodes[first].backend.Ready(); err == nil {
			t.Errorf("%s is ready without %s, its primary", first, primary)
		}

		for _, id := range all {
			if id != first {
				c.start(id)
			}
		}
		waittest.Eventually(t, "all nodes ready", allNodes((*backend).Ready))
	})
}

// A node may stop only if every partition has one replica more than it needs.
func TestCheckRedundancy(t *testing.T) {
	t.Parallel()
	on := replicasOn
	serves := true
	settings := partition.Settings{MinInSync: 2, ReplicationFactor: 3}
	m := &partition.Map{Settings: settings, Nodes: make([]partition.Node, 4), Partitions: []partition.Configuration{
		{ID: 0, MinInSync: 2, Primary: "n1", Replicas: on("n1", "n2", "n3")},
		{ID: 1, MinInSync: 2, Primary: "n2", Replicas: on("n2", "n3", "n4")},
	}}

	check := func(want bool, when string, suspected ...partition.NodeID) {
		t.Helper()
		if err := checkRedundancy(m, "n1", suspected, func(*partition.Configuration) bool { return serves }); (err == nil) != want {
			t.Errorf("%s: got %v, want redundancy %t", when, err, want)
		}
	}

	check(true, "all replicas in sync")
	check(false, "replica of another partition suspected", "n4")
	serves = false
	check(false, "partitions not served")
	serves = true

	m.Partitions[1].Learners = on("n1")
	check(true, "learner of a fully replicated partition, as in a move")
	m.Partitions[1].Replicas = on("n2", "n3")
	check(false, "learner of a partition that lacks a replica")
	m.Partitions[1].Primary = ""
	check(false, "partition without a primary")

	m.Partitions = []partition.Configuration{{MinInSync: 2, Primary: "n1", Replicas: on("n1", "n2")}}
	m.Nodes = m.Nodes[:2]
	check(true, "fewer nodes than the replication factor")
}

// cutOff drops all traffic between some nodes and the others.
func (c *testCluster) cutOff(some ...partition.NodeID) {
	for other := range c.nodes {
		for _, id := range some {
			if !slices.Contains(some, other) {
				c.network.CutBoth(string(id), string(other))
			}
		}
	}
}

// wantIsolated checks on both protocols that exactly these nodes are isolated.
func (c *testCluster) wantIsolated(isolated ...partition.NodeID) {
	c.t.Helper()
	for id, n := range c.nodes {
		want := []string{"ready\n", "holdfast_ready:1", "cluster_state:ok", "PONG"}
		if slices.Contains(isolated, id) {
			want = []string{"is isolated", "holdfast_ready:0", "cluster_state:fail", "CLUSTERDOWN"}
		}
		if _, got := c.request(n, http.MethodGet, "/readyz", nil); !strings.Contains(got, want[0]) {
			c.t.Fatalf("/readyz of %s: got %q, want %q", id, got, want[0])
		}
		conn := c.dialRedisAddr(n.RedisClusterAddr())
		for i, command := range []string{"INFO server", "CLUSTER INFO", "PING"} {
			if got, err := conn.Do(strings.Fields(command)...); err != nil || !strings.Contains(got.String(), want[i+1]) {
				c.t.Fatalf("%s at %s: got %v, %v, want %s", command, id, got, err, want[i+1])
			}
		}
	}
}

func newReadyCluster(t *testing.T, nodes, partitions int) *testCluster {
	t.Helper()
	c := newConfiguredCluster(t, nodes, partitions, func(c *Config) { c.RedisAddr = "127.0.0.1:0" })
	<-time.After(3 * time.Second)
	c.wantIsolated()
	return c
}

func TestIsolatedNodesAreNotReady(t *testing.T) {
	t.Parallel()
	for _, some := range [][]partition.NodeID{{"n5"}, {"n4", "n5"}} { // the two still reach each other
		synctest.Test(t, func(t *testing.T) {
			c := newReadyCluster(t, 5, 4)
			c.coordinators.isDown.Store(true) // the nodes that are cut off must not remove the others
			c.cutOff(some...)
			for _, id := range some {
				c.removeFromInSync(id)
			}
			<-time.After(8 * time.Second)
			c.wantIsolated(some...)
			c.network.HealAll()
			<-time.After(5 * time.Second)
			c.wantIsolated()
		})
	}
}

func TestFailuresOfOthersLeaveNodeReady(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newReadyCluster(t, 4, 1) // one node has no replica
		staysReady := func(seconds int) {
			for range seconds {
				<-time.After(time.Second)
				c.wantIsolated()
			}
		}

		c.coordinators.isDown.Store(true)
		staysReady(8)
		c.coordinators.isDown.Store(false)

		primary := c.node("n1").cluster.Map().Partitions[0].Primary
		c.stop(primary)
		staysReady(2)
		c.removeFromInSync(primary)
		staysReady(8)
	})
}

// Without coordinators, n1 and n2 are connected primaries without leases.
func TestIsolatedNodeClosesConnections(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newReadyCluster(t, 3, 4)
		c.coordinators.isDown.Store(true)
		c.cutOff("n3")
		<-time.After(8 * time.Second)
		c.wantIsolated("n1", "n2", "n3")

		response, err := c.client.Get("http://" + c.node("n3").HTTPAddr() + "/v1/kv/k?timeout=1s")
		if err != nil || !response.Close {
			t.Fatalf("got %+v, %v, want a response that closes the connection", response, err)
		}
		response.Body.Close()

		conn := c.dialRedis("n3")
		if got, err := conn.Do("GET", "k"); err != nil || got.Code() != "TRYAGAIN" {
			t.Fatalf("got %v, %v, want TRYAGAIN", got, err)
		}
		conn.SetReadDeadline(time.Now().Add(time.Second))
		if _, err := io.ReadAll(conn); err != nil {
			t.Errorf("got %v, want a closed connection", err)
		}
	})
}

func TestStrandedPrimaryLeavesNodeReady(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newReadyCluster(t, 3, 1)
		c.makePrimary("n2")
		c.do("n2", http.MethodPut, "k", []byte("clean"))
		<-time.After(time.Second)
		c.stop("n2")
		c.stop("n3")
		c.removeFromInSync("n3")
		c.removeFromInSync("n2")
		<-time.After(10 * time.Second)
		n := c.node("n1")
		if _, got := c.request(n, http.MethodGet, "/v1/kv/k", nil); got != "clean" || n.replicas.published.MayReadAny(n.cfg.Clock()) {
			t.Fatalf("got %q, want the value from a stranded primary", got)
		}
		c.wantIsolated()
	})
}
