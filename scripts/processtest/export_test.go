package processtest

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// Transactions keep moving one item between two keys. A list would often show it twice, or not at all.
func TestExportHasWholeTransactions(t *testing.T) {
	t.Parallel()
	target := startImportTarget(t)
	kv, err := client.New(client.Config{Servers: []string{target.nodes[0].HTTP}})
	must(t, err)
	defer kv.Close()

	// With more than a page of keys between the two, no list can read both at once.
	target.run("set a item")
	const padding = 1500
	var pairs strings.Builder
	for i := range padding {
		fmt.Fprintf(&pairs, " m%d x", i)
	}
	target.run("mset" + pairs.String())

	var isDone atomic.Bool
	var moving sync.WaitGroup
	moving.Go(func() {
		for from, to := "a", "z"; !isDone.Load(); from, to = to, from {
			if _, err := kv.Txn().Then(client.DeleteOp(from), client.PutOp(to, []byte("item"))).Do(t.Context()); err != nil {
				t.Errorf("move the item: %v", err)
				return
			}
		}
	})
	defer moving.Wait()
	defer isDone.Store(true)

	for range 8 {
		if items := strings.Count(mustRun(t, target.nodes, "export"), `"value":"item"`); items != 1 {
			t.Fatalf("the export has the item %d times, want once", items)
		}
	}
}

func TestExportWithoutBackupCapabilityNamesWayOut(t *testing.T) {
	t.Parallel()
	c := accessCluster{start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4, Secure: true}), t}
	c.run("put", "k", "v")
	c.run("role", "set", "reader", "--grant", "read,list:")
	token := tokenText.FindString(c.run("token", "create", "--role", "reader"))
	waitUntil(t, time.Minute, "the node knows the token", func() error {
		if status := statusOf(t, c.Nodes[0], token, "k"); status != http.StatusOK {
			return fmt.Errorf("got status %d", status)
		}
		return nil
	})

	export := []string{"export", "--certs-dir", c.ClientCerts, "--token-file", writeTestFile(t, filepath.Join(t.TempDir(), "token"), token)}
	if code, out := holdfast(t, c.Nodes, export...); code != 2 || !strings.Contains(out, "add --snapshot=false") {
		t.Errorf("got exit code %d and %q, want 2 and the way out", code, out)
	}
	if code, out := holdfast(t, c.Nodes, append(export, "--snapshot=false")...); code != 0 || !strings.Contains(out, `"key":"k"`) {
		t.Errorf("with --snapshot=false: got exit code %d and %q, want the key", code, out)
	}
}

func TestPrefixIsNoPattern(t *testing.T) {
	t.Parallel()
	nodes := startImportTarget(t).nodes
	dir := t.TempDir()
	mustRun(t, nodes, "put", "a/1", "v")
	mustRun(t, nodes, "put", "b/*1", "v")
	runBackup(t, nil, 0, "", "init", dir)
	runBackup(t, nodes, 0, "", "create", dir)

	for _, command := range []string{"list", "export", "export --snapshot", "backup restore --missing " + dir, "delete --yes"} {
		code, out := holdfast(t, nodes, append(strings.Fields(command), "--prefix", "a/*")...)
		if code != 2 || !strings.Contains(out, "prefixes are literal") || strings.Contains(out, `{"end":true}`) {
			t.Errorf("%s: got exit code %d and %q, want 2 and an explanation", command, code, out)
		}

		for _, prefix := range []string{"b/*", "empty/"} {
			mustRun(t, nodes, append(strings.Fields(command), "--prefix", prefix)...)
		}
	}
	if code, out := holdfast(t, nodes, "delete", "--prefix", "a/*"); code != 2 {
		t.Errorf("delete without --yes: got exit code %d and %q, want 2", code, out)
	}
}
