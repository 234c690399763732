package processtest

import (
	"archive/zip"
	"bytes"
	"compress/gzip"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	processes "github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// The two checks share one cluster, because a secure cluster is slow to start.
func TestRelayAndDebugArchive(t *testing.T) {
	t.Parallel()
	audit := filepath.Join(t.TempDir(), "audit.log")
	options := processes.Options{
		Coordinators:     1,
		Nodes:            3,
		Partitions:       4,
		Secure:           true,
		CoordinatorFlags: []string{"--audit-log", audit},
		NodeFlags:        []string{"--log-level", "trace"}, // the archive must omit the keys in the request log
	}
	c := &accessCluster{start(t, options), t}

	// This command reaches the coordinator directly, so its certificate is sufficient.
	c.run("role", "set", "app", "--capability", "admin", "--grant", "read,write,list,watch:app/",
		"--grant", "read:planted-prefix/")
	token := c.newToken()

	checkRelay(c, token, audit)
	checkDebugArchive(c, token)
}

// checkRelay checks that nodes and coordinators serve each other's paths, but only for callers with a valid token.
func checkRelay(c *accessCluster, token, audit string) {
	t := c.t
	node := c.Nodes[0]
	coordinator := c.Coordinators[0]

	for m, path := range map[*processes.Member]string{node: "/v1/new-lineage", coordinator: "/v1/txn"} {
		r, err := m.Do(t.Context(), http.MethodPost, path, "")
		if err != nil {
			t.Fatalf("%s at %s with a certificate: %v", path, m.Name, err)
		}
		if r.Status != http.StatusUnauthorized {
			t.Errorf("%s at %s with a certificate: got status %d, want 401", path, m.Name, r.Status)
		}
		if !strings.Contains(r.Body, "token-required") {
			t.Errorf("%s at %s with a certificate: got %s, want token-required", path, m.Name, r.Body)
		}
	}

	r, err := node.Do(t.Context(), http.MethodPost, "/v1/rebalance", `{"paused":true}`, "Authorization",
		"Bearer "+token, "Content-Type", "application/json")
	if err != nil || r.Status != http.StatusOK {
		t.Errorf("a command at a node: got %v, %v, want 200", r, err)
	}
	log, err := os.ReadFile(audit)
	must(t, err)
	for _, want := range []string{`"via":"node/n1"`, `"caller":"token/` + idOf(token)} {
		if !strings.Contains(string(log), want) {
			t.Errorf("got the audit log %s, want %s in it", log, want)
		}
	}

	revoked := c.newToken()
	requests := follow(t, coordinator, coordinator.HTTPClient(), revoked)
	c.run("token", "revoke", idOf(revoked))
	wantEnd(t, "token revoked", time.Now(), "unauthenticated", requests)
}

// checkDebugArchive plants secrets in the cluster, and checks that a debug archive is complete but reveals none.
func checkDebugArchive(c *accessCluster, token string) {
	t := c.t
	dir := t.TempDir()
	const key, value = "app/planted-key", "planted-value"
	tokenFile := filepath.Join(dir, "token")
	file := filepath.Join(dir, "debug.zip")
	must(t, os.WriteFile(tokenFile, []byte(token), 0o600))

	asApp := []string{"--certs-dir", c.ClientCerts, "--token-file", tokenFile}
	mustRun(t, c.Coordinators, append([]string{"put", key, value}, asApp...)...)
	if got := mustRun(t, c.Coordinators, append([]string{"get", key}, asApp...)...); !strings.Contains(got, value) {
		t.Errorf("get at a coordinator: got %q, want %q", got, value)
	}

	privateKey, err := os.ReadFile(filepath.Join(c.Nodes[0].Certs, certs.NodeKeyFile))
	must(t, err)
	secrets := []string{
		key, value, "planted-prefix", strings.Split(token, "_")[2], strings.Split(string(privateKey), "\n")[2],
	}

	must(t, c.Nodes[2].Kill())
	out := mustRun(t, c.Nodes[:1], append([]string{"debug", file}, asApp...)...)
	if !strings.Contains(out, "Missing: node-n3: ") || strings.Count(out, "Missing") != 1 {
		t.Errorf("got %s, want that only n3 is missing", out)
	}

	archive, err := zip.OpenReader(file)
	must(t, err)
	defer archive.Close()

	contents := map[string]string{}
	for _, f := range archive.File {
		content, err := fs.ReadFile(archive, f.Name)
		must(t, err)
		if profile, err := gzip.NewReader(bytes.NewReader(content)); err == nil {
			content, err = io.ReadAll(profile)
			must(t, err)
		}
		contents[f.Name] = string(content)
		for _, secret := range secrets {
			if bytes.Contains(content, []byte(secret)) {
				t.Errorf("%s has the secret %q", f.Name, secret)
			}
		}
	}

	for name, want := range map[string]string{
		"summary.json":                 "node-n3",
		"node-n2/settings.json":        `"node_id":"n2"`,
		"coordinator-c1/settings.json": `"replace_after":"5m0s"`,
		"node-n1/status.json":          `"findings"`,
		"node-n1/partitions.json":      `"epoch"`,
		"coordinator-c1/moves.json":    `"paused":true`,
		"coordinator-c1/events.json":   `"kind"`,
		"node-n2/metrics.txt":          "holdfast_build_info",
		"node-n2/goroutines.txt":       "executor",
		"node-n2/heap.pprof":           "inuse_space",
		"coordinator-c1/cpu.pprof":     "samples",
	} {
		if !strings.Contains(contents[name], want) {
			t.Errorf("%s: got %.300q, want %q in it", name, contents[name], want)
		}
	}
}
