package gateway

import (
	"bufio"
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/coordinator/access/signedtoken"
	"github.com/holdfast-io/holdfast/transport/httpguard"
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
		n := withUsers(serve(t, newFakeBackend("n2"), Limits{MaxConnections: 6}, withAuthorization))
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
		wantReads := func(want int64) {
			t.Helper()
			synctest.Wait()
			if got := n.gateway.initialReads.InUse(); got != want {
				t.Errorf("%d watches read their contents, want %d", got, want)
			}
		}

		for range maxWaitingReads + 4 {
			n.watchAs(t, "eve", "key=a&initial=true")
		}
		advance(maxWaitingReads / clientStartSlots * maxStartTime) // all of them get past the start queue
		wantReads(3)
		n.watchAs(t, "ada", "key=a&initial=true")
		wantReads(4)
	})
}

// A new token gives a subject no more watches, and the other subjects of its role keep theirs.
func TestWatchesOfSubjectAreLimited(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := withUsers(serve(t, newFakeBackend("n2"), Limits{}, withAuthorization))
		key, _ := signedtoken.GenerateKey()
		issuer := access.Issuer{Name: "a", Audience: "b", Role: "eve", Keys: []access.PublicKey{key.Public}}
		n.change(access.SetIssuer{Issuer: issuer})
		expiresAt := time.Now().Add(time.Hour)
		signInAndWatch := func(subject string) *testStream {
			expiresAt = expiresAt.Add(-time.Second)
			n.tokens[subject], _ = key.Sign("a", "b", subject, expiresAt)
			return n.watchAs(t, subject, "key=a")
		}

		for range maxSubjectWatches {
			signInAndWatch("mallory").want("synced")
		}
		signInAndWatch("mallory").wantEnd("too-many-watchers", 2, 10, "")
		signInAndWatch("bob").want("synced")
	})
}

// Each browser has its own HTTP/2 connection, which takes two slots whether or not it carries a watch.
func TestBrowsersLeaveRoomForRequests(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ path, agent string }{
		{"/v1/watch?key=a", "Mozilla/5.0"}, {"/v1/watch?key=a", "an app"}, {"/v1/kv/a", "Mozilla/5.0"},
	} {
		synctest.Test(t, func(t *testing.T) {
			const slots = 40
			secure := serveSecure(t, newFakeBackend("n2"), Limits{ConnMemory: slots * httpguard.DefaultConnMemory}, withAuthorization)
			n := withUsers(secure.testNode)
			get := func(client *http.Client, path string) {
				r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, n.url+path, nil)
				r.Header.Set("Authorization", "Bearer "+n.tokens["ada"])
				r.Header.Set("User-Agent", test.agent)
				response, err := client.Do(r)
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { response.Body.Close() })
				if response.StatusCode != http.StatusOK && response.StatusCode != http.StatusNotFound {
					t.Fatalf("%+v: got status %d for %s", test, response.StatusCode, path)
				}
			}

			first := secure.http2Client(t)
			get(first, test.path)
			for range slots {
				get(secure.http2Client(t), test.path)
				<-time.After(time.Second) // net/http closes a connection this long after its GOAWAY
			}
			get(first, "/v1/kv/a")
			if open := n.gateway.requests.ConnLimiter.Open(); open < slots/2 || open > slots*4/5 {
				t.Errorf("%+v: the browsers hold %d of %d slots", test, open, slots)
			}
		})
	}
}

func TestSharesOfWatchSlots(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name            string
		owner           watchOwner
		addresses, want int
	}{
		{"token at one address", watchOwner{caller: httpaccess.Share{Key: "t", Weight: 15}}, 1, 80},
		{"token at many addresses", watchOwner{caller: httpaccess.Share{Key: "t", Weight: 15}}, 160, 150},
		{"subject", watchOwner{caller: httpaccess.Share{Key: "s", Weight: 1}, isSubject: true}, 160, 32},
	} {
		slots := newWatchSlots(160)
		for i := range slots.limit {
			test.owner.client = fmt.Sprint(i % test.addresses)
			slots.acquire(test.owner)
		}
		if got := slots.byCaller.Held(test.owner.caller.Key); got != test.want {
			t.Errorf("%s: got %d watches, want %d", test.name, got, test.want)
		}
	}
}

// A proxy gets more than half of the connections, but none of its callers gets all of those.
func TestCallersShareConnectionsOfProxy(t *testing.T) {
	t.Parallel()
	f := newFakeBackend("n2")
	f.overTCP = true
	n := withUsers(serve(t, f, Limits{MaxConnections: 64}, withAuthorization, func(o *testOptions) {
		o.Authorization.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	}))

	for range 57 { // each of these requests waits for its body
		conn := n.dial(t)
		defer conn.Close()
		fmt.Fprintf(conn, "POST /v1/batch HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer %s\r\n"+
			"Content-Type: application/json\r\nContent-Length: 1000\r\nExpect: 100-continue\r\n\r\n", n.tokens["eve"])
		if status, err := bufio.NewReader(conn).ReadString('\n'); !strings.Contains(status, "100") {
			t.Fatalf("got %q and %v, want the request to be admitted", status, err)
		}
	}

	n.as("eve", "GET", "/v1/kv/a", "").want(t, http.StatusTooManyRequests, "too-many-connections")
	if r := n.as("ada", "GET", "/v1/kv/a", ""); r.StatusCode != http.StatusNotFound {
		t.Errorf("the other caller got %d %s, want 404", r.StatusCode, r.body)
	}
}

func TestWithheldBodiesCountAgainstTheirSender(t *testing.T) {
	t.Parallel()
	f := newFakeBackend("n2")
	f.overTCP = true
	n := withUsers(serve(t, f, Limits{MaxConnections: 32}, withAuthorization, func(o *testOptions) {
		o.Authorization.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	}))

	const share = 15
	statuses := make(chan string, share+1)
	for range share + 1 {
		conn := n.dial(t)
		defer conn.Close()
		fmt.Fprint(conn, "PUT /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000\r\n\r\n")
		go func() {
			status, _ := bufio.NewReader(conn).ReadString('\n')
			statuses <- status
		}()
	}
	if status := <-statuses; !strings.Contains(status, "429") {
		t.Errorf("the first response is %q, want 429 for the request beyond the share", status)
	}
}

// A caller that has a debt waits for it when it resumes, and nobody else does.
func TestSkippedChangesArePacedByCaller(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n2")
		n := withUsers(serve(t, f, Limits{}, withAuthorization))
		first := n.watchAs(t, "eve", "key=a")
		cursor := first.want("synced").Cursor
		n.watchAs(t, "eve", "key=a", "Last-Event-ID", cursor).want("bookmark")
		synctest.Wait()

		gone, cancel := context.WithCancel(t.Context())
		cancel()
		skips := n.gateway.watches.skips
		for caller := range skips.callers {
			for range 5 * callerSkipRate / skipBurst {
				_ = skips.pace(gone, caller, skipBurst)
			}
		}
		for i := range 10 * minSweep {
			skips.chargeCaller(fmt.Sprint(i), 0)
		}
		if len(skips.callers) > minSweep {
			t.Errorf("%d idle callers are kept, want at most %d", len(skips.callers), minSweep)
		}

		for _, user := range []string{"ada", "eve"} {
			began := time.Now()
			n.watchAs(t, user, "key=a", "Last-Event-ID", cursor).want("bookmark")
			if took := time.Since(began); (took > time.Second) != (user == "eve") {
				t.Errorf("%s has waited for %v of simulated time", user, took)
			}
		}
	})
}
