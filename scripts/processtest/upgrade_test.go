package processtest

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/overlay"
)

// make upgrade tests restarts under load. This test covers what the operator sees, and the automatic raise after
// 24 hours, which take a second here. The test itself is an old binary that follows the map.
func TestClusterVersionIsRaisedAndSurvivesLostCoordinators(t *testing.T) {
	t.Parallel()
	plainOnly(t)
	nightlyOnly(t) // it compiles the binary again
	dir := t.TempDir()
	trial := partition.TrialClusterVersion
	next := filepath.Join(dir, "holdfast")
	shortDay := []overlay.Edit{{File: "../../coordinator/core/state/cluster_versions.go", Old: "24 * time.Hour", New: "time.Second"}}
	must(t, overlay.Build(t.Context(), dir, shortDay, "../../cmd/holdfast", next, "-tags=nextclusterversion"))

	c := start(t, cluster.Options{Nodes: 1, Partitions: 4})
	old := c.Options.Binary
	c3 := c.Coordinators[2]
	restart := func(binary string, members ...*cluster.Member) {
		t.Helper()
		killAll(t, members...)
		for _, m := range members {
			m.Args[0] = binary
			must(t, m.Start())
		}
	}
	waitForStatus := func(texts ...string) { t.Helper(); waitForExitCode(t, c.Nodes, 0, texts, "status") }

	mustRun(t, c.Nodes, "put", "k", "v")
	must(t, c3.Kill(), os.CopyFS(c3.Data+".backup", os.DirFS(c3.Data)), c3.Start())
	follower := mapclient.New(t.Context(), mapclient.Config{IsFollower: true, Coordinators: []string{c3.Peer}}, nil)
	follower.Start()
	defer follower.Close(context.Background())

	waitForExitCode(t, c.Nodes, 0, []string{"cluster version is held at"}, "upgrade", "hold")
	restart(next, c.Coordinators...)
	waitForStatus("n1 is behind", "a rollback stays possible until `holdfast upgrade finish`")
	waitForExitCode(t, c.Nodes, 3, []string{"unknown to n1"}, "upgrade", "finish")

	restart(old, c.Coordinators...)
	waitForExitCode(t, c.Nodes, 0, []string{"not held"}, "upgrade", "finish")

	restart(next, c.Members()...)
	waitForStatus(fmt.Sprintf(", cluster version %d, ", trial))
	mustRun(t, c.Nodes, "put", "k", "w")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	must(t, follower.WaitFor(ctx, func(m *partition.Map) bool { return m.ClusterVersion == trial }))

	c3.Stop(time.Second)
	c3.Args[0] = old
	must(t, c3.Wipe(), os.CopyFS(c3.Data, os.DirFS(c3.Data+".backup")), c3.Start())
	waitForExit(t, c3, 1, `needs holdfast release "next"`)
	must(t, c3.Wipe(), c3.Start())
	waitForExit(t, c3, 1, fmt.Sprintf(`rejects c3: cluster version %d needs holdfast release "next"`, trial))

	id, err := c.ID(t.Context())
	must(t, err)
	killAll(t, c.Coordinators[:2]...)
	c3.Args[0] = next
	must(t, c.RecreateCoordinators(id), c.Start())
	waitForExitCode(t, c.Coordinators, 0, []string{"recovered"}, "recover", "map", "--yes")
	waitForExitCode(t, c.Coordinators, 0, []string{"rebuilt"}, "events")
	if events := mustRun(t, c.Coordinators, "events"); strings.Contains(events, "Cluster version raised") {
		t.Errorf("the cluster version was raised again, want it from the node:\n%s", events)
	}
	waitForStatus(fmt.Sprintf(", cluster version %d, ", trial))
	waitForExitCode(t, c.Nodes, 0, []string{"w"}, "get", "k")
}
