package processtest

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

func TestConsoleFindsAndFoldsEvents(t *testing.T) {
	plainOnly(t)
	t.Parallel()
	b := newBrowser(t)
	c := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 1})

	now := time.Now()
	var events []map[string]any // newest first
	for i, e := range []struct {
		kind, subject, text string
		took                float64
	}{
		{"restart", "n3", "Restarted", 50}, {"restart", "n2", "Restarted", 24},
		{"failover", "n2", "Other nodes took over 3 partitions", 0},
		{"node", "n1", "Back", 9}, {"node", "n2", "Back", 5}, {"node", "n3", "Back", 7}, {"node", "n4", "Back", 6},
	} {
		events = append(events, map[string]any{
			"id": 100 - i, "time": now.Add(-time.Duration(i) * time.Second), "kind": e.kind, "severity": "info", "subject": e.subject,
			"nodes": []string{e.subject}, "partitions": []int{}, "text": e.text, "took": e.took,
		})
	}

	// The end of a finding is recorded last, but has happened first.
	events = slices.Insert(events, 0, map[string]any{
		"id": 101, "time": now.Add(-time.Minute), "kind": "finding", "severity": "info", "subject": "hot-key",
		"nodes": []string{}, "partitions": []int{}, "text": "Ended", "took": 30,
	})

	mux := http.NewServeMux()
	mux.Handle("/", proxyOf(t, c.Nodes[0]))
	mux.HandleFunc("/v1/events", func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(map[string]any{"events": events, "last_event": 101})
	})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)

	p := b.open(server.URL, "#/events")
	p.waitForText(".event", "Restarted. Took 24 s for n2 and 50 s for n3.")
	p.waitForText(".event", "Back. Took 5 s to 9 s.")
	p.waitForText(".event:last-child", "Ended. Lasted 30 s.")
	p.inspect("events-folded")

	p.fill(".find input", "failover")
	p.waitFor("document.querySelectorAll('.event').length === 1")
	p.waitForText(".event", "took over")
}

// The new cluster has more events than the old one, so their IDs do not reveal the replacement.
func TestConsoleFollowsReplacedCluster(t *testing.T) {
	plainOnly(t)
	t.Parallel()
	b := newBrowser(t)
	options := cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 1}
	old := start(t, options)
	replacement := start(t, options)
	lastEvent := func(c *cluster.Cluster) uint64 {
		var events mapjson.Events
		must(t, c.Coordinators[0].Get(t.Context(), "/v1/events", &events))
		return events.LastEvent
	}
	must(t, old.Send(t.Context(), cluster.SetWeight("n1", 7)))
	for i := 0; i == 0 || lastEvent(replacement) <= lastEvent(old); i++ {
		must(t, replacement.Send(t.Context(), cluster.SetWeight("n1", partition.Weight(2+i%2))))
	}

	var target atomic.Pointer[httputil.ReverseProxy]
	target.Store(proxyOf(t, old.Nodes[0]))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { target.Load().ServeHTTP(w, r) }))
	t.Cleanup(server.Close)

	p := b.open(server.URL, "#/events?about=weight")
	p.waitForText(".event", "from 1 to 7")
	target.Store(proxyOf(t, replacement.Nodes[0]))
	p.waitForText(".event", "from 1 to 2")
	if shown := p.text(".events"); strings.Contains(shown, "to 7") {
		t.Errorf("got events of the old cluster:\n%s", shown)
	}
}

func TestConsoleShowsEndOfDrain(t *testing.T) {
	plainOnly(t)
	t.Parallel()
	b := newBrowser(t)
	c := start(t, cluster.Options{Coordinators: 1, Nodes: 2, Replicas: 1, Partitions: 2})

	p := b.open(c.Nodes[0].URL(), "#/nodes?node=n2")
	p.command("Drain", "holdfast drain n2")
	p.waitForText("aside h2", "drained")
	p.waitForText(".node-table", "drained")
	p.openView("Overview")
	p.waitForText(".card h3", "drained")

	// The coordinators would reject both commands for the last active node.
	p.click(".card a", "n1")
	for _, command := range []string{"Drain", "Remove"} {
		p.click("main button", command)
		p.waitForText("dialog", "Too few active nodes would remain for 1 replica")
		if shown := p.text("dialog"); strings.Contains(shown, "take over") || !strings.HasSuffix(shown, "Close") {
			t.Errorf("%s: got the dialog %q, want no promise and no confirmation", command, shown)
		}
		p.inspect("blocked-" + command)
		p.click("dialog button", "Close")
	}
}
