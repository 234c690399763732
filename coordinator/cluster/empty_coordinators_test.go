package cluster_test

import (
	"encoding/json"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// restartEmptied starts a cluster with one node and restarts all coordinators with empty
// data directories. They listen for that time before they create a new cluster.
func restartEmptied(t *testing.T, listen time.Duration, before func(*coordinatortest.Group)) (*coordinatortest.Group, *cluster.Client, cluster.Config) {
	t.Helper()
	g := coordinatortest.New(t, 3)
	g.Settings = partition.Settings{Partitions: 1, ReplicationFactor: 1, ExpectNodes: 2}
	g.Start()
	c := config(g, 1)
	n := join(t, c)
	g.Stop(g.IDs...)
	for _, id := range g.IDs {
		g.RemoveDataDir(id)
	}
	g.Configure = func(c *coordinator.Config) { c.Timings.BootstrapDelay = listen }
	if before != nil {
		before(g)
	}
	g.Start()
	return g, n, c
}

// clusterSeenBy returns the response of a coordinator to /v1/cluster.
func clusterSeenBy(t *testing.T, c *coordinator.Coordinator) (out mapjson.Cluster) {
	t.Helper()
	r, err := memnet.NewHTTPClient().Get("http://" + c.HTTPAddr() + "/v1/cluster")
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	if err := json.NewDecoder(r.Body).Decode(&out); err != nil {
		t.Fatal(err)
	}
	return out
}

// Coordinators with empty directories must not create a new cluster while nodes of the old
// one call them.
func TestEmptyCoordinatorsRespectOldCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, n, c := restartEmptied(t, 4*time.Second, nil)
		old := n.Map().ClusterID
		for _, id := range g.IDs {
			coordinatortest.Eventually(t, id+" to say why it creates no cluster", func() bool {
				text := clusterSeenBy(t, g.Coordinator(id)).BootstrapBlocked
				return strings.Contains(text, "n1") && strings.Contains(text, old) && strings.Contains(text, "Put the coordinators' directories back")
			})
		}

		begin := time.Now()
		coordinatortest.Eventually(t, "the end of BootstrapDelay", func() bool {
			for _, id := range g.IDs {
				if m := g.Coordinator(id).Map(); m.ClusterID != "" {
					t.Fatalf("%s has created cluster %s, want none", id, m.ClusterID)
				}
			}
			return time.Since(begin) > 5*time.Second
		})

		// The node reaches only c3, which tells the others.
		g.Network.CutBoth("n1", "c1")
		g.Network.CutBoth("n1", "c2")
		g.Stop("c1", "c2")
		g.Start("c1", "c2")
		coordinatortest.Eventually(t, "c1 to know the node", func() bool {
			return strings.Contains(clusterSeenBy(t, g.Coordinator("c1")).BootstrapBlocked, "n1")
		})
		g.Heal()

		// The operator gives up the old cluster: the node restarts with an empty directory.
		if err := n.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		c.Protocol.Store = 500
		c.Protocol.Incarnation = partition.Incarnation{Number: 1, ID: 6}
		n = join(t, c)
		if n.Map().ClusterID == old {
			t.Error("the node is in the old cluster, want a new one")
		}
		if version := n.Map().Version; version > 20 {
			t.Errorf("got map version %d: the leader has written to Raft's log while it waited", version)
		}
		if blocked := clusterSeenBy(t, g.Leader()).BootstrapBlocked; blocked != "" {
			t.Errorf("BootstrapBlocked = %q after the cluster was created", blocked)
		}
	})
}

// A node of the old cluster returns after the new one was created. It keeps its map, and
// both sides report the mismatch.
func TestForeignNodeIsRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, n, _ := restartEmptied(t, time.Millisecond, func(g *coordinatortest.Group) { g.CutOff("n1", coordinatortest.Both) })
		leader := g.Leader()

		if err := n.Err(); err != nil {
			t.Errorf("Err() = %v while no coordinator is reachable, want nil", err)
		}

		g.Heal()
		coordinatortest.Eventually(t, "the node to be rejected", func() bool {
			err := n.Err()
			return err != nil && strings.Contains(err.Error(), "another cluster")
		})
		if m := n.Map(); m.ClusterID == leader.Map().ClusterID || n.Fenced() != nil {
			t.Errorf("the node has the map of cluster %s and Fenced() = %v, want its old map and nil", m.ClusterID, n.Fenced())
		}

		coordinatortest.Eventually(t, "the coordinators to report the node", func() bool {
			s := clusterSeenBy(t, leader).ForeignNodes
			return len(s) == 1 && s[0].Node == "n1" && s[0].ClusterID == n.Map().ClusterID
		})
		if _, known := leader.Map().Node("n1"); known {
			t.Error("the new cluster has the node, want it rejected")
		}
	})
}

// If enough new nodes call, the coordinators do not wait for nodes of an older cluster.
func TestNewClusterIsCreatedAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Settings = partition.Settings{Partitions: 1, ReplicationFactor: 1, ExpectNodes: 1}
		g.Configure = func(c *coordinator.Config) { c.Timings.BootstrapDelay = time.Hour }
		g.Start()
		n := join(t, config(g, 1))
		coordinatortest.Eventually(t, "the placement", func() bool { return n.Map().Placed() })
	})
}
