package gateway

import (
	"bytes"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/go-chi/chi/v5"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/ops/openapi/openapitest"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	appOrigin   = "https://app.example"
	allowOrigin = "Access-Control-Allow-Origin"
)

func withAppOrigin(o *testOptions) { o.Origins = []string{appOrigin} }

// fromPage sends a request as a browser does for a page of another origin.
func (n *testNode) fromPage(origin, method, path string, headers ...string) response {
	n.t.Helper()
	return n.do(method, path, "", append([]string{"Origin", origin, "Sec-Fetch-Site", "cross-site", "Sec-Fetch-Mode", "cors"}, headers...)...)
}

func (n *testNode) preflight(origin, method, path string) response {
	n.t.Helper()
	return n.fromPage(origin, "OPTIONS", path, "Access-Control-Request-Method", method, "Access-Control-Request-Headers", "authorization,if-match")
}

// wantReadable checks that a browser shows the response and its headers to a page of appOrigin, but only if the request
// had no cookies and no client certificate.
func (r response) wantReadable(t *testing.T) {
	t.Helper()
	for name, want := range map[string]string{
		allowOrigin:                        appOrigin,
		"Access-Control-Expose-Headers":    "*",
		"Access-Control-Allow-Credentials": "",
		"Vary":                             "Origin",
	} {
		if got := r.Header.Get(name); got != want {
			t.Errorf("%s %s: got %d with %s %q, want %q",
				r.Request.Method, r.Request.URL, r.StatusCode, name, got, want)
		}
	}
}

func (r response) wantClosed(t *testing.T) {
	t.Helper()
	if r.StatusCode != http.StatusForbidden || r.Header.Get(allowOrigin) != "" {
		t.Errorf("%s %s with %v: got %d with %v, want 403 that the page cannot read", r.Request.Method, r.Request.URL, r.Request.Header, r.StatusCode, r.Header)
	}
}

// An allowed origin gets exactly the routes whose permission is for keys.
func TestPagesReachOnlyKeys(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n4"), Limits{}, withAppOrigin)

		open := 0
		err := chi.Walk(n.gateway.router, func(method, route string, _ http.Handler, _ ...func(http.Handler) http.Handler) error {
			path := strings.NewReplacer("{id}", "3", "{profile}", "goroutine", "*", "a").Replace(route)
			preflight := n.preflight(appOrigin, method, path)
			got := n.fromPage(appOrigin, method, path)
			if openapitest.PermissionOf(t, method, route) != "keys" {
				preflight.wantClosed(t)
				got.wantClosed(t)
				return nil
			}

			open++
			got.wantReadable(t)
			if got.StatusCode == http.StatusForbidden {
				t.Errorf("%s %s: got status 403, want it allowed", method, path)
			}

			preflight.want(t, 204, "")
			for name, want := range map[string]string{
				allowOrigin:                        appOrigin,
				"Access-Control-Allow-Methods":     method,
				"Access-Control-Allow-Headers":     "authorization,if-match",
				"Access-Control-Allow-Credentials": "",
			} {
				if got := preflight.Header.Get(name); got != want {
					t.Errorf("preflight of %s %s: got %s %q, want %q", method, path, name, got, want)
				}
			}
			return nil
		})

		if err != nil || open < 10 {
			t.Fatalf("got %d routes for keys, %v, want at least 10", open, err)
		}

		for _, path := range []string{"/", "/v1/tokens", "/v1/nodes/n1/drain", "/v1/kvs", "/v1/kv%2Fa", "/v1/txn/../compact"} {
			n.preflight(appOrigin, "POST", path).wantClosed(t)
			n.fromPage(appOrigin, "POST", path).wantClosed(t)
		}
	})
}

func TestOtherOriginsAreRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n4")
		var log bytes.Buffer
		f.log = slog.New(slog.NewTextHandler(&log, nil))
		check := func(n *testNode, origin string) {
			for _, r := range []response{n.preflight(origin, "PUT", "/v1/kv/a"), n.fromPage(origin, "PUT", "/v1/kv/a"), n.fromPage(origin, "GET", "/v1/kv/a")} {
				r.want(t, 403, "cross-origin").wantClosed(t)
				if !bytes.Contains(r.body, []byte("--allowed-origins")) {
					t.Errorf("got %s, want the flag in it", r.body)
				}
			}
		}

		check(serve(t, f, Limits{}), appOrigin)
		if got := log.String(); strings.Count(got, "--allowed-origins") != 1 || !strings.Contains(got, appOrigin) {
			t.Errorf("got the log %q, want one line with the flag and the origin", got)
		}

		n := serve(t, f, Limits{}, withAppOrigin)
		for _, origin := range []string{
			"", "null", "http://app.example", "https://app.example:8443",
			"https://app.example.evil.example", "https://my.app.example", "http://localhost.evil.example",
		} {
			check(n, origin)
		}

		const developer = "http://localhost:5173"
		for _, r := range []response{n.fromPage(developer, "GET", "/v1/kv/a"), n.preflight(developer, "PUT", "/v1/kv/a")} {
			if h := r.want(t, 403, "cross-origin").Header; h.Get(allowOrigin) != developer {
				t.Errorf("got %v, want that a page on the browser's machine can read the rejection", h)
			}
		}

		if sent := f.attempts(); sent > 0 {
			t.Errorf("the gateway sent %d operations, want 0", sent)
		}

		// Over plain HTTP to another machine, a browser does not say which page loads a script or an image.
		if h := n.do("GET", "/v1/kv/a", "", "User-Agent", "Mozilla/5.0").Header; h.Get(headerResourcePolicy) != "same-origin" {
			t.Errorf("got %v, want that the browser keeps the response from other origins", h)
		}
	})
}

