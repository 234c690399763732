package processtest

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// The test follows the runbook "A prefix was deleted by mistake".
func TestDeletedPrefixIsRestored(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4, Secure: true})
	run := func(servers []*cluster.Member, want string, args ...string) {
		t.Helper()
		waitForExitCode(t, servers, 0, []string{want}, append(args, "--certs-dir", c.ClientCerts)...)
	}

	dir := newRepository(t)
	for i := range 3 {
		run(c.Nodes, "", "put", fmt.Sprint("users/", i), "old", "--ttl", "1h")
	}
	run(c.Nodes, "", "backup", "create", dir, "--name", "night")

	killAll(t, c.Coordinators...)
	run(c.Nodes, "3 keys deleted", "delete", "--prefix", "users/", "--yes")
	run(c.Nodes, "", "put", "users/1", "new")
	must(t, c.Coordinators[0].Start())

	for _, servers := range [][]*cluster.Member{c.Nodes, c.Coordinators} {
		run(servers, `3 keys deleted by prefix, in 1 request from 127.0.0.1. The prefix is "users/"`, "events", "--kind", "deletion")
	}
	token := regexp.MustCompile(`(?m)^\S+$`).FindString(mustRun(t, c.Coordinators, "token", "create", "--role", "viewer", "--certs-dir", c.ClientCerts))
	for server, paths := range map[*cluster.Member][]string{c.Nodes[0]: {"/v1/events"}, c.Coordinators[0]: {"/v1/events", "/v1/coordinator-report"}} {
		for _, path := range paths {
			body := mustDo(t, server, 200, "GET", path, "", "Authorization", "Bearer "+token).Body
			if strings.Contains(body, "users/") || !strings.Contains(body, `"client/admin"`) {
				t.Errorf("%s of %s shows a viewer %s, want the caller without the prefix", path, server.Name, body)
			}
		}
	}

	run(c.Nodes, "Restored 2 missing keys from backup night, and kept the values of 1 key", "backup", "restore", dir,
		"night", "--prefix", "users/", "--missing")
	for key, want := range map[string]string{"users/0": "old", "users/1": "new"} {
		r := mustDo(t, c.Nodes[0], 200, "GET", "/v1/kv/"+key, "")
		if hasTTL := r.Header.Get("Holdfast-Expires-In") != ""; r.Body != want || hasTTL != (want == "old") {
			t.Errorf("%s is %q with %v, want %q, and a TTL only for a restored value", key, r.Body, r.Header, want)
		}
	}
}
