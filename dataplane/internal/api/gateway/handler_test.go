package gateway

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

func TestGetPutDelete(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n4"), Limits{})
		n.do("GET", "/v1/kv/a", "").want(t, 404, "key-not-found")

		created := n.do("PUT", "/v1/kv/a", "one").want(t, 201, "")
		tag := created.Header.Get("ETag")
		if tag != `"0badcafe-1"` {
			t.Fatalf("PUT: got ETag %s, want \"0badcafe-1\"", tag)
		}

		got := n.do("GET", "/v1/kv/a", "").want(t, 200, "")
		for name, want := range map[string]string{
			"ETag": tag, "Content-Length": "3", "Cache-Control": "no-cache", "Holdfast-Node": "n4", "Holdfast-Role": "none",
			"Holdfast-Partition": partition.Of([]byte("a"), 8).String(), "Content-Type": "application/octet-stream",
		} {
			if got.Header.Get(name) != want {
				t.Errorf("header %s: got %q, want %q", name, got.Header.Get(name), want)
			}
		}
		if string(got.body) != "one" {
			t.Fatalf("GET: got %q, want %q", got.body, "one")
		}

		if head := n.do("HEAD", "/v1/kv/a", "").want(t, 200, ""); len(head.body) != 0 || head.Header.Get("Content-Length") != "3" {
			t.Fatalf("HEAD: got body %q with %v, want no body and length 3", head.body, head.Header)
		}

		n.do("PUT", "/v1/kv/a", "").want(t, 200, "")
		if got := n.do("GET", "/v1/kv/a", "").want(t, 200, ""); len(got.body) != 0 {
			t.Fatalf("GET of an empty value: got %q", got.body)
		}

		if d := n.do("DELETE", "/v1/kv/a", "").want(t, 204, ""); d.Header.Get("Holdfast-Existed") != "true" {
			t.Fatalf("DELETE of an existing key: got %v, want Holdfast-Existed: true", d.Header)
		}
		if d := n.do("DELETE", "/v1/kv/a", "").want(t, 204, ""); d.Header.Get("Holdfast-Existed") != "false" {
			t.Fatalf("DELETE of a missing key: got %v, want Holdfast-Existed: false", d.Header)
		}
		n.do("HEAD", "/v1/kv/a", "").want(t, 404, "")

		n.fakeBackend.mu.Lock()
		if len(n.fakeBackend.openRequests) != 0 {
			t.Errorf("open request IDs: got %v, want none", n.fakeBackend.openRequests)
		}
		n.fakeBackend.mu.Unlock()
	})
}

func TestConditions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n4"), Limits{})
		first := n.do("PUT", "/v1/kv/k", "1", "If-None-Match", "*").want(t, 201, "").Header.Get("ETag")
		taken := n.do("PUT", "/v1/kv/k", "2", "If-None-Match", "*").want(t, 412, "precondition-failed")
		if taken.Header.Get("ETag") != first {
			t.Fatalf("412: got ETag %q, want the current one, %q", taken.Header.Get("ETag"), first)
		}

		second := n.do("PUT", "/v1/kv/k", "2", "If-Match", first).want(t, 200, "").Header.Get("ETag")
		n.do("PUT", "/v1/kv/k", "3", "If-Match", first).want(t, 412, "precondition-failed")
		n.do("PUT", "/v1/kv/k", "3", "If-Match", `"other", `+second).want(t, 200, "")
		n.do("PUT", "/v1/kv/k", "3", "If-Match", "*").want(t, 200, "")
		n.do("DELETE", "/v1/kv/k", "", "If-Match", first, "If-Match", second).want(t, 412, "")

		current := n.do("HEAD", "/v1/kv/k", "").Header.Get("ETag")
		n.do("GET", "/v1/kv/k", "", "If-None-Match", first).want(t, 200, "")
		if r := n.do("GET", "/v1/kv/k", "", "If-None-Match", first+`,W/`+current).want(t, 304, ""); r.Header.Get("ETag") != current {
			t.Fatalf("304: got ETag %q, want %q", r.Header.Get("ETag"), current)
		}
		n.do("GET", "/v1/kv/k", "", "If-Match", first).want(t, 412, "precondition-failed")

		n.do("PUT", "/v1/kv/k", "4", "If-Match", `W/`+current).want(t, 412, "precondition-failed")
		n.do("PUT", "/v1/kv/k", "4", "If-None-Match", current).want(t, 412, "precondition-failed")

		n.do("DELETE", "/v1/kv/k", "", "If-Match", current).want(t, 204, "")
		absent := n.do("PUT", "/v1/kv/k", "5", "If-Match", "*").want(t, 412, "precondition-failed")
		if absent.Header.Get("ETag") != "" {
			t.Fatalf("412 for a missing key: got ETag %q, want none", absent.Header.Get("ETag"))
		}
	})
}