// Without the headers of CORS, a page would see each of these errors as a network failure.
func TestPagesReadErrorsOfEveryLayer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n4")
		f.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
			done(replica.Response{Outcome: replica.Overloaded, Partition: op.Partition, Epoch: op.Epoch}, routing.Replied)
		}
		n := addTokens(serve(t, f, Limits{}, withAppOrigin, withAuthorization), []access.Verbs{access.Write})
		token := []string{"Authorization", "Bearer " + n.tokens["write"]}
		n.preflight(appOrigin, "PUT", "/v1/kv/a/1").want(t, 204, "") // a preflight never has the token
		n.fromPage(appOrigin, "PUT", "/v1/kv/a/1").want(t, 401, "unauthenticated").wantReadable(t)
		n.fromPage(appOrigin, "PUT", "/v1/kv/b", token...).want(t, 403, "permission-denied").wantReadable(t)
		n.fromPage(appOrigin, "POST", "/v1/kv/a/1", token...).want(t, 405, "method-not-allowed").wantReadable(t)
		n.fromPage(appOrigin, "GET", "/v1/watch?prefix=a/&token=x", token...).want(t, 400, "bad-parameter").wantReadable(t)
		n.fromPage(appOrigin, "PUT", "/v1/kv/a/1", token...).want(t, 429, "overloaded").wantReadable(t) // the primary says so
		f.fence(fenceReason)
		n.fromPage(appOrigin, "PUT", "/v1/kv/a/1", token...).want(t, 503, "unavailable").wantReadable(t)

		for method, status := range map[string]int{"OPTIONS": 204, "PUT": 421} {
			r, err := http.NewRequestWithContext(t.Context(), method, n.url+"/v1/kv/a/1", http.NoBody)
			if err != nil {
				t.Fatal(err)
			}
			r.Host = "unknown.example"
			r.Header = http.Header{"Origin": {appOrigin}, "Access-Control-Request-Method": {"PUT"}}
			if h := n.sendRequest(r).want(t, status, "").Header; h.Get(allowOrigin) != appOrigin {
				t.Errorf("%s with another Host: got %v, want that the page can read it", method, h)
			}
		}

		full := serve(t, newFakeBackend("n4"), Limits{MaxConnections: 1}, withAppOrigin)
		full.dial(t)
		full.preflight(appOrigin, "PUT", "/v1/kv/a").want(t, 204, "")
		full.fromPage(appOrigin, "PUT", "/v1/kv/a").want(t, 429, "too-many-connections").wantReadable(t)
	})
}

// A browser presents its certificate for any page, also in requests that need no preflight.
func TestCertificateDoesNotCountForOtherOrigins(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		node := serveSecure(t, newFakeBackend("n4"), Limits{}, withAppOrigin, withAuthorization) // the client is admin
		n := addTokens(node.testNode, []access.Verbs{access.Read})
		n.do("PUT", "/v1/kv/b", "v", "Origin", n.url, "Sec-Fetch-Site", "same-origin").want(t, 201, "")
		for _, route := range []string{"GET /v1/kv/b", "DELETE /v1/kv/b", "GET /v1/kv", "GET /v1/watch", "POST /v1/txn", "POST /v1/batch"} {
			method, path, _ := strings.Cut(route, " ")
			n.fromPage(appOrigin, method, path).want(t, 401, "unauthenticated")
		}
		for _, path := range []string{"/v1/kv/b", "/metrics"} {
			n.do("GET", path, "", "Sec-Fetch-Site", "cross-site", "Sec-Fetch-Mode", "navigate").want(t, 401, "unauthenticated")
			n.do("GET", path, "", "Sec-Fetch-Site", "none", "Sec-Fetch-Mode", "navigate").want(t, 200, "") // the user has typed the address
		}
		n.fromPage(appOrigin, "GET", "/v1/kv/b", "Authorization", "Bearer "+n.tokens["read"]).want(t, 403, "permission-denied")
	})
}
