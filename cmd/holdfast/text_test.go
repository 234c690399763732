package main

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
)

func TestExplainRoute(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		node, role, route string
		wrote             bool
		want              string
	}{
		{"n4", "none", "n4 > n2 (primary) > n1, n3", true,
			"received by n4, which has no replica of partition-12; forwarded to n2, the primary; stored on n2, n1 and n3; 1.2 ms"},
		{"n2", "primary", "n2 (primary) > n1", true, "received by n2, the primary of partition-12; stored on n2 and n1; 1.2 ms"},
		{"n2", "primary", "n2 (primary)", true, "received by n2, the primary of partition-12; stored on n2; 1.2 ms"},
		{"n1", "replica", "n1 > n2 (primary)", false, "received by n1, a secondary of partition-12; forwarded to n2, the primary; read on n2; 1.2 ms"},
		{"n1", "replica", "n1 (replica)", false, "received by n1, a secondary of partition-12; read on n1; 1.2 ms"},
	} {
		got := explainRoute(client.ResponseInfo{Node: c.node, Role: c.role, Route: c.route, Partition: "partition-12",
			Duration: 1200 * time.Microsecond, Attempts: 1}, c.wrote)
		if got != c.want {
			t.Errorf("%s:\ngot  %s\nwant %s", c.route, got, c.want)
		}
	}
}

func TestListsOfNodesAreInNaturalOrder(t *testing.T) {
	t.Parallel()
	server := newFakeNode(t, map[string]string{
		"GET /v1/nodes":      `{"nodes": [{"id": "n10"}, {"id": "n2"}]}`,
		"GET /v1/partitions": `{"partitions": [{"id": 0, "replicas": ["n10", "n2"]}]}`,
		"GET /v1/cluster":    `{"coordinators": [{"id": "n10"}, {"id": "n2"}]}`,
	}, http.StatusOK)
	for _, command := range []string{"nodes", "partitions", "coordinators"} {
		_, out, errOut := execute(t, "", command, "--server", server)
		if before, _, found := strings.Cut(out, "n10"); !found || !strings.Contains(before, "n2") {
			t.Errorf("%s: got %s%s, want n2 before n10", command, out, errOut)
		}
	}
}
