package processtest

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// The whole cluster is restored from a backup, and gives the sequence of a lost write to another one. A client has
// the ETag of the lost write, and a mirror its value.
func TestClientsNoticeRestoredCluster(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Options{Nodes: 3, Partitions: 4})
	user := newClient(t, client.Config{}, c.Nodes...)
	restart := func(change func(dir string) error) {
		t.Helper()
		killAll(t, c.Members()...)
		for _, m := range c.Members() {
			must(t, change(m.Data))
		}
		must(t, c.Start())
		waitForReplicas(t, c)
	}

	restart(func(dir string) error { return os.CopyFS(dir+".backup", os.DirFS(dir)) })
	lost, err := c.Nodes[0].Do(t.Context(), http.MethodPut, "/v1/kv/k", "lost")
	must(t, err)
	mirror, err := user.Mirror(t.Context(), "k")
	must(t, err)
	defer mirror.Close()

	restart(func(dir string) error { return errors.Join(os.RemoveAll(dir), os.Rename(dir+".backup", dir)) })
	_, err = user.Put(t.Context(), "k", []byte("other"))
	must(t, err)

	mustRun(t, c.Coordinators, "recover", "lineage")
	waitUntil(t, 30*time.Second, "every node has the new lineage", func() error {
		for _, n := range c.Nodes {
			r, err := n.Do(t.Context(), http.MethodGet, "/v1/kv/k", "")
			if err != nil || r.Body != "other" || r.Header.Get("ETag")[:9] == lost.Header.Get("ETag")[:9] {
				return fmt.Errorf("%s: got %+v, %w", n.Name, r, err)
			}
		}
		return nil
	})

	if r, err := c.Nodes[0].Do(t.Context(), http.MethodPut, "/v1/kv/k", "v", "If-Match",
		lost.Header.Get("ETag")); err != nil || r.Status != http.StatusPreconditionFailed {
		t.Errorf("If-Match with the ETag of the lost write: got %+v, %v, want 412", r, err)
	}
	if r, err := c.Nodes[0].Do(t.Context(), http.MethodGet, "/v1/kv/k", "", "If-None-Match", lost.Header.Get("ETag")); err != nil || r.Body != "other" {
		t.Errorf("If-None-Match with the ETag of the lost write: got %+v, %v, want the value", r, err)
	}

	waitUntil(t, 30*time.Second, "the mirror has the value of the restored cluster", func() error {
		if v, _ := mirror.View().Get("k"); string(v.Value) != "other" {
			return fmt.Errorf("it has %q", v.Value)
		}
		return nil
	})
}
