package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
)

// config returns the configuration of node n1, n2 and so on, with a store and addresses.
func config(g *coordinatortest.Group, n int) cluster.Config {
	id := fmt.Sprintf("n%d", n)
	c := g.ClusterConfig(partition.NodeID(id))
	c.HTTPAddr = id + ":7070"
	c.PeerAddr = id + ":7071"
	c.Protocol.Store = partition.StoreID(100 + n)
	c.Protocol.Incarnation = partition.Incarnation{Number: 1, ID: 1}
	return c
}

// join joins the cluster. The client is closed when the test ends.
func join(t *testing.T, c cluster.Config) *cluster.Client {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), coordinatortest.Timeout)
	defer cancel()
	joined, err := cluster.Join(ctx, c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = joined.Close(context.Background()) })
	return joined
}

// newCluster starts three coordinators and three nodes, and waits for the first placement.
func newCluster(t *testing.T) (*coordinatortest.Group, []*cluster.Client) {
	t.Helper()
	g := coordinatortest.New(t, 3)
	g.Start()
	var nodes []*cluster.Client
	for n := 1; n <= 3; n++ {
		nodes = append(nodes, join(t, config(g, n)))
	}
	waitPlaced(t, nodes...)
	return g, nodes
}

func waitPlaced(t *testing.T, nodes ...*cluster.Client) {
	t.Helper()
	coordinatortest.WaitPlaced(t, nodes...)
}

func TestJoinAndPlacement(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		m := nodes[0].Map()
		if err := m.Validate(); err != nil {
			t.Error(err)
		}
		if len(m.Nodes) != 3 || len(m.Partitions) != 8 {
			t.Fatalf("got %d nodes and %d partitions, want 3 and 8", len(m.Nodes), len(m.Partitions))
		}

		for _, c := range nodes {
			self, ok := c.Self()
			if !ok || self.IncarnationNumber != 1 {
				t.Errorf("Self() = %+v, %t, want incarnation 1", self, ok)
			}
		}

		p, err := nodes[0].GetPartition("some key")
		if err != nil {
			t.Fatalf("GetPartition: %v", err)
		}
		if want := p.Number.String(); p.ID != want {
			t.Fatalf("ID = %q, want %q", p.ID, want)
		}
		if p.Epoch != 1 {
			t.Fatalf("Epoch = %d, want 1", p.Epoch)
		}

		primaries := 0
		replicas := 0
		for _, c := range nodes {
			if c.IsPrimary(p) {
				primaries++
			}
			if c.IsReplica(p) {
				replicas++
			}
			if n := c.GetPrimary(p); n == nil || n.ID != p.Configuration.Primary {
				t.Errorf("GetPrimary = %+v, want %s", n, p.Configuration.Primary)
			}
			if got := c.GetReplicas(p); len(got) != 2 || slices.ContainsFunc(got, func(n *cluster.Node) bool { return n.ID == p.Configuration.Primary }) {
				t.Errorf("GetReplicas = %v, want the 2 secondaries", got)
			}
			if got := c.GetPartitionsForNode("n2"); len(got) != 8 {
				t.Errorf("n2 has %d partitions, want 8", len(got))
			}
		}
		if primaries != 1 || replicas != 2 {
			t.Errorf("got %d primaries and %d secondaries, want 1 and 2", primaries, replicas)
		}
	})
}

