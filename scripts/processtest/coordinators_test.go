package processtest

import (
	"errors"
	"strings"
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

// A coordinator restarts with its flags and an empty directory, as a pod without its volume does. The command that
// the status and its log name gives it a vote again. With two empty directories, the command changes nothing.
func TestEmptyCoordinatorIsReplacedByOneCommand(t *testing.T) {
	c := start(t, cluster.Options{Partitions: 4})
	c1 := c.Member("c1")
	c2 := c.Member("c2")
	c3 := c.Member("c3")

	must(t, c2.Kill(), c2.Wipe(), c2.Start())
	command := "holdfast coordinators replace c2 " + c2.Peer
	waitForExitCode(t, c.Nodes, 6, []string{"c2 (empty)", "`" + command + "`"}, "status")
	waitUntil(t, time.Minute, "the coordinators know the states of the nodes", func() error {
		_, out := holdfast(t, c.Nodes, "status")
		if strings.Contains(out, "do not know yet whether") { // there has just been an election
			return errors.New(out)
		}
		if strings.Contains(out, "Critical") || strings.Count(out, "Warning") != 1 {
			t.Errorf("want one warning, got:\n%s", out)
		}
		return nil
	})

	waitUntil(t, time.Minute, "c2 logs the command", func() error {
		if log := c2.LogTail(20); !strings.Contains(log, command) {
			return errors.New(log)
		}
		return nil
	})

	must(t, c.Nodes[0].Kill(), c.Nodes[0].Start()) // the waiting coordinator does not hinder a registration
	waitUntilReady(t, c.Nodes[0])

	for range 2 {
		changeCoordinators(t, c, strings.Fields(command)[2:]...)
	}
	waitForExitCode(t, c.Nodes, 0, []string{"Healthy"}, "status")

	killAll(t, c1)
	waitForExitCode(t, c.Nodes, 0, nil, "moves", "pause") // the commit needs the vote of c2

	must(t, c3.Kill(), c1.Wipe(), c3.Wipe(), c1.Start(), c3.Start())
	waitForExitCode(t, c.Nodes, 6, []string{"No coordinator leads", "Runbook: Most coordinators are lost"}, "status")
	begin := time.Now()
	code, out := holdfast(t, c.Nodes, "coordinators", "replace", "c1", c1.Peer, "--timeout", "3s")
	if code == 5 && hasPausedSince(begin) {
		t.Logf("a pause has delayed the refusal beyond the client's deadline: %s", out)
	} else if code != 4 || !strings.Contains(out, "Most coordinators are lost") {
		t.Errorf("replace without a majority: got exit code %d: %s", code, out)
	}
	writeAndRead(t, c, "without a leader")
}
