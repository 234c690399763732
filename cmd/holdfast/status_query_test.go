package main

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
)

// A node knows only which nodes it reaches itself. status gets the rest from the coordinators.
func TestStatusReportsPartialFailures(t *testing.T) {
	t.Parallel()
	const healthy, noMoves = `{"id":"n1","state":"live"},{"id":"n2","state":"live"},{"id":"n3","state":"live"`, `"rebalance":{},"moves":[]`
	for name, c := range map[string]struct {
		nodes, moves, second string
		code                 int
		want                 string
	}{
		"healthy":     {healthy, noMoves, "follower", exitOK, "Healthy"},
		"a full disk": {healthy + `,"disk_full":true,"disk_free":2097152`, noMoves, "follower", exitDegraded, "the disk of node n3 is full (2 MiB free)"},
		"a node that others cannot reach": {healthy + `,"unreachable_from":["n1","n2"]`, noMoves, "follower", exitDegraded,
			"node n3 is live, but n1, n2 cannot connect to it at n3:7071"},
		"a slow node":              {healthy + `,"reported_slow_by":["n1","n2"]`, noMoves, "follower", exitDegraded, "node n3 is slow, reported by n1, n2"},
		"corrupt replica":          {healthy + `,"corrupt_replicas":[1]`, noMoves, "follower", exitDegraded, "node n3 has 1 corrupt replica"},
		"a node that is suspected": {strings.Replace(healthy, `"n2","state":"live`, `"n2","state":"suspected: an fsync takes over 1s`, 1), noMoves, "follower", exitDegraded, "node n2 is suspected: an fsync takes over 1s"},
		"a coordinator that lags":  {healthy, noMoves, "lagging", exitDegraded, "coordinator c2 lags behind the leader"},
		"a stuck move": {healthy, `"rebalance":{},"moves":[{"partition":1,"from":"n1","to":"n3","step":"copy","stuck_reason":"no progress for 42s"}]`, "follower", exitDegraded,
			"no progress for 42s. It is cancelled after 10 minutes. To cancel it now: holdfast moves cancel partition-1"},
		"a replaced node that does not return": {healthy + `},{"id":"n0","state":"suspected"`, noMoves, "follower", exitOK, "holdfast remove n0 --lost"},
		"paused moves":                         {healthy, `"rebalance":{"paused":true},"moves":[]`, "follower", exitOK, "Moves are paused"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				answers := map[string]string{
					"GET /v1/nodes": `{"nodes":[` + c.nodes + `}]}`, "GET /v1/moves": `{` + c.moves + `}`,
					"GET /v1/recover-map": `{"behind":false}`, "GET /v1/overrides": `{}`,
				}
				leader := newFakeNode(t, answers, http.StatusOK)
				cluster := fmt.Sprintf(clusterJSON, "c1", strings.TrimPrefix(leader, "http://"), c.second)
				answers["GET /v1/cluster"] = cluster
				away := ""
				if strings.Contains(c.nodes, "n0") {
					away = `{"id":"n0","state":"unreachable","membership":"replaced"},`
				}
				node := newFakeNode(t, map[string]string{
					"GET /v1/cluster": cluster, "GET /v1/partitions": fmt.Sprintf(partitionsJSON, "n2", `"n1","n2","n3"`),
					"GET /v1/nodes": `{"nodes":[` + away + `{"id":"n1","state":"live"},{"id":"n2","state":"live"},{"id":"n3","peer_addr":"n3:7071","state":"live"}]}`,
				}, http.StatusOK)
				code, out, errOut := execute(t, "", "status", "--server", node)
				if code != c.code || !strings.Contains(out, c.want) {
					t.Errorf("got exit code %d, want %d and %q:\n%s%s", code, c.code, c.want, out, errOut)
				}
			})
		})
	}
}
