package gateway

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/access/signedtoken"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
)

// fence makes the node fenced. It is safe for concurrent use.
func (f *fakeBackend) fence(reason string) {
	err := errors.New(reason)
	f.fenced.Store(&err)
}

const fenceReason = "another incarnation has its place"

func TestFencedNodeServesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n4")
		n := serve(t, f, Limits{})
		n.do("PUT", "/v1/kv/k", "v")
		f.fence(fenceReason)
		sent := f.attempts()

		for _, method := range []string{"GET", "HEAD", "PUT", "DELETE"} {
			r := n.do(method, "/v1/kv/k", "")
			if r.StatusCode != http.StatusServiceUnavailable || (method != "HEAD" && !strings.Contains(string(r.body), fenceReason)) {
				t.Errorf("%s: got %d %s, want 503 with the reason", method, r.StatusCode, r.body)
			}
			if role := r.Header.Get("Holdfast-Role"); role != "none" {
				t.Errorf("%s: got role %s, want none", method, role)
			}
		}

		for _, path := range []string{"/v1/kv/k?consistency=stale", "/v1/partitions", "/v1/partitions/1", "/v1/nodes", "/v1/cluster", "/v1/locate/k"} {
			if r := n.do("GET", path, ""); r.StatusCode != http.StatusServiceUnavailable || !strings.Contains(string(r.body), fenceReason) {
				t.Errorf("%s: got %d %s, want 503 with the reason", path, r.StatusCode, r.body)
			}
		}

		if n := f.attempts() - sent; n != 0 {
			t.Errorf("the fenced node forwarded %d requests, want 0", n)
		}
	})
}

func TestFenceEndsRequestInFlight(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		delivery routing.Delivery
		status   int
	}{
		"never sent": {routing.NeverSent, http.StatusServiceUnavailable},
		"maybe sent": {routing.MaybeSent, http.StatusGatewayTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				f := newFakeBackend("n4")
				f.send = func(_ partition.NodeID, _ replica.Operation, done func(replica.Response, routing.Delivery)) {
					f.fence(fenceReason)
					done(replica.Response{}, test.delivery)
				}
				n := serve(t, f, Limits{})

				began := time.Now()
				r := n.do("PUT", "/v1/kv/k?timeout=50s", "v")
				if r.StatusCode != test.status {
					t.Errorf("got status %d, want %d", r.StatusCode, test.status)
				}
				if !strings.Contains(string(r.body), fenceReason) {
					t.Errorf("got %s, want the reason %q in it", r.body, fenceReason)
				}
				if took := time.Since(began); took > 20*time.Second {
					t.Errorf("the request ended after %v, want at most 20s", took)
				}
			})
		})
	}
}

// The reason for a fence names the address of the other process.
func TestSubjectDoesNotLearnWhyNodeIsFenced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n4")
		n := addTokens(serve(t, f, Limits{}, withAuthorization), []access.Verbs{access.AllVerbs})
		const role = "read-write-list-watch"
		key, _ := signedtoken.GenerateKey()
		n.change(access.SetIssuer{Issuer: access.Issuer{Name: "a", Audience: "b", Role: role, Keys: []access.PublicKey{key.Public}}})
		n.tokens["ada"], _ = key.Sign("a", "b", "ada", time.Now().Add(time.Hour))
		f.fence(fenceReason)

		for _, test := range []struct{ method, path, body string }{
			{"GET", "/v1/kv/a/k", ""},
			{"PUT", "/v1/kv/a/k", "v"},
			{"GET", "/v1/kv?prefix=a/", ""},
			{"DELETE", "/v1/kv?prefix=a/", ""},
			{"GET", "/v1/watch?prefix=a/", ""},
			{"POST", "/v1/txn", `{"then":[{"op":"get","key":"a/k"}]}`},
			{"POST", "/v1/batch", `{"operations":[{"op":"get","key":"a/k"}]}`},
		} {
			for caller, want := range map[string]bool{role: true, "ada": false} {
				body := string(n.as(caller, test.method, test.path, test.body, "Content-Type", "application/json").body)
				if !strings.Contains(body, "unavailable") || strings.Contains(body, fenceReason) != want {
					t.Errorf("%v as %s: got %s, want the reason: %t", test, caller, body, want)
				}
			}
		}
	})
}
