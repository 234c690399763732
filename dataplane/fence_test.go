package dataplane

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

func TestFencedNodeServesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 8)
		c.putAll(0, 20, "n1", "n2", "n3")
		n1 := c.nodes["n1"]
		client := c.clusterClient("n1")
		waittest.Eventually(t, "n1 ready", func() bool {
			status, _ := c.request(n1, http.MethodGet, "/readyz", nil)
			return status == http.StatusOK
		})

		client.fence(errors.New("another incarnation runs at elsewhere:1"))
		for _, at := range []struct{ method, path string }{
			{http.MethodGet, "/v1/kv/key-1"}, {http.MethodGet, "/v1/kv/key-1?consistency=stale"}, {http.MethodPut, "/v1/kv/key-1"},
			{http.MethodDelete, "/v1/kv/key-1"}, {http.MethodGet, "/v1/partitions"}, {http.MethodGet, "/v1/nodes"},
			{http.MethodGet, "/v1/cluster"}, {http.MethodGet, "/v1/locate/key-1"}, {http.MethodGet, "/readyz"},
		} {
			if status, body := c.request(n1, at.method, at.path, nil); status != http.StatusServiceUnavailable || !strings.Contains(body, "elsewhere:1") {
				t.Errorf("%s %s: got %d %s, want 503 with the reason", at.method, at.path, status, body)
			}
		}
		if status, _ := c.request(n1, http.MethodGet, "/livez", nil); status != http.StatusOK {
			t.Errorf("/livez: got %d, want 200", status)
		}

		for _, other := range []partition.NodeID{"n2", "n3"} {
			waittest.Eventually(t, string(other)+" without a connection to n1", func() bool {
				link := c.nodes[other].links.Get("n1", peer.Data)
				return link != nil && !link.Connected()
			})
		}

		c.removeFromInSync("n1")
		c.putAll(20, 40, "n2", "n3")
		c.checkAll(0, 40, "n2", "n3")

		select {
		case <-n1.Done():
			t.Error("fenced node failed before the coordinators rejected it")
		default:
		}

		began := time.Now()
		n1.Leave(t.Context()) // Leave returns at once
		client.config.OnRejected(&mapclient.RejectedError{Node: "n1", Reason: "another incarnation runs at elsewhere:1"})
		<-n1.Done()
		var rejected *mapclient.RejectedError
		if err := n1.Err(); !errors.As(err, &rejected) || rejected.Removed {
			t.Errorf("Err: got %v, want a RejectedError for a node that was not removed", err)
		}
		if took := time.Since(began); took > 5*fenceLinger {
			t.Errorf("rejected node failed after %v, want about %v", took, fenceLinger)
		}

		c.stop("n1")
		c.start("n1") // with the same data directory
		waittest.Eventually(t, "n1 in sync again", c.isFullyReplicated)
		c.checkAll(0, 40, "n1")
	})
}

// A write that is logged and not committed ends at once, with an unknown outcome.
func TestFenceEndsWritesInProgress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 8)
		c.coordinators.propose = func(partition.Change) {}

		key := ""
		waittest.Eventually(t, "n1 primary of a key", func() bool {
			m := c.coordinators.currentMap()
			for _, name := range []string{"a", "b", "c", "d", "e", "f", "g", "h", "i", "j"} {
				if at, _ := m.Partition(partition.OfString(name, len(m.Partitions))); at.Primary == "n1" {
					key = name
					return true
				}
			}
			return false
		})
		if status, body := c.do("n1", http.MethodPut, key, []byte("v")); status/100 != 2 {
			t.Fatalf("put: got %d %s, want 2xx", status, body)
		}

		n1 := c.nodes["n1"]
		client := c.clusterClient("n1")
		c.stop("n2")
		c.stop("n3")

		type response struct {
			status int
			body   string
		}
		responses := make(chan response, 1)
		go func() {
			status, body := c.request(n1, http.MethodPut, "/v1/kv/"+key+"?timeout=50s", nil)
			responses <- response{status, body}
		}()
		waittest.Eventually(t, "the write in the WAL", func() bool {
			return n1.replicas.executors.Of(partition.OfString(key, 8)).Status().Uncommitted > 0
		})

		client.fence(errors.New("another incarnation runs at elsewhere:1"))
		if r := <-responses; r.status != http.StatusGatewayTimeout || !strings.Contains(r.body, "elsewhere:1") {
			t.Errorf("got %d %s, want 504 with the reason", r.status, r.body)
		}
	})
}

// The coordinators may accept a fenced incarnation again. Its replicas have missed maps, so the
// process must restart.
func TestFencedNodeFailsWhenAcceptedAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 4)
		n1 := c.nodes["n1"]
		client := c.clusterClient("n1")

		client.fence(errors.New("another incarnation runs at elsewhere:1"))
		c.coordinators.changeMap(func(*partition.Map) {})
		select {
		case <-n1.Done():
			t.Error("node failed while the coordinators did not accept it")
		default:
		}

		client.rejected.Store(nil)
		c.coordinators.changeMap(func(*partition.Map) {})
		<-n1.Done()
		if err := n1.Err(); !errors.Is(err, errAcceptedAgain) {
			t.Errorf("Err: got %v, want %v", err, errAcceptedAgain)
		}
	})
}

func TestTemporarilyRejectedNodeServes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 4)
		n := c.nodes["n1"]
		client := c.clusterClient("n1")

		client.config.OnRejected(&mapclient.RejectedError{Node: "n1", Reason: "the map is behind", Temporary: true})
		if n.Fenced() != nil {
			t.Errorf("Fenced: got %v, want nil", n.Fenced())
		}
		c.putAll(0, 4, "n1")
		select {
		case <-n.Done():
			t.Errorf("node failed: %v", n.Err())
		default:
		}

		n.scope.running.Store(false) // as during the join
		if err := n.backend.Ready(); err == nil || !strings.Contains(err.Error(), "the map is behind") {
			t.Errorf("Ready: got %v, want the coordinators' reason", err)
		}
		n.scope.running.Store(true)
	})
}
