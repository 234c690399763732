package gateway

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/transport/waittest"
)

// The gateway reserves memory before a node reads a large value. It does not read a value that the
// response does not need.
func TestMemoryIsReservedBeforeLargeRead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n4")
		const value = 1 << 20
		n := serve(t, f, Limits{MaxValueBytes: value, ResponseMemory: value})
		tag := n.do("PUT", "/v1/kv/a", strings.Repeat("x", value)).want(t, 201, "").Header.Get("ETag")

		// read returns the MaxValueSize of each operation that the request caused.
		read := func(method string, status int, headers ...string) (sizes []int) {
			t.Helper()
			before := f.attempts()
			if r := n.do(method, "/v1/kv/a", "", headers...); r.StatusCode != status || (status == 200 && r.ContentLength != value) {
				t.Errorf("%s %v: got %d with %d bytes, want %d", method, headers, r.StatusCode, r.ContentLength, status)
			}
			f.mu.Lock()
			defer f.mu.Unlock()
			for _, op := range f.sent[before:] {
				sizes = append(sizes, op.MaxValueSize)
			}
			return sizes
		}

		if sizes := read("GET", 200); !slices.Equal(sizes, []int{smallValueSize, value}) {
			t.Errorf("GET: sent reads with MaxValueSize %v, want %d and %d", sizes, smallValueSize, value)
		}

		for _, headers := range [][]string{{"If-None-Match", tag}, {"If-Match", `"0-1"`}} {
			if sizes := read("GET", map[string]int{"If-None-Match": 304, "If-Match": 412}[headers[0]], headers...); len(sizes) != 1 {
				t.Errorf("GET with %v: sent %d reads, want 1", headers, len(sizes))
			}
		}
		if sizes := read("HEAD", 200); len(sizes) != 1 {
			t.Errorf("HEAD: sent %d reads, want 1", len(sizes))
		}
		waittest.Within(t, soon, "all memory is released", n.isMemoryFree)

		if !n.gateway.requests.ResponseMemory.TryReserve(1) {
			t.Fatal("TryReserve failed with an empty budget")
		}
		defer n.gateway.requests.ResponseMemory.Release(1)
		if sizes := read("GET", 429); len(sizes) != 1 {
			t.Errorf("GET without memory: sent %d reads, want 1", len(sizes))
		}
	})
}
