package processtest

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// A cluster grows from one machine. That machine restarts with an empty disk and its old flags, while the others
// are silent. It bootstraps no second cluster, says why, and rejoins as the runbook describes.
func TestFirstMachineBootstrapsNoSecondCluster(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4})
	c1 := c.Coordinators[0]
	n1 := c.Nodes[0]
	mustRun(t, c.Nodes, "moves", "throttle", "0")

	var others []*cluster.Member
	for _, name := range []string{"c2", "c3"} {
		node, err := c.Join()
		must(t, err)
		waitUntilReady(t, node)
		added, err := c.JoinCoordinator(name)
		must(t, err)
		waitForExitCode(t, c.Nodes, 0, nil, "coordinators", "add", name, added.Peer)
		others = append(others, node, added)
	}

	mustRun(t, c.Nodes, "settings", "set", "replication-factor", "3")
	c.Options.Replicas = 3
	waitForReplicas(t, c)
	written := writeKeys(t, c, "before")

	killAll(t, c1, n1)
	for _, m := range others {
		must(t, m.Pause())
	}
	must(t, c1.Wipe(), n1.Wipe(), c1.Start(), n1.Start())

	command := "holdfast coordinators bootstrap --data-dir " + c1.Data
	for _, m := range []*cluster.Member{c1, n1} {
		waitUntil(t, time.Minute, m.Name+" logs why it waits", func() error {
			if log := m.LogTail(20); !strings.Contains(log, command) {
				return errors.New(log)
			}
			return nil
		})
	}
	checkNotReady(t, c1, command)
	checkNotReady(t, n1, "joining the cluster")
	waitForExitCode(t, c.Coordinators[:1], 6, []string{"create no cluster"}, "status")

	for _, m := range others {
		must(t, m.Resume())
	}
	waitForExitCode(t, others, 0, nil, "coordinators", "replace", "c1", c1.Peer)
	waitUntilReady(t, n1)
	waitForReplicas(t, c)
	checkKeys(t, c, written)
}
