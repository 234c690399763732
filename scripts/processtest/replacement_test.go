package processtest

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"maps"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// A client with direct routing knows the cluster by one address, and writes all the time. Every node is replaced twice
// under a new ID, and nobody removes the old ones. Then the address leads to a restored copy of the cluster, while the
// old cluster keeps running.
func TestEveryNodeAndThenTheClusterIsReplaced(t *testing.T) {
	t.Parallel()
	options := cluster.Options{Partitions: 4, Secure: true, CoordinatorFlags: []string{"--replace-after", "1s"}}
	old := &accessCluster{start(t, options), t}
	restored := &accessCluster{newCluster(t, options), t}
	old.run("role", "set", "app", "--grant", "read,write,list,watch:app/")
	token := old.newToken()
	leaked := old.newToken()

	alias := startRelay(t, old.Nodes[0].HTTP)
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(old.CA.CertificatePEM())
	trusted.AppendCertsFromPEM(restored.CA.CertificatePEM())
	user := newClient(t, client.Config{
		Servers: []string{"https://" + alias.address},
		Routing: client.Direct,
		Token:   client.NewToken(token),
		TLS:     &tls.Config{RootCAs: trusted},
		Timeout: time.Minute,
	})
	writer := startNumberedWrites(t, user)
	mirror, err := user.Mirror(t.Context(), "app/")
	must(t, err)
	defer mirror.Close()

	for range 2 * len(old.Nodes) {
		next, err := old.Join()
		must(t, err)
		waitUntilReady(t, next)
		alias.leadTo(next.HTTP)

		dead := old.Nodes[0]
		killAll(t, dead)
		old.Remove(dead)
		waitUntil(t, time.Minute, dead.Name+" is replaced", func() error {
			counts, err := old.ReplicasPerNode(t.Context())
			if count := counts[partition.NodeID(dead.Name)]; count > 0 {
				return fmt.Errorf("it has %d replicas", count)
			}
			return err
		})
		waitForReplicas(t, old.Cluster)
		writer.waitForNext()
	}

	waitForExitCode(t, old.Nodes, 0, []string{"Healthy"}, "status", "--certs-dir", old.ClientCerts)
	old.run("token", "revoke", idOf(leaked))
	old.wantRevoked(leaked)

	backups := newRepository(t)
	saved := writer.acknowledged.Load()
	old.run("backup", "create", backups)
	must(t, restored.Start())
	waitForReplicas(t, restored.Cluster)
	restored.run("backup", "restore", backups, "--rbac-policy")
	restored.wantRevoked(leaked)

	// The guide promises that writes which begin 30 s later go to the new cluster.
	alias.leadTo(restored.Nodes[0].HTTP)
	redirected := time.Now()
	var firstMoved int64
	waitUntil(t, 2*time.Minute, "a write reaches the restored cluster", func() error {
		isDue := time.Since(redirected) > 30*time.Second
		firstMoved = writer.waitForNext()
		if statusOf(t, restored.Nodes[0], token, numberedKey(firstMoved)) == http.StatusOK {
			return nil
		}
		if isDue {
			t.Fatalf("a write went to the old cluster after %v", time.Since(redirected))
		}
		return fmt.Errorf("write %d went to the old cluster", firstMoved)
	})
	for range 20 {
		writer.waitForNext()
	}
	writer.stop()

	// Only the writes between the backup and the client's move may be missing.
	stored := map[string]bool{}
	admin := newClient(t, client.Config{Certificates: restored.Client}, restored.Nodes...)
	for item, err := range admin.List(t.Context(), "app/") {
		must(t, err)
		stored[item.Key] = true
	}
	for number := int64(1); number <= writer.acknowledged.Load(); number++ {
		if (number <= saved || number >= firstMoved) && !stored[numberedKey(number)] {
			t.Fatalf("write %d is lost; the backup began after write %d, and the client moved with %d", number, saved, firstMoved)
		}
	}

	waitUntil(t, time.Minute, "the mirror equals the restored cluster", func() error {
		mirrored := map[string]bool{}
		for item := range mirror.View().List("") {
			mirrored[item.Key] = true
		}
		if !maps.Equal(mirrored, stored) {
			return fmt.Errorf("it has %d keys, and the cluster %d", len(mirrored), len(stored))
		}
		return nil
	})
}

// wantRevoked checks that every node rejects a token.
func (c *accessCluster) wantRevoked(token string) {
	c.t.Helper()
	for _, m := range c.Nodes {
		if got := statusOf(c.t, m, token, "app/k"); got != http.StatusUnauthorized {
			c.t.Errorf("a revoked token at %s: got %d, want 401", m.Name, got)
		}
	}
}

// numberedWrites writes one new key after another, and fails the test if a write fails.
type numberedWrites struct {
	t            *testing.T
	acknowledged atomic.Int64 // the number of the last acknowledged write
	stop         func()
}

func numberedKey(number int64) string { return fmt.Sprint("app/", number) }

func startNumberedWrites(t *testing.T, user *client.Client) *numberedWrites {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	w := &numberedWrites{t: t}
	w.stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(w.stop)

	running.Go(func() {
		for number := int64(1); ctx.Err() == nil; number++ {
			if _, err := user.Put(context.WithoutCancel(ctx), numberedKey(number), nil); err != nil {
				t.Errorf("write %d: %v", number, err)
				return
			}
			w.acknowledged.Store(number)
			wait.Sleep(ctx, 20*time.Millisecond)
		}
	})
	return w
}

// waitForNext waits for the acknowledgement of a write that has not begun yet, and returns its number.
func (w *numberedWrites) waitForNext() int64 {
	w.t.Helper()
	number := w.acknowledged.Load() + 2
	waitUntil(w.t, time.Minute, fmt.Sprintf("write %d is acknowledged", number), func() error {
		if got := w.acknowledged.Load(); got < number {
			return fmt.Errorf("the last one is %d", got)
		}
		return nil
	})
	return number
}
