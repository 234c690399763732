package gateway

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
)

func TestLimitsAreInclusive(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const longest = 3 * time.Second
		n := serve(t, newFakeBackend("n4"), Limits{DefaultTimeout: time.Second, MaxTimeout: longest})
		for _, test := range []struct {
			query   string
			allowed bool
		}{
			{"timeout=" + longest.String(), true},
			{"timeout=1ns", true},
			{"timeout=0s", false},
			{"timeout=" + (longest + 1).String(), false},
			{"ttl=" + minTTL.String(), true},
			{"ttl=" + request.MaxTTL.String(), true},
			{"ttl=3660d", true},
			{"ttl=3660d1ms", false},
			{"ttl=" + (minTTL - 1).String(), false},
			{"ttl=" + (request.MaxTTL + time.Millisecond).String(), false},
			{"ttl=1001us", false},
		} {
			// A very short timeout is allowed, but the status may then be 503 or 504.
			if got := n.do("PUT", "/v1/kv/a?"+test.query, "v"); (got.StatusCode != 400) != test.allowed {
				t.Errorf("%s: got %d %s, want it allowed: %v", test.query, got.StatusCode, got.body, test.allowed)
			}
		}

		for length, allowed := range map[int]bool{1: true, maxIdempotencyKey: true, maxIdempotencyKey + 1: false} {
			key := fmt.Sprintf("%0*d", length, 0)
			if got := n.do("PUT", "/v1/kv/a", "v", "Idempotency-Key", key); (got.StatusCode/100 == 2) != allowed {
				t.Errorf("Idempotency-Key of %d characters: got %d %s, want it allowed: %v", length, got.StatusCode, got.body, allowed)
			}
		}
	})
}

// Beyond the limit of connections, the server serves only probes.
func TestConnectionsAreLimited(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n4"), Limits{MaxConnections: 1})
		n.dial(t)
		if r := n.do("PUT", "/v1/kv/a", "v").want(t, 429, "too-many-connections"); r.Header.Get("Retry-After") == "" || r.Header.Get("Holdfast-Node") == "" {
			t.Errorf("got the header %v, want Retry-After and the node", r.Header)
		}
		n.do("GET", "/livez", "").want(t, 200, "")
		n.do("GET", "/readyz", "").want(t, 200, "")
	})
}