func TestKeysMayHaveAnyBytes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n4"), Limits{})
		for path, key := range map[string]string{
			"a%2Fb": "a/b", "a/c": "a/c", "a//d/": "a//d/", "/e": "/e", "a/../f": "a/../f", "%2e%2E/./": ".././",
			"plus+plus": "plus+plus", "space%20": "space ", "%00%ff%0A": "\x00\xff\n", "%25%32%46": "%2F", "a;b,c=d": "a;b,c=d",
			"%7Btag%7D": "{tag}", "{tag}2": "{tag}2", "*": "*", "%C3%A9": "é", "a%3Fb": "a?b", "a%23b": "a#b", "http://x/y": "http://x/y",
			strings.Repeat("k", request.MaxKeySize):   strings.Repeat("k", request.MaxKeySize),
			strings.Repeat("%2F", request.MaxKeySize): strings.Repeat("/", request.MaxKeySize),
		} {
			r, err := http.NewRequest("PUT", n.url, strings.NewReader("v"))
			if err != nil {
				t.Fatal(err)
			}
			r.URL.Opaque = "/v1/kv/" + path // net/http sends it unchanged
			if a := n.sendRequest(r); a.StatusCode != 201 {
				t.Fatalf("path %q: got %d %s, want 201", path, a.StatusCode, a.body)
			}

			n.fakeBackend.mu.Lock()
			if got := string(n.fakeBackend.sent[len(n.fakeBackend.sent)-1].Key); got != key {
				t.Errorf("path %q: got key %q, want %q", path, got, key)
			}
			n.fakeBackend.mu.Unlock()
		}

		n.do("GET", "/v1/kv/", "").want(t, 400, "empty-key")
		n.do("GET", "/v1/kv/"+strings.Repeat("k", request.MaxKeySize+1), "").want(t, 400, "key-too-long")

		n.do("GET", "/v1%2Fkv/a", "").want(t, 404, "no-such-route")
	})
}

func TestInvalidRequestsAreRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n4"), Limits{MaxValueBytes: 10, RequestMemory: 100})
		for _, test := range []struct {
			method, path, body string
			headers            []string
			status             int
			code               string
		}{
			{method: "GET", path: "/v1/debug/pprof/profile?seconds=31", status: 400, code: "bad-parameter"},
			{method: "GET", path: "/v1/debug/pprof/cmdline", status: 404, code: "no-such-route"},
			{method: "GET", path: "/v1/kv/a?timeout=fast", status: 400, code: "bad-timeout"},
			{method: "GET", path: "/v1/kv/a?timeout=", status: 400, code: "bad-timeout"},
			{method: "GET", path: "/v1/kv/a?timeout=-1s", status: 400, code: "bad-timeout"},
			{method: "GET", path: "/v1/kv/a?timeout=0s", status: 400, code: "bad-timeout"},
			{method: "PUT", path: "/v1/kv/a?timeout=61s", status: 400, code: "bad-timeout"},
			{method: "GET", path: "/v1/kv/a?timeout=1s&timeout=2s", status: 400, code: "bad-parameter"},
			{method: "GET", path: "/v1/kv/a?timout=1s", status: 400, code: "bad-parameter"},
			{method: "GET", path: "/v1/kv/a?timeout=%zz", status: 400, code: "bad-parameter"},
			{method: "GET", path: "/v1/kv/a?consistency=eventual", status: 400, code: "bad-consistency"},
			{method: "PUT", path: "/v1/kv/a?consistency=stale", status: 400, code: "bad-consistency"},
			{method: "PUT", path: "/v1/kv/a?ttl=30", status: 400, code: "bad-ttl"},
			{method: "PUT", path: "/v1/kv/a?ttl=0s", status: 400, code: "bad-ttl"},
			{method: "PUT", path: "/v1/kv/a?ttl=1us", status: 400, code: "bad-ttl"},
			{method: "PUT", path: "/v1/kv/a?ttl=3661d", status: 400, code: "bad-ttl"},
			{method: "PUT", path: "/v1/kv/a?keep_ttl=true&ttl=none", status: 400, code: "bad-ttl"},
			{method: "PUT", path: "/v1/kv/a?keep_ttl=false", status: 400, code: "bad-ttl"},
			{method: "DELETE", path: "/v1/kv/a?keep_ttl=true", status: 400, code: "bad-ttl"},
			{method: "GET", path: "/v1/kv/a?ttl=30s", status: 400, code: "bad-ttl"},
			{method: "DELETE", path: "/v1/kv/a?ttl=30s", status: 400, code: "bad-ttl"},
			{method: "PUT", path: "/v1/kv/a", headers: []string{"Idempotency-Key", ""}, status: 400, code: "bad-idempotency-key"},
			{method: "PUT", path: "/v1/kv/a", headers: []string{"Idempotency-Key", strings.Repeat("x", 256)}, status: 400, code: "bad-idempotency-key"},
			{method: "DELETE", path: "/v1/kv/a", headers: []string{"Idempotency-Key", "caf\u00e9"}, status: 400, code: "bad-idempotency-key"},
			{method: "PUT", path: "/v1/kv/a", headers: []string{"If-Match", "abc"}, status: 400, code: "bad-etag"},
			{method: "PUT", path: "/v1/kv/a", headers: []string{"If-Match", ""}, status: 400, code: "bad-etag"},
			{method: "PUT", path: "/v1/kv/a", headers: []string{"If-Match", `"a" "b"`}, status: 400, code: "bad-etag"},
			{method: "PUT", path: "/v1/kv/a", headers: []string{"If-Match", `*, "b"`}, status: 400, code: "bad-etag"},
			{method: "PUT", path: "/v1/kv/a", headers: []string{"If-None-Match", `"open`}, status: 400, code: "bad-etag"},
			{method: "PUT", path: "/v1/kv/a", body: "12345678901", status: 413, code: "value-too-large"},
			{method: "POST", path: "/v1/kv/a", status: 405, code: "method-not-allowed"},
			{method: "PURGE", path: "/v1/kv/a", status: 405, code: "method-not-allowed"},
			{method: "PURGE", path: "/nothing", status: 404, code: "no-such-route"},
			{method: "DELETE", path: "/v1/nodes", status: 405, code: "method-not-allowed"},
			{method: "GET", path: "/v2/kv/a", status: 404, code: "no-such-route"},
			{method: "GET", path: "/console", status: 404, code: "no-such-route"},
		} {
			r := n.do(test.method, test.path, test.body, test.headers...).want(t, test.status, test.code)
			var d httpguard.Problem
			if err := json.Unmarshal(r.body, &d); err != nil {
				t.Fatalf("%s %s: got %s, want a problem: %v", test.method, test.path, r.body, err)
			}

			if d.Status != test.status {
				t.Errorf("%s %s: got status %d in the problem, want %d", test.method, test.path, d.Status, test.status)
			}
			for field, text := range map[string]string{"title": d.Title, "detail": d.Detail, "type": d.Type} {
				if text == "" {
					t.Errorf("%s %s: got %s, want a problem with a %s", test.method, test.path, r.body, field)
				}
			}
			if test.status == 405 && !strings.Contains(r.Header.Get("Allow"), "GET, HEAD") {
				t.Errorf("%s %s: got Allow %q, want GET and HEAD in it", test.method, test.path, r.Header.Get("Allow"))
			}
		}

		n.do("PUT", "/v1/kv/a", "1234567890").want(t, 201, "")
		r, err := http.NewRequest("PUT", n.url+"/v1/kv/b", struct{ *strings.Reader }{strings.NewReader(strings.Repeat("x", 11))})
		if err != nil {
			t.Fatal(err)
		}
		n.sendRequest(r).want(t, 413, "value-too-large") // chunked, because the length is unknown

		r, err = http.NewRequest("PUT", n.url+"/v1/kv/b", struct{ *strings.Reader }{strings.NewReader(strings.Repeat("x", 10))})
		if err != nil {
			t.Fatal(err)
		}
		n.sendRequest(r).want(t, 201, "")
	})
}

