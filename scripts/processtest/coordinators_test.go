package processtest

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// changeCoordinators runs a command that changes the coordinators, through a node.
func changeCoordinators(t *testing.T, c *cluster.Cluster, args ...string) {
	t.Helper()
	mustRun(t, c.Nodes, append([]string{"coordinators"}, append(args, "--timeout", "50s")...)...)
}

// exchangeCoordinators lets the sole coordinator c1 grow to five. It then moves one, and removes two. So no
// coordinator is left at an address that the nodes have in their flags.
func exchangeCoordinators(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	for _, name := range []string{"c2", "c3", "c4", "c5"} {
		m, err := c.JoinCoordinator(name)
		must(t, err)
		waitUntil(t, time.Minute, name+" runs", func() error { return m.Get(t.Context(), "/startupz", nil) })
		changeCoordinators(t, c, "add", name, m.Peer)
	}
	waitForExitCode(t, c.Nodes, 0, []string{"c1", "c2", "c3", "c4", "c5"}, "coordinators")
	moved := c.Member("c5")
	must(t, moved.Kill(), c.Readdress(moved), moved.Start())
	waitUntil(t, time.Minute, "c5 runs", func() error { return moved.Get(t.Context(), "/startupz", nil) })
	changeCoordinators(t, c, "move", "c5", moved.Peer)
	for _, name := range []string{"c1", "c2"} {
		changeCoordinators(t, c, "remove", name)
		waitForExit(t, c.Member(name), 8, "removed from its group")
		c.Remove(c.Member(name))
	}
}
