package coordinatortest_test

import (
	"context"
	"errors"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
)

// startTwoServers starts three coordinators and two servers with one partition.
func startTwoServers(t *testing.T) (g *coordinatortest.Group, primary, secondary *cluster.Client) {
	t.Helper()
	g = coordinatortest.New(t, 3)
	g.Settings = partition.Settings{Partitions: 1, ReplicationFactor: 2, MinInSync: 1}
	g.Start()
	var clients []*cluster.Client
	for _, id := range []partition.NodeID{"n1", "n2"} {
		c, err := cluster.Join(t.Context(), g.ClusterConfig(id))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close(context.Background()) })
		clients = append(clients, c)
	}
	primary = coordinatortest.WaitPrimary(t, "key", clients...)
	return g, primary, clients[1-slices.Index(clients, primary)]
}

// If the coordinators hear nothing from a primary, the other server replaces it.
func TestCutOffPrimaryIsReplaced(t *testing.T) {
	t.Parallel()
	for name, cut := range map[string]func(g *coordinatortest.Group, name string){
		"both directions": func(g *coordinatortest.Group, name string) { g.CutOff(name, coordinatortest.Both) },
		"sending":         func(g *coordinatortest.Group, name string) { g.CutOff(name, coordinatortest.Sending) },
		"paused":          (*coordinatortest.Group).Pause,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				g, primary, secondary := startTwoServers(t)
				cut(g, string(primary.NodeID()))
				if !primary.Status().Coordinators[0].Connected {
					t.Error("the connection closed, want it to stay open")
				}
				coordinatortest.WaitPrimary(t, "key", secondary)

				g.Heal()
				coordinatortest.WaitPrimary(t, "key", secondary, primary)
			})
		})
	}
}

// A server that receives nothing still sends heartbeats. So it stays the primary, but does not learn
// of changes.
func TestServerThatReceivesNothingStaysPrimary(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, primary, secondary := startTwoServers(t)
		g.CutOff(string(primary.NodeID()), coordinatortest.Receiving)
		old := primary.Map().Version

		third, err := cluster.Join(t.Context(), g.ClusterConfig("n3"))
		if err != nil {
			t.Fatal(err)
		}
		defer third.Close(context.Background())
		coordinatortest.Eventually(t, "the other server to see n3", func() bool { return len(secondary.Map().Nodes) == 3 })
		if p, err := secondary.GetPartition("key"); err != nil || secondary.GetPrimary(p).ID != primary.NodeID() {
			t.Errorf("got %+v, %v, want %s to stay the primary", p, err, primary.NodeID())
		}
		if got := primary.Map().Version; got != old {
			t.Errorf("the server has received version %d, want it to keep %d", got, old)
		}

		g.Heal()
		coordinatortest.Eventually(t, "the server to see n3", func() bool { return len(primary.Map().Nodes) == 3 })
	})
}

func TestPausedLeaderIsReplaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Start()
		old := g.Leader()
		g.Pause(old.ID())
		next := g.Leader(old.ID())
		g.Heal()
		coordinatortest.Eventually(t, "the old leader to follow", func() bool { return !old.Leading() && old.Leader() == next.Leader() })
	})
}

func TestDiskFaults(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Start()
		first := g.Leader()

		g.Disk(first.ID()).Stall()
		second := g.Leader(first.ID())
		g.Disk(first.ID()).Repair()
		coordinatortest.Eventually(t, "the first leader to follow", func() bool { return first.Leader() == second.ID() })

		g.Disk(second.ID()).Fail()
		n1, err := cluster.Join(t.Context(), g.ClusterConfig("n1")) // the leader must persist this
		if err != nil {
			t.Fatal(err)
		}
		defer n1.Close(context.Background())
		<-second.Done()
		if err := second.Err(); !errors.Is(err, syscall.EIO) {
			t.Errorf("got error %v, want EIO", err)
		}

		g.Stop(second.ID())
		if _, err := g.TryStart(second.ID()); !errors.Is(err, syscall.EIO) {
			t.Errorf("start on a failing disk: got error %v, want EIO", err)
		}

		g.Disk(second.ID()).Repair()
		g.Start(second.ID())
		coordinatortest.Eventually(t, "the coordinator to follow", func() bool { return g.Coordinator(second.ID()).Leader() != "" })
	})
}
