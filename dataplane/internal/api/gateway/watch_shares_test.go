package gateway

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
)

// withUsers adds tokens for two users, whose requests come from the same address.
func withUsers(node *testNode) *protectedNode {
	n := addTokens(node, nil)
	for _, user := range []string{"eve", "ada"} {
		n.addToken(user, access.NoCapability, access.Grant{Verbs: access.Read | access.List | access.Watch})
	}
	return n
}

func (n *protectedNode) watchAs(t *testing.T, user, query string, headers ...string) *testStream {
	t.Helper()
	return n.watch(t, "GET", "/v1/watch?"+query, "", append(headers, "Authorization", "Bearer "+n.tokens[user])...)
}

func TestCallersShareWatches(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := withUsers(serve(t, newFakeBackend("n2"), Limits{MaxWatches: 4}, withAuthorization))
		for range 2 {
			n.watchAs(t, "eve", "key=a").want("synced")
		}
		n.watchAs(t, "eve", "key=a").wantEnd("too-many-watchers", 2, 10, "")
		n.as("eve", "GET", "/v1/kv/a?wait=1s", "").want(t, 429, "too-many-watchers")
		n.watchAs(t, "ada", "key=a").want("synced")
		if s := n.gateway.stats(); s.Watches != 3 || s.MaxWatches != 4 {
			t.Errorf("the stats show %d of %d watches, want 3 of 4", s.Watches, s.MaxWatches)
		}
	})
}

func TestCallersShareInitialReads(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n2")
		f.watches.onPage = func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
		n := withUsers(serve(t, f, Limits{MaxInitialReads: 4}, withAuthorization))
		for _, user := range []string{"eve", "eve", "eve", "eve", "ada"} {
			n.watchAs(t, user, "key=a&initial=true")
		}
		synctest.Wait()
		if reads := n.gateway.initialReads; reads.InUse() != 3 || reads.WaitingTransfers() != 0 {
			t.Errorf("%d watches read and %d wait for the node, want 3 and 0", reads.InUse(), reads.WaitingTransfers())
		}
	})
}

// A proxy gets more than half of the connections, but none of its callers does.
func TestCallersShareConnectionsOfProxy(t *testing.T) {
	t.Parallel()
	f := newFakeBackend("n2")
	f.overTCP = true
	n := withUsers(serve(t, f, Limits{MaxConnections: 32}, withAuthorization, func(o *testOptions) {
		o.Authorization.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	}))
	for range 13 {
		n.watchAs(t, "eve", "key=a").want("synced")
	}
	for range 6 {
		n.watchAs(t, "ada", "key=a").want("synced")
	}
	n.as("eve", "GET", "/v1/kv/a", "").want(t, http.StatusTooManyRequests, "too-many-connections")
	if r := n.as("ada", "GET", "/v1/kv/a", ""); r.StatusCode != http.StatusNotFound {
		t.Errorf("the other caller got %d %s, want 404", r.StatusCode, r.body)
	}
}

// A caller that has left with a debt waits for it when it resumes, and nobody else does.
func TestSkippedChangesArePacedByCaller(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n2")
		n := withUsers(serve(t, f, Limits{}, withAuthorization))
		first := n.watchAs(t, "eve", "key=a")
		cursor := first.want("synced").Cursor
		first.response.Body.Close()
		synctest.Wait()

		gone, cancel := context.WithCancel(t.Context())
		cancel()
		watches := &n.gateway.watches
		watches.mu.Lock()
		for _, share := range watches.shares {
			for range 5 * callerSkipRate / skipBurst {
				_ = share.pace(gone, skipBurst)
			}
		}
		for i := range 10 * minSweep {
			watches.shareOf(fmt.Sprint(i))
		}
		if len(watches.shares) > minSweep {
			t.Errorf("%d idle shares are kept, want at most %d", len(watches.shares), minSweep)
		}
		watches.mu.Unlock()

		for _, user := range []string{"ada", "eve"} {
			began := time.Now()
			n.watchAs(t, user, "key=a", "Last-Event-ID", cursor).want("bookmark")
			if took := time.Since(began); (took > time.Second) != (user == "eve") {
				t.Errorf("%s has waited for %v of simulated time", user, took)
			}
		}
	})
}
