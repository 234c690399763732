package processtest

import (
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// Nodes and coordinators report a dead node in the same words. A node continues when all coordinators are dead.
func TestStatusOutlivesCoordinators(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Options{Nodes: 4, Partitions: 16})
	waitForExitCode(t, c.Nodes[:1], 0, []string{"Healthy"}, "status")
	for _, m := range []*cluster.Member{c.Nodes[0], c.Coordinators[0]} {
		var s status.Status
		must(t, m.Get(t.Context(), "/v1/status?fresh=true", &s))
		if len(s.Nodes) != 4 || !slices.ContainsFunc(s.Nodes, func(n status.Node) bool { return n.Stats != nil }) {
			t.Errorf("%s: got nodes %+v, want four, and stats", m.Name, s.Nodes)
		}
	}

	must(t, c.Nodes[3].Kill())
	for _, at := range [][]*cluster.Member{c.Nodes[:1], c.Coordinators[:1]} {
		waitForExitCode(t, at, 6, []string{
			"Warning: Node n4 is down. All requests are served.", "took over its primaries in", "12 partitions have fewer than 3", "other nodes get copies",
		}, "status")
	}

	for _, m := range c.Coordinators {
		must(t, m.Kill())
	}
	waitForExitCode(t, c.Nodes[:1], 6, []string{"Node n4 is down", "No coordinator leads", "s old. Neither", "Start c1, c2 and c3"}, "status")
	var events mapjson.Events
	must(t, c.Nodes[0].Get(t.Context(), "/v1/events?kind=failover", &events))
	if !slices.ContainsFunc(events.Events, func(e mapjson.Event) bool { return e.Subject == "n4" && strings.Contains(e.Text, "new primary") }) {
		t.Errorf("got events %+v, want the failover of n4", events.Events)
	}
}