// A failed node is removed from all its partitions in one version of the map. When it
// returns, it becomes a learner of all of them.
func TestFailedNodeIsRemovedAndRejoins(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, nodes := newCluster(t)

		var mu sync.Mutex
		versions := map[uint64]int{} // number of partitions with n3 in sync, by version
		f, err := cluster.Follow(t.Context(), cluster.FollowConfig{
			Coordinators: g.PeerAddrs(), Network: g.Host("follower"), OnMap: func(m *partition.Map) {
				mu.Lock()
				defer mu.Unlock()
				for i := range m.Partitions {
					if m.Partitions[i].InSync("n3") {
						versions[m.Version]++
					}
				}
				versions[m.Version] += 0
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close(context.Background())

		_ = nodes[2].Close(t.Context())
		begin := time.Now()
		coordinatortest.Eventually(t, "the removal of n3", func() bool { return len(nodes[0].GetPartitionsForNode("n3")) == 0 })
		if took := time.Since(begin); took < 500*time.Millisecond {
			t.Errorf("removed after %v, want at least 500ms", took)
		}

		coordinatortest.Eventually(t, "the follower to see the removal", func() bool { return len(f.GetPartitionsForNode("n3")) == 0 })
		mu.Lock()
		for version, inSync := range versions {
			if inSync != 0 && inSync != 8 {
				t.Errorf("in version %d, n3 is in sync in %d of 8 partitions, want all or none", version, inSync)
			}
		}
		mu.Unlock()

		m := nodes[0].Map()
		for i := range m.Partitions {
			c := &m.Partitions[i]
			if c.Primary == "" || c.Primary == "n3" {
				t.Errorf("%v: got primary %q, want another node than n3", c.ID, c.Primary)
			}
			if len(c.Replicas) != 2 {
				t.Errorf("%v: got replicas %v, want 2", c.ID, partition.NodeIDs(c.Replicas))
			}
			if !c.IsLearner("n3") {
				t.Errorf("%v: got learners %v, want n3 among them", c.ID, partition.NodeIDs(c.Learners))
			}
		}
		coordinatortest.Eventually(t, "n3 to be suspected", func() bool { return slices.Contains(nodes[0].Status().Suspected, "n3") })

		// n3 returns with its disk. It is in sync once its hooks have run.
		back := config(g, 3)
		back.Protocol.AcceptedIncarnation = back.Protocol.Incarnation
		back.Protocol.Incarnation = partition.Incarnation{Number: 2, ID: 2}
		for i := range m.Partitions {
			c := &m.Partitions[i]
			back.Protocol.StoredReplicas = append(back.Protocol.StoredReplicas, cluster.StoredReplica{Partition: c.ID, Epoch: c.Epoch - 1, Lineage: c.Lineage})
		}

		c := join(t, back)
		calls := make(chan string, 100)
		c.OnPartitionChange(func(id string, from, to *cluster.Node) {
			if to.ID != "n3" || from.ID == "n3" {
				t.Errorf("%s: got a copy from %s to %s, want to n3 from another node", id, from.ID, to.ID)
			}
			calls <- id
		})

		coordinatortest.Eventually(t, "n3 to be in sync again", func() bool { return len(nodes[0].GetPartitionsForNode("n3")) == 8 })
		if len(calls) < 8 {
			t.Errorf("got %d hook calls, want one for each of 8 partitions", len(calls))
		}
	})
}

func TestFailedHookIsRetried(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, nodes := newCluster(t)
		_ = nodes[2].Close(t.Context())
		coordinatortest.Eventually(t, "the removal of n3", func() bool { return len(nodes[0].GetPartitionsForNode("n3")) == 0 })

		wiped := config(g, 3)
		wiped.Protocol.Store = 999 // an empty disk
		c := join(t, wiped)

		var mu sync.Mutex
		calls := map[partition.ID]int{}
		running := map[partition.ID]bool{}
		c.Protocol().OnCopy(func(ctx context.Context, e cluster.CopyEvent) error {
			mu.Lock()
			if running[e.Partition] {
				t.Errorf("two concurrent calls for %v", e.Partition)
			}
			running[e.Partition] = true
			calls[e.Partition]++
			n := calls[e.Partition]
			mu.Unlock()
			defer func() {
				mu.Lock()
				running[e.Partition] = false
				mu.Unlock()
			}()

			if p, err := c.GetPartitionByID(e.Partition); err != nil || c.IsReplica(p) {
				t.Errorf("%v: the node is a replica before its hook returned nil", e.Partition)
			}

			switch n {
			case 1:
				return errors.New("first call")
			case 2:
				panic("second call")
			}
			return nil
		})

		coordinatortest.Eventually(t, "n3 to be in sync again", func() bool { return len(nodes[0].GetPartitionsForNode("n3")) == 8 })
		mu.Lock()
		defer mu.Unlock()
		for id, n := range calls {
			if n < 3 {
				t.Errorf("%v: got %d calls, want at least 3", id, n)
			}
		}
	})
}

func TestMapSurvivesCoordinatorOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, nodes := newCluster(t)
		before := nodes[0].Map()

		g.Stop(g.IDs...)
		coordinatortest.Eventually(t, "the client to notice", func() bool { return nodes[0].Status().Leader == "" })
		if health := nodes[0].Health(); health.IsHealthy() {
			t.Errorf("no coordinator is reachable, but the cluster counts as healthy: %+v", health)
		}

		p, err := nodes[0].GetPartition("key")
		if err != nil {
			t.Fatalf("GetPartition without coordinators: %v", err)
		}
		if nodes[0].GetPrimary(p) == nil {
			t.Error("GetPrimary = nil, want the primary of the last map")
		}
		if got := nodes[0].Map(); got != before {
			t.Errorf("got another map with version %d, want the last one with version %d", got.Version, before.Version)
		}

		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		defer cancel()
		if err := nodes[0].WaitMap(ctx, before.Version); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("WaitMap = %v, want DeadlineExceeded", err)
		}

		g.Start("c1", "c2")
		cur, _ := before.Partition(0)
		change := partition.Change{Partition: 0, Epoch: cur.Epoch, Primary: cur.Primary, Replicas: cur.Replicas, Proposer: cur.Primary}
		coordinatortest.Eventually(t, "a new epoch", func() bool {
			cluster.Propose(nodes[0], change) // resending a change is harmless
			now, _ := nodes[0].Map().Partition(0)
			return now.Epoch == cur.Epoch+1
		})
	})
}

