package gateway

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/budget"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// isMemoryFree reports whether no memory is reserved.
func (n *testNode) isMemoryFree() bool {
	return n.gateway.requests.RequestMemory.InUse() == 0 && n.gateway.requests.ResponseMemory.InUse() == 0
}

// hasWaiting returns the condition that a transfer waits for memory.
func hasWaiting(b *budget.Budget) func() bool {
	return func() bool { return b.WaitingTransfers() > 0 }
}

func TestLargeValuesReleaseMemory(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const value = 1 << 20
		n := serve(t, newFakeBackend("n2"), Limits{MaxValueBytes: value, RequestMemory: value, ResponseMemory: value})
		large := strings.Repeat("x", value)

		for range 3 {
			if status := n.do("PUT", "/v1/kv/a", large).StatusCode; status != 201 && status != 200 {
				t.Fatalf("PUT of a value as large as the budget: got %d, want 201 or 200", status)
			}
		}

		tag := n.do("HEAD", "/v1/kv/a", "").want(t, 200, "").Header.Get("ETag")
		for range 3 {
			if got := n.do("GET", "/v1/kv/a", "").want(t, 200, ""); len(got.body) != value {
				t.Fatalf("GET: got %d bytes, want %d", len(got.body), value)
			}
			n.do("GET", "/v1/kv/a", "", "If-None-Match", tag)
			n.do("GET", "/v1/kv/a", "", "If-Match", `"0-0"`)
			n.do("PUT", "/v1/kv/a", large+"x").want(t, 413, "")
			waittest.Within(t, soon, "all memory is released", n.isMemoryFree)
		}
	})
}

func TestBodyReservesItsSize(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n4")
		n := serve(t, f, Limits{})
		held := make(chan int64, 1)
		f.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
			held <- n.gateway.requests.RequestMemory.InUse()
			done(f.apply(&op), routing.Replied)
		}
		for _, size := range []int64{100, budget.SmallBodySize + 1, preallocateAfter, 1 << 20} {
			n.do("PUT", "/v1/kv/a", strings.Repeat("x", int(size)))
			if got := <-held; got != size {
				t.Errorf("body of %d bytes: %d bytes are reserved, want the same", size, got)
			}
		}
	})
}

func TestDecodedBodiesNeedMemory(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n2")
		n := serve(t, f, Limits{})
		others := n.gateway.requests.ResponseMemory.NewReservation()
		others.Grow(t.Context(), int(n.gateway.limits.ResponseMemory)-64<<10, time.Second)
		defer others.Release()

		put := `[{"op":"put","key":"a","value":"` + strings.Repeat("x", 1<<20) + `"}]`
		n.post("/v1/batch", `{"operations":`+put+`}`).want(t, 429, "overloaded")
		n.post("/v1/txn", `{"then":`+put+`}`).want(t, 429, "overloaded")
		if got := f.attempts(); got != 0 {
			t.Errorf("got %d operations at the primary, want none", got)
		}
	})
}
