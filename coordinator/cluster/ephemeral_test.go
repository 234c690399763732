package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
)

const ephemeralPartitions = 16

// newEphemeralCluster starts coordinators for servers without stores, and three such servers. Each
// partition is on one of them.
func newEphemeralCluster(t *testing.T) (*coordinatortest.Group, []*cluster.Client) {
	t.Helper()
	g := coordinatortest.New(t, 3)
	g.Configure = func(c *coordinator.Config) {
		c.Application = "cache"
		c.Settings = partition.Settings{Partitions: ephemeralPartitions, ReplicationFactor: 1, ExpectNodes: 3, Ephemeral: true}
	}
	g.Start()
	nodes := make([]*cluster.Client, 3)
	for i := range nodes {
		nodes[i] = join(t, ephemeralConfig(g, fmt.Sprintf("n%d", i+1), "host"))
	}
	waitPlaced(t, nodes...)
	return g, nodes
}

// ephemeralConfig returns the configuration of a server at a new address.
func ephemeralConfig(g *coordinatortest.Group, id, address string) cluster.Config {
	c := g.ClusterConfig(partition.NodeID(id))
	c.Application = "cache"
	c.NothingToCopy = true
	c.Network = g.Host(id + address)
	c.Services = map[string]string{"cache": id + address + ":80"}
	return c
}

// countPrimaries returns how many partitions have a primary among the nodes, by their own view.
func countPrimaries(t *testing.T, nodes ...*cluster.Client) (n int) {
	t.Helper()
	for _, c := range nodes {
		for id := range partition.ID(ephemeralPartitions) {
			if p, err := c.GetPartitionByID(id); err == nil && c.IsPrimary(p) {
				n++
			}
		}
	}
	return n
}

func TestPartitionsOfExitedServerStartEmpty(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, nodes := newEphemeralCluster(t)
		lineages := map[partition.ID]uint32{}
		for _, p := range nodes[0].GetPartitionsForNode("n1") {
			lineages[p.Number] = p.Configuration.Lineage
		}
		if len(lineages) == 0 {
			t.Fatal("n1 has no partition")
		}

		for _, id := range g.IDs {
			g.Network.CutBoth("n1host", id)
		}
		began := time.Now()
		coordinatortest.Eventually(t, "partitions on n2 and n3", func() bool {
			others := countPrimaries(t, nodes[1:]...)
			if others > ephemeralPartitions-len(lineages) && countPrimaries(t, nodes[0]) > 0 {
				t.Error("a partition started empty while its server could still act as primary")
			}
			return others == ephemeralPartitions
		})
		t.Logf("%d partitions had no primary for %v", len(lineages), time.Since(began))

		for id, lineage := range lineages {
			if p := partitionOf(t, nodes[1], id); p.Configuration.Lineage == lineage {
				t.Errorf("%v started empty with the same lineage", id)
			}
		}

		g.Network.HealAll()
		coordinatortest.Eventually(t, "n1 to be fenced", func() bool { return errors.Is(nodes[0].Fenced(), cluster.ErrFenced) })
	})
}

// An operator may restart all servers of a deployment at once, and each gets another address.
func TestAllServersRestartAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, nodes := newEphemeralCluster(t)
		for _, c := range nodes {
			for _, id := range g.IDs { // a killed process says nothing
				g.Network.CutBoth(string(c.NodeID())+"host", id)
			}
		}

		began := time.Now()
		next := make([]*cluster.Client, 3)
		joined := make(chan struct{})
		for i := range next {
			go func() {
				defer func() { joined <- struct{}{} }()
				next[i] = join(t, ephemeralConfig(g, fmt.Sprintf("n%d", i+1), "next"))
			}()
		}
		for range next {
			<-joined
		}

		coordinatortest.Eventually(t, "all primaries", func() bool { return countPrimaries(t, next...) == ephemeralPartitions })
		t.Logf("ready after %v", time.Since(began))
		for _, c := range next {
			if n := countPrimaries(t, c); n < 5 || n > 6 {
				t.Errorf("%s has %d partitions, want 5 or 6", c.NodeID(), n)
			}
		}
	})
}

