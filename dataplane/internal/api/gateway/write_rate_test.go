package gateway

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
)

// serveWithWriteRate starts a node at which the role web may write 1,000 bytes per second.
func serveWithWriteRate(t *testing.T, backend *fakeBackend) *protectedNode {
	t.Helper()
	n := addTokens(serve(t, backend, Limits{}, withAuthorization), nil)
	n.addToken("web", access.NoCapability)
	grants := []access.Grant{{Verbs: access.AllVerbs}}
	n.change(access.SetRole{Role: access.Role{Name: "web", Grants: grants, Limits: access.Limits{WrittenBytes: 1000}}})
	return n
}

// The node has no replica, so it must ask the primary for the sizes.
func TestWriteRateOfForwardedTouches(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		backend := newFakeBackend("n4")
		backend.values["small"] = fakeValue{value: []byte("x"), sequence: 1}
		backend.values["large"] = fakeValue{value: make([]byte, 100_000), sequence: 2}
		backend.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
			isUnreadable := string(op.Key) == "down" && op.Action == replica.Get
			if isUnreadable || backend.Now() >= op.Deadline {
				done(replica.Response{Outcome: replica.TimedOut}, routing.Replied)
				return
			}
			done(backend.apply(&op), routing.Replied)
		}

		n := serveWithWriteRate(t, backend)
		batch := `{"operations":[{"op":"touch","key":"down","ttl":"1h"},{"op":"touch","key":"small","ttl":"1h"}]}`
		r := n.as("web", "POST", "/v1/batch", batch, "Content-Type", "application/json")
		if !strings.Contains(string(r.body), `[{"status":503`) || !strings.Contains(string(r.body), `},{"status":200`) {
			t.Errorf("got %s, want that only the first touch fails", r.body)
		}

		for _, step := range []struct {
			key  string
			want int
		}{
			{"small", http.StatusOK},
			{"missing", http.StatusNotFound},
			{"down", http.StatusServiceUnavailable},
			{"large", http.StatusOK},
			{"small", http.StatusTooManyRequests},
		} {
			if r := n.as("web", "PATCH", "/v1/kv/"+step.key+"?ttl=1h", ""); r.StatusCode != step.want {
				t.Errorf("%s: got %d, want %d: %s", step.key, r.StatusCode, step.want, r.body)
			}
		}
	})
}

func TestWriteRateOfTouchesBehindUncommittedWrite(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		backend := newFakeBackend("n2")
		committed := make(chan struct{})
		var logged atomic.Int64
		backend.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
			<-committed
			logged.Add(1)
			done(backend.apply(&op), routing.Replied)
		}
		n := serveWithWriteRate(t, backend)

		var touches sync.WaitGroup
		for range 10 {
			touches.Go(func() { n.as("web", "PATCH", "/v1/kv/a?ttl=1h", "") })
		}
		synctest.Wait()
		backend.apply(&replica.Operation{Action: replica.Put, Key: []byte("a"), Write: replica.Write{Value: make([]byte, 100_000)}})
		close(committed)
		touches.Wait()

		if got := logged.Load(); got != 1 {
			t.Errorf("%d touches were logged, want only the one that was measured before the commit", got)
		}
	})
}

// Each branch takes 400 of the 1,000 bytes, which leaves room for another 400 only if one branch is logged.
func TestWriteRateOfBranches(t *testing.T) {
	t.Parallel()
	value := strings.Repeat("x", 400)
	for elseKey, isLimited := range map[string]bool{"{a}else": false, "{b}else": true} {
		synctest.Test(t, func(t *testing.T) {
			n := serveWithWriteRate(t, newFakeBackend("n2"))
			transaction := fmt.Sprintf(`{"checks":[{"key":"{a}then","absent":true}],
				"then":[{"op":"put","key":"{a}then","value":%q}],"else":[{"op":"put","key":%q,"value":%[1]q}]}`, value, elseKey)
			// The charge comes first, so it does not matter that the fake backend cannot run the transaction.
			n.as("web", "POST", "/v1/txn?timeout=10ms", transaction, "Content-Type", "application/json")

			r := n.as("web", "PUT", "/v1/kv/c", value)
			if got := r.StatusCode == http.StatusTooManyRequests; got != isLimited {
				t.Errorf("%s: the next write got %d, want 429: %t", elseKey, r.StatusCode, isLimited)
			}
		})
	}
}

func TestWriteRateLimitsCreditOfBatch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		backend := newFakeBackend("n2")
		backend.values["a"] = fakeValue{value: make([]byte, 2*batchTouchCredit), sequence: 1}
		backend.values["b"] = backend.values["a"]

		batch := `{"operations":[{"op":"touch","key":"a","ttl":"1h"},{"op":"touch","key":"b","ttl":"1h"},
			{"op":"put","key":"c","value":"x"}]}`
		r := serveWithWriteRate(t, backend).as("web", "POST", "/v1/batch", batch, "Content-Type", "application/json")
		if want := `"status":200.*"status":429,"code":"rate-limited".*"status":200`; !regexp.MustCompile(want).Match(r.body) {
			t.Errorf("got %s, want %s", r.body, want)
		}
	})
}
