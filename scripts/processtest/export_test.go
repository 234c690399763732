package processtest

import (
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// Transactions keep moving one item between two keys. Separate reads would often show it twice, or not at all.
func TestExportHasWholeTransactions(t *testing.T) {
	t.Parallel()
	const noSnapshot = "the export is not a snapshot"
	nodes := startImportTarget(t).nodes
	kv := newClient(t, client.Config{}, nodes...)
	_, err := kv.Put(t.Context(), "k/a", []byte("item"))
	must(t, err)

	var isDone atomic.Bool
	var moving sync.WaitGroup
	moving.Go(func() {
		for from, to := "k/a", "k/z"; !isDone.Load(); from, to = to, from {
			if _, err := kv.Txn().Then(client.DeleteOp(from), client.PutOp(to, []byte("item"))).Do(t.Context()); err != nil {
				t.Errorf("move the item: %v", err)
				return
			}
		}
	})
	defer moving.Wait()
	defer isDone.Store(true)

	// The padding lies between the two keys. The first amount nearly fills the largest page, and the second exceeds it.
	for _, test := range []struct {
		padding int
		command string
	}{{9_000, "export --prefix k/"}, {10_001, "export"}} {
		var puts []client.Op
		for i := range test.padding {
			puts = append(puts, client.PutOp(fmt.Sprint("k/m", i), nil))
		}
		for batch := range slices.Chunk(puts, 1000) {
			_, err := kv.Batch(t.Context(), batch)
			must(t, err)
		}

		for range 8 {
			out := mustRun(t, nodes, strings.Fields(test.command)...)
			if items := strings.Count(out, `"value":"item"`); items != 1 || strings.Contains(out, noSnapshot) {
				t.Fatalf("%s: got the item %d times, want it once and no warning: %.400s", test.command, items, out)
			}
		}
	}

	out := mustRun(t, nodes, "export", "--prefix", "k/")
	if padding := strings.Count(out, `"key":"k/m`); padding != 10_001 || !strings.Contains(out, noSnapshot) {
		t.Errorf("beyond one page: got %d keys of the padding, want all 10,001 and a warning", padding)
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
