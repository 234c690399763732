package processtest

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// Without coordinators the map is out of date, and the console must not draw conclusions from it.
func TestConsoleWithoutCoordinators(t *testing.T) {
	plainOnly(t)
	t.Parallel()
	b := newBrowser(t)
	c := start(t, cluster.Options{Partitions: 16})
	server := c.Nodes[0]
	dir := t.TempDir()
	runBackup(t, nil, 0, "", "init", dir)
	runBackup(t, c.Nodes, 0, "", "schedule", "set", dir, "--every=5s")
	p := b.open(server.URL(), "")
	p.waitForText(".works", "s ago")

	// A backup would be overdue 35 s after the last recorded one. One coordinator runs on, to serve its metrics.
	waitForReplicas(t, c)
	killAll(t, c.Coordinators[1:]...)
	waitUntil(t, 2*time.Minute, "the last recorded backup is 40 s old", func() error {
		var s status.Status
		if err := server.Get(t.Context(), "/v1/status", &s); err != nil {
			return err
		}
		if s.Time.Sub(s.Backups.Last.Time) < 40*time.Second {
			return errors.New("it is younger")
		}
		return nil
	})
	metrics, err := c.Coordinators[0].Metrics(t.Context())
	must(t, err)
	if got := metrics.Sum("holdfast_coordinator_backup_overdue"); got != 0 {
		t.Errorf("got backup_overdue %v without a leader, want 0", got)
	}

	must(t, c.Coordinators[0].Kill())
	p.waitForText(".works", "Coordinators 0 of 3")
	p.waitForText(".works", "Last backup unknown; recorded")
	_, printed := holdfast(t, c.Nodes[:1], "status")
	if !strings.Contains(printed, "newer ones are unknown") || strings.Contains(printed+p.text("main"), "overdue") {
		t.Errorf("got this status and page, want an unknown age and nothing overdue:\n%s\n%s", printed, p.text("main"))
	}

	// Every partition has a replica on each node, and no primary can drop the dead one.
	must(t, c.Nodes[2].Kill())
	p.waitForText(".works", "Reads 0 of 16")
	p.inspect("no-coordinators")
	p.openView("Partitions")
	p.waitForText(".legend", "serves nothing 16")
	for _, key := range []string{"a", "b", "c", "d"} {
		p.fill(".find input", key)
		p.waitForText("aside h3", "A request for "+key)
		if shown := p.text(".steps"); !strings.Contains(shown, "Reads and writes fail") || strings.Contains(shown, "serves") {
			t.Errorf("%s: got the steps %q, want that requests fail", key, shown)
		}
	}
	p.inspect("no-coordinators-partitions")

	p.openView("Nodes")
	for _, command := range []string{"Drain", "Pause"} {
		p.click("main button", command)
		p.waitForText("dialog", "No coordinator leads")
		p.click("dialog button", "Close")
	}
}

// A removed node takes its part of the charts with it, unless the server has gathered that part before.
func TestConsoleNamesRemovedNodes(t *testing.T) {
	plainOnly(t)
	t.Parallel()
	b := newBrowser(t)
	c := start(t, cluster.Options{Coordinators: 1, Nodes: 2, Replicas: 1, Partitions: 2})
	removed := c.Nodes[1]
	r, err := removed.Do(t.Context(), http.MethodPost, "/v1/batch", `{"operations":[{"op":"get","key":"a"}]}`,
		"Content-Type", "application/json", "Holdfast-Restore", "none")
	if err != nil || r.Status != http.StatusServiceUnavailable {
		t.Fatalf("got %+v, %v, want a request that fails", r, err)
	}

	p := b.open(c.Nodes[0].URL(), "#/nodes?node=n2")
	p.command("Remove", "holdfast remove n2")
	waitForExit(t, removed, 8, "removed")
	p.openView("Overview")
	p.waitForText("h2", "may lack the removed node n2")
	p.waitForText(".chart", "None at the other nodes")
	p.inspect("removed-node")
}

func TestConsoleSaysWhenMovesWaitForThrottle(t *testing.T) {
	plainOnly(t)
	t.Parallel()
	b := newBrowser(t)
	c := start(t, cluster.Options{Coordinators: 1, Nodes: 2, Replicas: 1, Partitions: 64})
	for i := range 3 { // an idle cluster has no throttle
		readOften(t, newClient(t, client.Config{}, c.Nodes[0]), fmt.Sprint("key-", i))
	}

	p := b.open(c.Nodes[0].URL(), "#/nodes?node=n2")
	p.command("Throttle", "holdfast moves throttle 64KiB", "0.0625")
	p.waitForText(".done", "throttle")
	p.command("Drain", "holdfast drain n2")
	p.waitForText("h2", "planned, waiting for the throttle")
	waitForExitCode(t, c.Nodes[:1], 0, []string{"wait for the throttle"}, "moves")
}