func TestStreamSwitchesCoordinator(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, nodes := newCluster(t)

		// n1 receives nothing from the two coordinators that do not lead.
		leader := g.Leader().ID()
		for _, id := range g.IDs {
			if id != leader {
				g.Network.Cut(id, "n1")
			}
		}

		changed := func() partition.Epoch { c, _ := nodes[0].Map().Partition(3); return c.Epoch }
		want := changed() + 1
		coordinatortest.Eventually(t, "n1 to see a change that n2 proposed", func() bool {
			cur, _ := nodes[1].Map().Partition(3)
			if cur.Epoch < want {
				cluster.Propose(nodes[1], partition.Change{Partition: 3, Epoch: cur.Epoch, Primary: cur.Primary, Replicas: cur.Replicas})
			}
			return changed() >= want
		})
	})
}

func TestJoinRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, _ := newCluster(t)

		for name, test := range map[string]struct {
			change func(*cluster.Config)
			want   string
		}{
			"other application": {func(c *cluster.Config) { c.Application = "other" }, "with --application other"},
			"other cluster":     {func(c *cluster.Config) { c.Protocol.ClusterID = "0123" }, "cluster 0123"},
			"ID of another node": {func(c *cluster.Config) {
				c.NodeID = "n2"
				c.Protocol.Store = 77
			}, "at its known address"},
		} {
			c := config(g, 9)
			test.change(&c)
			_, err := cluster.Join(t.Context(), c)
			var rejected *cluster.RejectedError
			if !errors.As(err, &rejected) || !strings.Contains(err.Error(), test.want) {
				t.Errorf("%s: got %v, want a RejectedError with %q", name, err, test.want)
			}
		}
	})
}

// Coordinators without an application belong to the data nodes, or to servers from before the field was required.
func TestJoinRequiresApplication(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		g.Start()
		c := config(g, 1)

		c.Application = ""
		client, err := cluster.Join(t.Context(), c)
		if err == nil {
			_ = client.Close(t.Context())
			t.Fatal("a server without an Application has joined")
		}
		if want := "cluster.DefaultApplication"; !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want the advice to set %s", err, want)
		}

		c.Application = cluster.DefaultApplication
		join(t, c)
	})
}

// Before the cluster exists, the handshake cannot tell a server that the coordinators will serve another application.
func TestEarlyServerIsRejectedByOtherApplication(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Start("c1")
		c := config(g, 1)
		c.Application = "shop"
		joined := make(chan error)
		go func() {
			_, err := cluster.Join(t.Context(), c)
			joined <- err
		}()
		synctest.Wait()

		g.Start("c2", "c3")
		if err := <-joined; !errors.Is(err, cluster.ErrFenced) {
			t.Errorf("got %v, want %v", err, cluster.ErrFenced)
		}
		if nodes := join(t, config(g, 2)).Nodes(); len(nodes) != 1 {
			t.Errorf("got the nodes %v, want only n2", nodes)
		}
	})
}

func TestFollowRejectsOtherApplication(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		g.Settings = partition.Settings{Partitions: 4, ReplicationFactor: 1}
		g.Start()
		g.Leader()
		_, err := cluster.Follow(t.Context(), cluster.FollowConfig{Coordinators: g.PeerAddrs(), Application: "other", Network: g.Host("follower")})
		if _, ok := errors.AsType[*cluster.RejectedError](err); !ok {
			t.Errorf("got %v, want a RejectedError", err)
		}
	})
}

func TestJoinErrors(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Start("c1")

		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		_, err := cluster.Join(ctx, config(g, 1))
		if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "c2:7081") {
			t.Errorf("got %v, want DeadlineExceeded with the address of c2", err)
		}

		for _, bad := range []cluster.Config{
			{}, {NodeID: "n"}, {NodeID: "n", Coordinators: []string{"nonsense"}},
			{NodeID: "n", Coordinators: []string{"a:1"}, Protocol: &cluster.ProtocolConfig{Store: 5}},
		} {
			bad.Application = "shop"
			if _, err := cluster.Join(t.Context(), bad); err == nil {
				t.Errorf("Join accepted %+v", bad)
			}
		}
		if _, err := cluster.Follow(t.Context(), cluster.FollowConfig{}); err == nil {
			t.Error("Follow accepted a configuration without coordinators")
		}
	})
}

func TestLookupsBeforePlacement(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		g.Settings = partition.Settings{Partitions: 4, ReplicationFactor: 1, ExpectNodes: 2}
		g.Start()
		c := join(t, config(g, 1))
		if _, err := c.GetPartition("key"); !errors.Is(err, cluster.ErrNotPlaced) || !strings.Contains(err.Error(), "1 of 2") {
			t.Errorf("got %v, want ErrNotPlaced with the number of nodes", err)
		}

		if got := c.GetPrimary(nil); got != nil {
			t.Errorf("GetPrimary(nil) = %+v, want nil", got)
		}
		if c.IsPrimary(nil) {
			t.Error("IsPrimary(nil) = true, want false")
		}
		if c.IsReplica(nil) {
			t.Error("IsReplica(nil) = true, want false")
		}
		if got := c.GetReplicas(nil); got != nil {
			t.Errorf("GetReplicas(nil) = %#v, want nil", got)
		}
	})
}
