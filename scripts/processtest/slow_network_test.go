package processtest

import (
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/backup/bucket"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/network"
)

// A node whose network adds 300 ms loses its primaries, so the continuous backup can store points again. They return
// after the network has recovered. The test is not parallel, because a process can have only one network.
func TestSlowNetworkMovesPrimaries(t *testing.T) {
	plainOnly(t)
	nightlyOnly(t)
	if os.Geteuid() != 0 {
		t.Skip("it needs root")
	}

	links, err := network.New()
	must(t, err)
	t.Cleanup(func() { must(t, links.Close()) })
	c := start(t, cluster.Options{Coordinators: 1, Nodes: 6, Zones: 3, Partitions: 32, Place: links.Place})
	repeatRequests(t, c.Nodes[0], 100*time.Millisecond, putAnyKey)

	dir := t.TempDir()
	runBackup(t, nil, 0, "", "init", dir)
	mustRun(t, c.Coordinators, "backup", "schedule", "set", dir, "--changes-every=1s")
	b, err := bucket.Open(dir)
	must(t, err)
	repository := backup.Repository{Bucket: b}

	waitForNewPoint := func() {
		t.Helper()
		began := time.Now()
		waitUntil(t, time.Minute, "the backup has a new point", func() error {
			all, err := repository.List(t.Context())
			if err != nil {
				return err
			}
			windows, err := repository.Windows(t.Context(), all)
			if err == nil && !slices.ContainsFunc(windows, func(w backup.Window) bool { return w.Files > 0 && w.To.After(began) }) {
				err = fmt.Errorf("the windows are %v", windows)
			}
			return err
		})
	}
	waitForNewPoint()

	for _, other := range []string{"c1", "n1", "n2", "n3", "n4", "n5"} {
		links.Delay(other, "n6", 150*time.Millisecond)
		links.Delay("n6", other, 150*time.Millisecond)
	}
	waitUntil(t, time.Minute, "n6 has no primaries", func() error {
		all, err := c.Partitions(t.Context())
		if i := slices.IndexFunc(all.Partitions, func(p mapjson.Partition) bool { return p.Primary == "n6" }); i >= 0 {
			return fmt.Errorf("n6 is the primary of %v", all.Partitions[i].ID)
		}
		return err
	})
	waitForNewPoint()
	waitForExitCode(t, c.Coordinators, 6, []string{"Node n6 is slow", "network"}, "status")
	waitForExitCode(t, c.Coordinators, 0, []string{"Reason: n6 is slow"}, "events")

	links.HealAll()
	must(t, c.WaitBalanced(t.Context()))
}
