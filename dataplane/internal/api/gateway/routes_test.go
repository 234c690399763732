package gateway

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/go-chi/chi/v5"
)

// eachRoute calls f for each method of each route.
func eachRoute(t *testing.T, n *testNode, f func(method, path string)) {
	t.Helper()
	routes := 0
	err := chi.Walk(n.gateway.router, func(method, route string, _ http.Handler, _ ...func(http.Handler) http.Handler) error {
		routes++
		f(method, strings.NewReplacer("{id}", "3", "{profile}", "goroutine", "*", "a").Replace(route))
		return nil
	})
	if err != nil || routes < 10 {
		t.Fatalf("got %d routes, %v, want at least 10", routes, err)
	}
}

// Every route with GET supports HEAD too. For other methods, the response lists the supported ones.
func TestMethodsOfEveryRoute(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n2")
		f.values["a"] = fakeValue{value: []byte("v"), sequence: 1}
		n := serve(t, f, Limits{})

		eachRoute(t, n, func(method, path string) {
			if method == http.MethodGet && path != "/v1/watch" { // a watch has no end
				get := n.do("GET", path, "")
				head := n.do("HEAD", path, "")
				if get.StatusCode != 200 || head.StatusCode != 200 {
					t.Errorf("%s: got %d for GET and %d for HEAD, want 200", path, get.StatusCode, head.StatusCode)
				}
				if got, want := head.Header.Get("Content-Type"), get.Header.Get("Content-Type"); got != want {
					t.Errorf("HEAD %s: got Content-Type %q, want %q as for GET", path, got, want)
				}
			}

			for _, other := range []string{"OPTIONS", "TRACE", "POST"} {
				if n.gateway.router.Match(chi.NewRouteContext(), other, path) {
					continue
				}
				r := n.do(other, path, "").want(t, 405, "method-not-allowed")
				if !slices.Contains(strings.Split(r.Header.Get("Allow"), ", "), method) {
					t.Errorf("%s %s: got Allow %q, want %s in it", other, path, r.Header.Get("Allow"), method)
				}
			}
		})
	})
}

func TestResponseSecurityHeaders(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n2"), Limits{MaxValueBytes: 100, RequestMemory: 100})
		n.do("PUT", "/v1/kv/page", "<script>alert(1)</script>", "Content-Type", "text/html").want(t, 201, "")
		for _, r := range []response{
			n.do("GET", "/v1/kv/page", "").want(t, 200, ""), n.do("HEAD", "/v1/kv/page", "").want(t, 200, ""),
			n.do("GET", "/v1/kv/none", "").want(t, 404, ""), n.do("PUT", "/v1/kv/page", "v").want(t, 200, ""),
			n.do("DELETE", "/v1/kv/page", "").want(t, 204, ""), n.do("PUT", "/v1/kv/page", strings.Repeat("x", 101)).want(t, 413, ""),
			n.do("POST", "/v1/kv/page", "").want(t, 405, ""), n.do("GET", "/v1/kv/page", "", "Host", "evil.example"),
		} {
			if h := r.Header; h.Get("X-Content-Type-Options") != "nosniff" || h.Get("Content-Security-Policy") != "sandbox; default-src 'none'" {
				t.Errorf("%s %s: got %v, want the security headers", r.Request.Method, r.Request.URL, h)
			}
		}
	})
}

// A web page of another origin cannot change anything. A page whose host name resolves to this node
// (DNS rebinding) cannot read anything either.
func TestCrossOriginRequestsAreRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n2")
		n := serve(t, f, Limits{})

		eachRoute(t, n, func(method, path string) {
			if method != http.MethodGet && method != http.MethodHead {
				for _, headers := range [][]string{
					{"Sec-Fetch-Site", "cross-site"}, {"Sec-Fetch-Site", "same-site"},
					{"Origin", "http://evil.example"}, {"Origin", "null"},
				} {
					n.do(method, path, "", headers...).want(t, 403, "cross-origin")
				}
			}

			r, err := http.NewRequestWithContext(t.Context(), method, n.url+path, http.NoBody)
			if err != nil {
				t.Fatal(err)
			}
			for range 2 { // the second time on the same connection
				n.do("GET", "/livez", "").want(t, 200, "")
				r.Host = "evil.example:7070"
				if got := n.sendRequest(r); got.StatusCode != 421 || (len(got.body) > 0 && !strings.Contains(string(got.body), "host-not-allowed")) {
					t.Errorf("%s %s with another Host: got %d %s, want 421", method, path, got.StatusCode, got.body)
				}
			}
		})

		if n := f.attempts(); n > 0 {
			t.Errorf("the gateway sent %d operations, want 0", n)
		}

		n.do("PUT", "/v1/kv/a", "v", "Origin", n.url, "Sec-Fetch-Site", "same-origin").want(t, 201, "")
	})
}

func TestErrorDetails(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n4"), Limits{MaxValueBytes: 1000, RequestMemory: 1000})
		tag := n.do("PUT", "/v1/kv/a", "v").want(t, 201, "").Header.Get("ETag")

		for _, r := range []struct {
			response
			words string
		}{
			{n.do("PUT", "/v1/kv/a", strings.Repeat("x", 1001)).want(t, 413, "value-too-large"), "1000 bytes"},
			{n.do("PUT", "/v1/kv/a", "w", "If-Match", "W/"+tag).want(t, 412, "precondition-failed"), "weak ETag"},
			{n.do("DELETE", "/v1/kv/a", "", "If-Match", `"0-1", W/`+tag).want(t, 412, "precondition-failed"), "weak ETag"},
			{n.do("GET", "/v1/kv/a", "", "If-Match", "W/"+tag).want(t, 412, "precondition-failed"), "weak ETag"},
		} {
			if !strings.Contains(string(r.body), r.words) {
				t.Errorf("got %s, want %q in it", r.body, r.words)
			}
		}

		if r := n.do("PUT", "/v1/kv/a", "w", "If-Match", `"aW/"`).want(t, 412, ""); strings.Contains(string(r.body), "weak") {
			t.Errorf("If-Match without a weak tag: got %s", r.body)
		}
	})
}
