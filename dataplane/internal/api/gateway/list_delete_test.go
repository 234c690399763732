package gateway

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
)

// delayOperations makes each operation take a second on its way to the primary.
func (n *testNode) delayOperations() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
		time.AfterFunc(time.Second, func() { done(n.apply(&op), routing.Replied) })
	}
}

func TestDeletePrefixSparesWritesAfterItsClientHasLeft(t *testing.T) {
	t.Parallel()
	for name, delay := range map[string]func(*testNode){
		"during the list":      func(n *testNode) { n.beforeList = func(int) { <-time.After(time.Second) } },
		"during the deletions": (*testNode).delayOperations,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				n := serve(t, newFakeBackend("n4"), Limits{})
				keys := []string{"k1", "k2", "k3", "k4"}
				for _, key := range keys {
					n.do("PUT", "/v1/kv/"+key, "old").want(t, 201, "")
				}
				delay(n)

				ctx, cancel := context.WithTimeout(t.Context(), time.Second/2)
				defer cancel()
				r, _ := http.NewRequestWithContext(ctx, http.MethodDelete, n.url+"/v1/kv?prefix=k", nil)
				if resp, err := n.client.Do(r); err == nil {
					resp.Body.Close()
					t.Fatalf("got %s, want a timeout", resp.Status)
				}

				for _, key := range keys {
					n.apply(&replica.Operation{Action: replica.Put, Key: []byte(key), Value: []byte("new")})
				}
				advance(time.Minute)
				for _, key := range keys {
					if got := n.apply(&replica.Operation{Action: replica.Get, Key: []byte(key)}); string(got.Value) != "new" {
						t.Errorf("got %q for %s, want the new value", got.Value, key)
					}
				}
			})
		})
	}
}

func TestDeletePrefixDeletesChangedKeysWhileItsClientWaits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n4"), Limits{})
		for _, key := range []string{"k-changed", "k-gone", "k-same"} {
			n.do("PUT", "/v1/kv/"+key, "old").want(t, 201, "")
		}
		n.delayOperations()

		wait := inBackground(t, func() response { return n.do("DELETE", "/v1/kv?prefix=k", "") })
		advance(time.Second / 2)
		n.apply(&replica.Operation{Action: replica.Put, Key: []byte("k-changed"), Value: []byte("derived")})
		n.apply(&replica.Operation{Action: replica.Delete, Key: []byte("k-gone")})

		if got := strings.TrimSpace(string(wait().want(t, 200, "").body)); got != `{"deleted":2}` {
			t.Errorf("got %s, want 2 deleted keys", got)
		}
		n.do("GET", "/v1/kv/k-changed", "").want(t, 404, "key-not-found")
	})
}