// A server that exits cleanly need not wait for its lease when it starts again.
func TestRestartAfterCloseIsQuick(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, nodes := newEphemeralCluster(t)
		ctx, cancel := context.WithTimeout(t.Context(), coordinatortest.Timeout)
		defer cancel()
		if err := nodes[0].Leave(ctx); err != nil {
			t.Error(err)
		}
		began := time.Now()
		again := join(t, ephemeralConfig(g, "n1", "next"))
		t.Logf("joined again after %v", time.Since(began))
		coordinatortest.Eventually(t, "all primaries", func() bool { return countPrimaries(t, again, nodes[1], nodes[2]) == ephemeralPartitions })
	})
}

// In a rolling restart, the next server may have the only replica of a partition until another one has
// copied it.
func TestWaitReadyWaitsForMissingReplicas(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		g.Configure = func(c *coordinator.Config) {
			c.Application = "cache"
			c.Settings = partition.Settings{Partitions: 16, ReplicationFactor: 2, MinInSync: 1, ExpectNodes: 3, Ephemeral: true}
		}
		g.Start()

		nodes := make([]*cluster.Client, 3)
		for i := range nodes {
			nodes[i] = join(t, ephemeralConfig(g, fmt.Sprintf("n%d", i+1), "host"))
		}

		ctx, cancel := context.WithTimeout(t.Context(), coordinatortest.Timeout)
		defer cancel()
		for i, c := range nodes {
			if err := errors.Join(c.WaitReady(ctx), c.Leave(ctx)); err != nil {
				t.Fatal(err)
			}

			nodes[i] = join(t, ephemeralConfig(g, fmt.Sprintf("n%d", i+1), "next"))
			if err := nodes[i].WaitReady(ctx); err != nil {
				t.Fatal(err)
			}
			for _, p := range nodes[i].Map().Partitions {
				if len(p.Replicas) < 2 {
					t.Fatalf("after the restart of n%d, WaitReady returned while %v had the replicas %v, want two", i+1, p.ID, p.Replicas)
				}
			}
		}
	})
}

func TestEphemeralClusterRejectsStores(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, _ := newEphemeralCluster(t)
		c := ephemeralConfig(g, "n4", "host")
		c.Protocol.Store = 9
		c.Protocol.Incarnation = partition.Incarnation{Number: 1, ID: 1}
		ctx, cancel := context.WithTimeout(t.Context(), coordinatortest.Timeout)
		defer cancel()
		if client, err := cluster.Join(ctx, c); !errors.Is(err, cluster.ErrFenced) {
			t.Errorf("got %v, %v, want a rejection", client, err)
		}
	})
}

// Two processes may be started with one ID by mistake. They must not alternate.
func TestSecondServerWithSameIDWaits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, nodes := newEphemeralCluster(t)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if _, err := cluster.Join(ctx, ephemeralConfig(g, "n1", "copy")); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want the second server to wait", err)
		} else {
			t.Log(err)
		}
		if err := nodes[0].Fenced(); err != nil {
			t.Errorf("the first server is fenced: %v", err)
		}
	})
}

// A restarted server waits until the lease of its earlier incarnation has expired. Its attempts must not
// fill Raft's log: after a power failure, all servers wait at the same time.
func TestWaitingServerCommitsNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, _ := newEphemeralCluster(t)
		for _, id := range g.IDs {
			g.Network.CutBoth("n1host", id)
		}
		join(t, ephemeralConfig(g, "n1", "other"))

		for _, id := range g.IDs {
			w := httptest.NewRecorder()
			g.Coordinator(id).Handler().ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/metrics", nil))
			for line := range strings.Lines(w.Body.String()) {
				var rejected int
				if _, value, found := strings.Cut(line, `outcome="rejected"} `); found && strings.Contains(line, "commits_total") {
					if _, err := fmt.Sscan(value, &rejected); err != nil || rejected > 5 {
						t.Errorf("%s committed %d rejected commands (%v), want almost none", id, rejected, err)
					}
				}
			}
		}
	})
}
