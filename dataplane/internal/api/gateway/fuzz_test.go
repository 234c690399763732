package gateway

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// FuzzKey checks that a key is the rest of the path, percent-decoded once.
func FuzzKey(f *testing.F) {
	for _, path := range []string{"a", "a%2Fb", "..", "%", "%zz", "a//b", "+", "%00", "a?b=c", "a%3Fb", "{t}x", "é"} {
		f.Add(path)
	}

	fake := newFakeBackend("n4")
	g, err := newGateway(testOptions{Backend: fake})
	if err != nil {
		f.Fatal(err)
	}

	f.Fuzz(func(t *testing.T, path string) {
		u, err := url.ParseRequestURI(kvPrefix + path)
		if err != nil {
			return // net/http rejects the request
		}

		fake.mu.Lock()
		fake.sent = nil
		fake.mu.Unlock()
		r := &http.Request{Method: http.MethodPut, URL: u, Header: http.Header{}, Body: http.NoBody}
		w := httptest.NewRecorder()
		g.serveDirectly(w, r)

		escaped, _, _ := strings.Cut(path, "?")
		want, err := url.PathUnescape(escaped)
		if err != nil {
			t.Fatalf("%q: url.ParseRequestURI accepted it, url.PathUnescape did not", path)
		}

		fake.mu.Lock()
		defer fake.mu.Unlock()
		if len(fake.sent) == 1 && string(fake.sent[0].Key) != want {
			t.Fatalf("%q: got key %q, want %q", path, fake.sent[0].Key, want)
		}
		valid := len(want) >= 1 && len(want) <= request.MaxKeySize
		if served := w.Code == 201 || w.Code == 200; (served && !valid) || (valid && !served && u.RawQuery == "") {
			t.Fatalf("%q: got status %d; the key is valid: %v", path, w.Code, valid)
		}
	})
}

// FuzzETags checks that a valid condition is either a star or a list, and that it matches only
// ETags that it contains.
func FuzzETags(f *testing.F) {
	for _, line := range []string{"*", `"0badcafe-1"`, `W/"0badcafe-1"`, `"a", "b"`, `"0badcafe-1" , "0badcafe-2"`, `,,"x"`, `"a"b`, `"`, `*, "a"`, ""} {
		f.Add(line)
	}

	f.Fuzz(func(t *testing.T, line string) {
		tags, star, ok := parseETags([]string{line}, compareWeak)
		if (ok && star == (len(tags) > 0)) || (!ok && (star || len(tags) > 0)) {
			t.Fatalf("%q: got tags %v, star %v, ok %v", line, tags, star, ok)
		}

		for _, tag := range tags {
			if tag != foreignETag && !strings.Contains(line, tag.String()) {
				t.Fatalf("%q: got %v, which it does not contain", line, tag)
			}
		}

		found := readStatus(&replica.Condition{IfNoneMatch: tags, IfNoneMatchAny: star}, entry.ETag{Lineage: 1, Sequence: 1})
		if found != 200 && !star && !strings.Contains(line, `"00000001-1"`) {
			t.Fatalf("%q matches \"00000001-1\", which it does not contain", line)
		}
	})
}

// FuzzQuery checks that a query has a valid timeout or is rejected.
func FuzzQuery(f *testing.F) {
	for _, query := range []string{
		"", "timeout=1s", "timeout=1ms&consistency=stale", "timeout=9999999h", "timeout=1e9s",
		"a", "ttl=3s", "&&", "timeout=1s;x", "%zz",
	} {
		f.Add(query)
	}

	g, err := newGateway(testOptions{Backend: newFakeBackend("n4")})
	if err != nil {
		f.Fatal(err)
	}

	f.Fuzz(func(t *testing.T, raw string) {
		q, p := g.parseQuery(&http.Request{URL: &url.URL{RawQuery: raw}}, request.MethodGet)
		if p == nil && (q.timeout <= 0 || q.timeout > time.Minute) {
			t.Fatalf("%q: got timeout %v, want up to 1m", raw, q.timeout)
		}
		if p != nil && (p.status != 400 || strings.ContainsFunc(p.detail, func(c rune) bool { return c < ' ' })) {
			t.Fatalf("%q: got %v, want status 400 without control characters", raw, p)
		}
	})
}
