package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/transport/memnet/memhttp"
)

const (
	clusterJSON = `{"id":"abc","application":"holdfast","version":7,"leader":"%s","coordinators":[{"id":"c1","state":"leader","http_addr":%q},{"id":"c2","state":"%s"}],
		"settings":{"partitions":2,"replication_factor":3,"min_in_sync":2,"expect_nodes":3}}`
	nodesJSON      = `{"version":7,"nodes":[{"id":"n1","state":"live"},{"id":"n2","state":"live","zone":"z"},{"id":"n3","state":"%s"}]}`
	partitionsJSON = `{"version":7,"partitions":[{"id":0,"epoch":1,"primary":"n1","replicas":["n1","n2","n3"],"learners":[],"eligible":[]},
		{"id":1,"epoch":3,"primary":"%s","replicas":[%s],"learners":["n3"],"eligible":[]}]}`
)

func TestStatus(t *testing.T) {
	t.Parallel()
	status := func(leader, second, third, primary, replicas string) map[string]string {
		return map[string]string{
			"GET /v1/cluster":    fmt.Sprintf(clusterJSON, leader, "", second),
			"GET /v1/nodes":      fmt.Sprintf(nodesJSON, third),
			"GET /v1/partitions": fmt.Sprintf(partitionsJSON, primary, replicas),
		}
	}
	for name, c := range map[string]struct {
		answers map[string]string
		code    int
		want    []string
	}{
		"healthy": {status("c1", "follower", "live", "n2", `"n1","n2","n3"`), exitOK,
			[]string{"Healthy", "a write needs 2 in sync\n", "c1 (leader), c2", "n2 is live in zone z", "primary of 1 partition, 2 replicas in sync"}},
		"min-in-sync is the replication factor": {map[string]string{
			"GET /v1/cluster": strings.Replace(fmt.Sprintf(clusterJSON, "c1", "", "follower"), `"min_in_sync":2`, `"min_in_sync":3`, 1),
			"GET /v1/nodes":   fmt.Sprintf(nodesJSON, "live"), "GET /v1/partitions": fmt.Sprintf(partitionsJSON, "n2", `"n1","n2","n3"`)},
			exitOK, []string{"a write needs 3 in sync, so writes stop when a node fails"}},
		"under_replicated": {status("c1", "follower", "suspected: silent", "n2", `"n1","n2"`), exitDegraded,
			[]string{"node n3 is suspected: silent", "1 partition has fewer than 3 replicas in sync: partition-1"}},
		"no primary": {status("c1", "follower", "live", "", ``), exitDegraded,
			[]string{"1 partition has no primary and cannot be read or written: partition-1", "cannot be written: partition-1"}},
		"coordinators": {status("", "unreachable", "live", "n2", `"n1","n2","n3"`), exitDegraded,
			[]string{"no coordinator leads", "coordinator c2 is unreachable"}},
		"no coordinator answers": {map[string]string{
			"GET /v1/cluster": fmt.Sprintf(clusterJSON, "c1", strings.TrimPrefix(memhttp.FreeAddr(), "http://"), "follower"),
			"GET /v1/nodes":   fmt.Sprintf(nodesJSON, "live"), "GET /v1/partitions": fmt.Sprintf(partitionsJSON, "n2", `"n1","n2","n3"`)},
			exitDegraded, []string{"not known whether the partition map is frozen"}},
		"corrupt replica": {status("c1", "follower", `live","corrupt_replicas":[1],"zone":"`, "n2", `"n1","n2","n3"`), exitDegraded,
			[]string{"node n3 has 1 corrupt replica, to be replaced once enough other replicas are in sync: partition-1"}},
		"servers that use the library": {status("c1", "follower", `live","services":{"kv":"h:80"},"metadata":{"version":"1.2","role":"two words"},"zone":"`, "n2", `"n1","n2","n3"`), exitOK,
			[]string{`n3 is live at kv=h:80: primary of 0 partitions, 2 replicas in sync; role="two words" version=1.2`}},
		"insecure": {map[string]string{
			"GET /v1/cluster": strings.Replace(fmt.Sprintf(clusterJSON, "c1", "", "follower"), `"id"`, `"security":"insecure","id"`, 1),
			"GET /v1/nodes":   fmt.Sprintf(nodesJSON, "live"), "GET /v1/partitions": fmt.Sprintf(partitionsJSON, "n2", `"n1","n2","n3"`)},
			exitOK, []string{"none at the server that answered: started with --insecure, without TLS"}},
		"an insecure node": {map[string]string{
			"GET /v1/cluster": strings.Replace(fmt.Sprintf(clusterJSON, "c1", "", "follower"), `"id"`, `"security":"loopback","id"`, 1),
			"GET /v1/nodes":   fmt.Sprintf(nodesJSON, `live","peer_addr":"10.0.0.3:7071`), "GET /v1/partitions": fmt.Sprintf(partitionsJSON, "n2", `"n1","n2","n3"`)},
			exitOK, []string{"none at n3: started with --insecure, without TLS"}},
		"before placement": {map[string]string{"GET /v1/cluster": fmt.Sprintf(clusterJSON, "c1", "", "follower"), "GET /v1/nodes": `{"nodes":[]}`, "GET /v1/partitions": `{"partitions":[]}`},
			exitDegraded, []string{"waits for 3 nodes and has 0"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				server := newFakeNode(t, c.answers, 200)
				code, out, errOut := execute(t, "", "status", "--server", server)
				if code != c.code || errOut != "" {
					t.Errorf("got exit code %d, want %d: %s", code, c.code, errOut)
				}
				for _, want := range c.want {
					if !strings.Contains(out, want) {
						t.Errorf("got status\n%s\nwant %q in it", out, want)
					}
				}
				if code, out, _ = execute(t, "", "status", "--json", "--server", server); code != c.code || !json.Valid([]byte(out)) {
					t.Errorf("--json: got exit code %d, want %d: %s", code, c.code, out)
				}
			})
		})
	}
	started := newFakeNode(t, map[string]string{ // by a coordinator that has found no other one yet
		"GET /v1/cluster": `{"coordinators":[{"id":"c1","state":"follower"},{"id":"c2","state":"unreachable"}]}`,
		"GET /v1/nodes":   `{"nodes":[]}`, "GET /v1/partitions": `{"partitions":[]}`,
	}, 200)
	if _, out, _ := execute(t, "", "status", "--server", started); !strings.Contains(out, "does not know the cluster's state") || strings.Contains(out, "artitions ") {
		t.Errorf("a coordinator without a leader: got status\n%s\nwant nothing about partitions", out)
	}
	if code, _, errOut := execute(t, "", "status", "--server", memhttp.FreeAddr()); code != exitNotApplied || !strings.Contains(errOut, "connection refused") {
		t.Errorf("no server: got exit code %d, want %d: %s", code, exitNotApplied, errOut)
	}
}