func TestStaleReads(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n1")
		n := serve(t, f, Limits{})
		n.do("PUT", "/v1/kv/a", "v").want(t, 201, "")
		f.send = func(_ partition.NodeID, _ replica.Operation, done func(replica.Response, routing.Delivery)) {
			done(replica.Response{}, routing.NeverSent)
		}
		if r := n.do("GET", "/v1/kv/a?consistency=stale", "", "Holdfast-Explain", "1").want(t, 200, ""); r.Header.Get("Holdfast-Route") != "n1 (replica)" {
			t.Fatalf("got Holdfast-Route %q, want \"n1 (replica)\"", r.Header.Get("Holdfast-Route"))
		}
		n.do("GET", "/v1/kv/a?consistency=linearizable&timeout=20ms", "").want(t, 503, "unavailable")
	})
}

func TestExplain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, test := range []struct{ self, write, read string }{
			{"n4", "n4 > n2 (primary) > n1, n3", "n4 > n2 (primary)"},
			{"n2", "n2 (primary) > n1, n3", "n2 (primary)"},
			{"n1", "n1 > n2 (primary) > n1, n3", "n1 > n2 (primary)"},
		} {
			n := serve(t, newFakeBackend(partition.NodeID(test.self)), Limits{})
			w := n.do("PUT", "/v1/kv/a", "v", "Holdfast-Explain", "1").want(t, 201, "")
			r := n.do("GET", "/v1/kv/a", "", "Holdfast-Explain", "1").want(t, 200, "")

			if got := w.Header.Get("Holdfast-Route"); got != test.write {
				t.Errorf("write at %s: got %q, want %q", test.self, got, test.write)
			}
			if got := r.Header.Get("Holdfast-Route"); got != test.read {
				t.Errorf("read at %s: got %q, want %q", test.self, got, test.read)
			}
			if got := w.Header.Get("Server-Timing"); !strings.HasPrefix(got, "body;dur=") {
				t.Errorf("got Server-Timing %q, want a list that starts with the body", got)
			}

			if got := n.do("GET", "/v1/kv/a", "").Header.Get("Holdfast-Route"); got != "" {
				t.Errorf("without Holdfast-Explain: got Holdfast-Route %q, want none", got)
			}
		}
	})
}
