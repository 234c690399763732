package processtest

import (
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// moveTo gives members a machine from their next start on.
func moveTo(machine string, members ...*cluster.Member) {
	for _, m := range members {
		m.Args = append(m.Args, "--machine", machine)
	}
}

// Four nodes and three coordinators run on two machines. Then a scheduler moves one of each to a third.
func TestReplicasFollowMachines(t *testing.T) {
	c := newCluster(t, cluster.Options{Nodes: 4, Partitions: 16})
	moved := []*cluster.Member{c.Member("c2"), c.Member("n2")}
	moveTo("m1", append(moved, c.Member("c1"), c.Member("n1"))...)
	moveTo("m2", c.Member("c3"), c.Member("n3"), c.Member("n4"))
	must(t, c.Start())
	waitForReplicas(t, c)
	waitForExitCode(t, c.Nodes, 6, []string{"n3 and n4 share machine m2. Without it, 8 of 16 partitions", "Coordinators c1 and c2 share machine m1"}, "status")

	moveTo("m3", moved...)
	for _, m := range moved {
		must(t, m.Terminate(t.Context()), m.Start())
	}
	waitForExitCode(t, c.Nodes, 0, []string{"Healthy"}, "status")
	killAll(t, c.Member("c3"), c.Member("n3"), c.Member("n4"))
	c.Remove(c.Member("n3"))
	c.Remove(c.Member("n4"))
	waitForExitCode(t, c.Nodes, 6, []string{"Nodes n3 and n4 are down. All requests are served."}, "status")
	writeAndRead(t, c, "after the loss of m2")
}

// Two of five nodes stop without a removal. Later one returns with its directory, and the other with an empty one.
func TestScaleDownAndUp(t *testing.T) {
	c := start(t, cluster.Options{Nodes: 5, Partitions: 16, CoordinatorFlags: []string{"--replace-after", "2s"}})
	writeAndRead(t, c, "five nodes")
	mustRun(t, c.Nodes, "moves", "pause")
	all := c.Nodes
	killAll(t, all[3:]...)
	c.Nodes = all[:3]
	waitForExitCode(t, c.Nodes, 6, []string{"partitions reject writes", "No other node gets copies while moves are paused"}, "status")
	mustRun(t, c.Nodes, "moves", "resume")
	waitForExitCode(t, c.Nodes, 6, []string{"Nodes n4 and n5 are down. All requests are served.", "`holdfast remove NODE`"}, "status")
	writeAndRead(t, c, "three nodes")

	c.Nodes = all
	must(t, all[3].Start(), all[4].Wipe(), all[4].Start())
	waitForExitCode(t, c.Nodes, 0, []string{"Healthy"}, "status")
	waitForBalance(t, c, 5)
	if v, err := newClient(t, client.Config{}, all[4]).Get(t.Context(), "usual-0"); err != nil || string(v.Data) != "three nodes" {
		t.Errorf("got %v, %v, want the last value", v, err)
	}
}
