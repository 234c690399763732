package processtest

import (
	"encoding/json"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// wantReplicas checks that every partition has these numbers now, without waiting.
func wantReplicas(t *testing.T, c *cluster.Cluster, replicas, minInSync int) {
	t.Helper()
	all, err := c.Partitions(t.Context())
	must(t, err)
	for _, p := range all.Partitions {
		if len(p.Replicas)+len(p.Learners) < replicas || p.MinInSync != minInSync {
			t.Errorf("got %+v, want %d replicas and min-in-sync %d", p, replicas, minInSync)
		}
	}
}

// Under load, one node with one replica grows to three replicas, and one coordinator to five. No request fails,
// and the data then survives the loss of the first node's disk.
func TestClusterGrowsUnderLoad(t *testing.T) {
	c := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 8})
	mustRun(t, c.Nodes, "moves", "throttle", "0")
	l, b := startBalancedLoad(t, c, keys("growth", 8), 50*time.Millisecond, 1)
	l.waitForEveryKey(t)

	if code, out := holdfast(t, c.Nodes, "settings", "set", "replication-factor", "3"); code == 0 || !strings.Contains(out, "start more nodes first") {
		t.Fatalf("three replicas on one node: got exit code %d: %s", code, out)
	}

	for range 2 {
		joined, err := c.Join()
		must(t, err)
		waitUntilReady(t, joined)
		b.add(joined)
	}

	const confirmation = "Each partition has 3 replicas. A write needs 2 in sync."
	if out := mustRun(t, c.Nodes, "settings", "set", "replication-factor", "3"); !strings.Contains(out, confirmation) {
		t.Errorf("got %q, want three replicas and their majority", out)
	}
	c.Options.Nodes = 3
	c.Options.Replicas = 3
	wantReplicas(t, c, 3, 2)
	l.waitForEveryKey(t)

	first := c.Coordinators[0] // its flags still say --replication-factor 1 --expect-nodes 1
	must(t, first.Kill(), first.Start())
	waitForExitCode(t, c.Nodes, 0, []string{"2 (the majority)"}, "settings")
	waitForReplicas(t, c)

	exchangeCoordinators(t, c)
	l.waitForEveryKey(t)
	l.finish(t, 0, c.Nodes...)

	must(t, c.Nodes[0].Kill())
	l.verify(t, c.Nodes[1:]...)
	must(t, c.Nodes[0].Start()) // its flags name only c1
	waitUntilReady(t, c.Nodes[0])
	waitForExitCode(t, c.Nodes[:1], 0, nil, "status")
}

// Under load, three replicas become one, and two nodes leave. No request fails.
func TestClusterShrinksUnderLoad(t *testing.T) {
	c := start(t, cluster.Options{Coordinators: 1, Nodes: 3, Partitions: 4})
	mustRun(t, c.Nodes, "moves", "throttle", "0")
	l := startLoad(t, keys("shrink", 4), inTurn(c.Nodes[0]))
	l.waitForEveryKey(t)
	mustRun(t, c.Nodes, "settings", "set", "replication-factor", "1")
	wantReplicas(t, c, 1, 1)
	mustRun(t, c.Nodes, "drain", "n2")
	mustRun(t, c.Nodes, "drain", "n3")
	l.finish(t, 0, c.Nodes[0])
}

// With two of three nodes gone, an operator can let writes continue. New coordinators take that setting from the
// node, not from their flags.
func TestLowerMinInSyncEndsOutage(t *testing.T) {
	c := start(t, cluster.Options{Coordinators: 1, Nodes: 3, Partitions: 4})
	left := c.Nodes[:1]
	killAll(t, c.Nodes[1:]...)
	mustRun(t, left, "settings", "set", "min-in-sync", "1")
	wantReplicas(t, c, 1, 1)
	mustRun(t, left, "put", "alone", "yes")

	var settings struct{ ID string }
	response, err := left[0].Do(t.Context(), http.MethodGet, "/v1/cluster", "")
	must(t, err, json.Unmarshal([]byte(response.Body), &settings))
	coordinator := c.Coordinators[0]
	killAll(t, coordinator, left[0])
	coordinator.Args = append(coordinator.Args, "--cluster-id", settings.ID)
	must(t, os.RemoveAll(coordinator.Data), c.Bootstrap(), coordinator.Start(), left[0].Start())
	waitForExitCode(t, c.Coordinators, 0, []string{"min-in-sync 1 (set by hand)"}, "recover", "map", "--lost", "n2", "--lost", "n3", "--yes")
	waitForExitCode(t, left, 0, nil, "put", "alone", "still")
}
