package gateway

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// isMemoryFree reports whether no memory is reserved.
func (n *testNode) isMemoryFree() bool {
	return n.gateway.requestMemory.inUse() == 0 && n.gateway.responseMemory.inUse() == 0
}

// hasWaiting reports whether a transfer waits for memory.
func (b *memoryBudget) hasWaiting() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.waiting > 0
}

func newBudget(size, oldestExtra int64) *memoryBudget {
	return &memoryBudget{size: size, largeLimit: size, oldestExtra: oldestExtra,
		usedGauge: prometheus.NewGauge(prometheus.GaugeOpts{}), rejected: prometheus.NewCounter(prometheus.CounterOpts{})}
}

func (b *memoryBudget) inUse() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used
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
		f.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Answer, routing.Delivery)) {
			held <- n.gateway.requestMemory.inUse()
			done(f.apply(&op), routing.Replied)
		}
		for _, size := range []int64{100, smallBodySize + 1, preallocateAfter, 1 << 20} {
			n.do("PUT", "/v1/kv/a", strings.Repeat("x", int(size)))
			if got := <-held; got != size {
				t.Errorf("body of %d bytes: %d bytes are reserved, want the same", size, got)
			}
		}
	})
}

func TestOnlySlowTransfersAreStopped(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const minute, part = 60, 1 << 20
		b := newBudget(5*part, 0)
		stopped := map[string]bool{}
		begin := func(name string, age time.Duration, moved int) *transfer {
			tr := b.add(func() { stopped[name] = true })
			if !b.reserve(t.Context(), tr, part) {
				t.Fatalf("%s: no memory, want %d bytes", name, part)
			}
			tr.startedAt = tr.startedAt.Add(-age)
			tr.addProgress(moved)
			return tr
		}
		begin("fast", minute*time.Second, 2*minute*minRate)
		begin("new", minAge/4, 0)
		begin("paused", minute*time.Second, 2*minute*minRate) // the system has taken its last bytes long ago
		begin("slow", minute*time.Second, minute*minRate/2)
		slower := begin("slower", minute*time.Second, minute*minRate/4)
		request := func(n int64, want string) {
			t.Helper()
			late := b.add(func() {})
			defer b.remove(late)
			if b.tryGrant(late, n) {
				t.Fatalf("%d bytes were granted, want a full budget", n)
			}
			b.stopSlowTransfers()
			b.cancelRequest(late)
			if strings.Join(slices.Sorted(maps.Keys(stopped)), " ") != want {
				t.Errorf("request for %d bytes: stopped %v, want %s", n, stopped, want)
			}
		}
		request(part, "slower")
		request(part, "slower") // the stopped transfer's memory will be enough
		request(100*part, "slow slower")
		if !b.remove(slower) {
			t.Error("remove returned false for a stopped transfer")
		}
	})
}
