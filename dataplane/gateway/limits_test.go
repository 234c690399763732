package gateway

import (
	"errors"
	"fmt"
	"io"
	"os"
	"testing"
	"testing/synctest"
	"time"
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
			{"ttl=" + maxTTL.String(), true},
			{"ttl=" + (minTTL - 1).String(), false},
			{"ttl=" + (maxTTL + time.Millisecond).String(), false},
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

// The server accepts no more connections than it may have, and at most half of them from one address.
func TestConnectionsAreLimited(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for limit, patience := range map[int]time.Duration{1: 50 * time.Millisecond, 2: 10 * time.Second} {
			n := serve(t, newFakeBackend("n4"), Limits{MaxConnections: limit})
			const request = "GET /livez HTTP/1.1\r\nHost: a\r\n\r\n"
			first, second := n.dial(t), n.dial(t)
			io.WriteString(first, request)
			readResponse(t, first)
			io.WriteString(second, request)
			second.SetReadDeadline(time.Now().Add(patience))
			_, err := second.Read(make([]byte, 1))
			if waits := errors.Is(err, os.ErrDeadlineExceeded); err == nil || waits != (limit == 1) {
				t.Errorf("second connection with a limit of %d: got %v, want that it waits for 1, and ends for 2", limit, err)
			}
		}
	})
}