func TestStatusSaysWhatRepairsWaitFor(t *testing.T) {
	t.Parallel()
	for want, c := range map[string]struct {
		replicas, moves string
		code            int
	}{
		"would wait for room: no further replica fits on [n3]": {`"n1","n2","n3"`, `{"no_room":["n3"]}`, exitOK},
		"repairs may wait for room":                            {`"n1","n2"`, `{"no_room":["n3"]}`, exitDegraded},
		"nodes [n2 n3] are away together":                      {`"n1","n2","n3"`, `{"not_replaced":["n2","n3"]}`, exitDegraded},
	} {
		synctest.Test(t, func(t *testing.T) {
			leader := newFakeNode(t, map[string]string{"GET /v1/moves": c.moves, "GET /v1/recover-map": "{}"}, 200)
			server := newFakeNode(t, map[string]string{
				"GET /v1/cluster": fmt.Sprintf(clusterJSON, "c1", strings.TrimPrefix(leader, "http://"), "follower"),
				"GET /v1/nodes":   fmt.Sprintf(nodesJSON, "live"), "GET /v1/partitions": fmt.Sprintf(partitionsJSON, "n2", c.replicas),
			}, 200)
			if code, out, _ := execute(t, "", "status", "--server", server); code != c.code || !strings.Contains(out, want) {
				t.Errorf("got exit code %d and status\n%s\nwant %d, and %q in it", code, out, c.code, want)
			}
		})
	}
}
