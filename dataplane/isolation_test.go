package dataplane

import (
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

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
		if _, got := c.request(n, http.MethodGet, "/v1/kv/k", nil); got != "clean" || n.published.MayReadAny(n.cfg.Clock()) {
			t.Fatalf("got %q, want the value from a stranded primary", got)
		}
		c.wantIsolated()
	})
}
