package gateway

import (
	"testing"
	"testing/synctest"
)

// A cache keeps each header that a 304 omits (RFC 9111, section 3.2).
func TestRevalidationLeavesNoStaleHeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n4"), Limits{})
		tag := n.do("PUT", "/v1/kv/k?ttl=100s", "v").want(t, 201, "").Header.Get("ETag")

		for _, method := range []string{"GET", "HEAD"} {
			r := n.do(method, "/v1/kv/k", "", "If-None-Match", tag).want(t, 304, "")
			if got := r.Header.Get("Holdfast-Expires-In"); got != "100.000" {
				t.Errorf("%s: got Holdfast-Expires-In %q, want 100.000", method, got)
			}
		}

		// The next request may not ask for its route, so the cache must not keep this one.
		explained := n.do("GET", "/v1/kv/k", "", "Holdfast-Explain", "1").want(t, 200, "")
		if got := explained.Header.Get("Cache-Control"); got != "no-store" {
			t.Errorf("with Holdfast-Explain: got Cache-Control %q, want no-store", got)
		}

		// A 304 cannot remove a header, so the end of a TTL must result in a whole response.
		n.do("PATCH", "/v1/kv/k?ttl=none", "").want(t, 200, "")
		r := n.do("GET", "/v1/kv/k", "", "If-None-Match", tag).want(t, 200, "")
		if got := r.Header.Get("Holdfast-Expires-In"); got != "" {
			t.Errorf("without a TTL: got Holdfast-Expires-In %q, want none", got)
		}
	})
}
