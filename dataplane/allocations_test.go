//go:build !race

package dataplane

import (
	"fmt"
	"io"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// TestWriteAllocations limits what three nodes together allocate for a write, from the client's connection to the
// memtables. Lower a limit after an optimization: go test -v prints the counts.
//
// The counts do not depend on the machine's load: no timer fires in virtual time, one write runs at a time,
// and no garbage collection empties a pool. The race detector would empty pools at random.
func TestWriteAllocations(t *testing.T) { // the runtime counts for all goroutines, so the test is not parallel
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	defer debug.SetGCPercent(debug.SetGCPercent(-1))

	value := strings.Repeat("v", 100)
	puts := fmt.Sprintf(`[{"op":"put","key":"{k}a","value":%q},{"op":"put","key":"{k}b","value":%[1]q}]`, value)
	set := "$3\r\nSET\r\n$1\r\nk\r\n$100\r\n" + value + "\r\n"
	overHTTP := func(target, header, body string) string {
		return fmt.Sprintf("%s HTTP/1.1\r\nHost: 127.0.0.1\r\n%sContent-Length: %d\r\n\r\n%s", target, header, len(body), body)
	}
	const ok, isJSON = "HTTP/1.1 20", "Content-Type: application/json\r\n"

	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 3, 1, func(c *Config) { c.RedisAddr = "127.0.0.1:0" })
		<-time.After(10 * time.Second) // the primary gets its lease
		c.makePrimary("n1")
		c.putAll(0, 20, "n1", "n2")

		for _, w := range []struct {
			name              string
			at                partition.NodeID
			request, response string
			objects, bytes    uint64
		}{
			{"PUT", "n1", overHTTP("PUT /v1/kv/k", "", value), ok, 76, 6300},
			{"forwarded PUT", "n2", overHTTP("PUT /v1/kv/k", "", value), ok, 86, 6900},
			{"PUT with a TTL", "n1", overHTTP("PUT /v1/kv/k?ttl=1h", "", value), ok, 79, 6700},
			{"keyed PUT", "n1", overHTTP("PUT /v1/kv/k?timeout=9s", "idempotency-key: #\r\n", value), ok, 84, 7100},
			{"PUT of a new key", "n1", overHTTP("PUT /v1/kv/k#", "", value), ok, 78, 6600},
			{"DELETE", "n1", overHTTP("DELETE /v1/kv/k#", "", ""), ok, 66, 5500},
			{"transaction", "n1", overHTTP("POST /v1/txn", isJSON, `{"then":`+puts+"}"), ok, 134, 13300},
			{"batch", "n1", overHTTP("POST /v1/batch", isJSON, `{"operations":`+puts+"}"), ok, 132, 12300},
			{"SET", "n1", "*3\r\n" + set, "+OK", 48, 2950},
			{"SET with a TTL", "n1", "*5\r\n" + set + "$2\r\nEX\r\n$4\r\n3600\r\n", "+OK", 50, 3050},
			{"INCR", "n1", "*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n", ":", 67, 3900},
			{"16 SETs in one commit", "n1", pipelineOfSets(value), strings.Repeat("+OK\r\n", 16), 260, 56000},
		} {
			address := c.node(w.at).RedisAddr()
			if w.response == ok {
				address = c.node(w.at).HTTPAddr()
			}

			objects, bytes := leastAllocations(t, address, w.request, w.response)
			t.Logf("%s: %d objects, %d bytes", w.name, objects, bytes)
			if objects > w.objects || bytes > w.bytes {
				t.Errorf("%s: want at most %d objects and %d bytes", w.name, w.objects, w.bytes)
			}
		}
	})
}

func pipelineOfSets(value string) (commands string) {
	for i := range 16 {
		commands += fmt.Sprintf("*3\r\n$3\r\nSET\r\n$4\r\n{k}%x\r\n$%d\r\n%s\r\n", i, len(value), value)
	}
	return commands
}

// leastAllocations sends a request many times, with a new number for #. It returns the lowest counts, which
// exclude the growth of maps and buffers, and the extra messages of an unlucky schedule.
func leastAllocations(t *testing.T, address, request, response string) (objects, bytes uint64) {
	t.Helper()
	conn, err := memnet.DialHTTP(t.Context(), "tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	var counts, sizes []uint64
	var before, after runtime.MemStats
	buffer := make([]byte, 4096)
	for i := range 100 {
		numbered := []byte(strings.ReplaceAll(request, "#", fmt.Sprintf("%026d", i)))
		runtime.ReadMemStats(&before)
		conn.Write(numbered)
		synctest.Wait()
		n, err := io.ReadAtLeast(conn, buffer, len(response))
		synctest.Wait()
		runtime.ReadMemStats(&after)
		if err != nil || !strings.HasPrefix(string(buffer[:n]), response) {
			t.Fatalf("%q: got %q, %v; want %q", numbered, buffer[:n], err, response)
		}
		counts = append(counts, after.Mallocs-before.Mallocs)
		sizes = append(sizes, after.TotalAlloc-before.TotalAlloc)
	}

	const warmUp = 20 // the first writes may include work for the previous kind of request
	return slices.Min(counts[warmUp:]), slices.Min(sizes[warmUp:])
}

// TestReadAllocations is TestWriteAllocations for reads at a secondary. A forwarded read would exceed the limits.
func TestReadAllocations(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	synctest.Test(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 3, 1, func(c *Config) { c.RedisAddr = "127.0.0.1:0" })
		<-time.After(10 * time.Second) // the primary gets its lease
		c.makePrimary("n1")
		c.putAll(0, 20, "n1", "n2")

		n := c.node("n2")
		leastAllocations(t, n.RedisAddr(), "SET k v\nSET t v EX 3600\n", "+OK\r\n+OK\r\n")
		<-time.After(2 * time.Second) // the secondary applies the writes, and gets a grant

		for _, r := range []struct {
			name, address, request, response string
			objects, bytes                   uint64
		}{
			{"GET", n.HTTPAddr(), "GET /v1/kv/k HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n", "HTTP/1.1 200", 34, 3750},
			{"GET with a TTL", n.HTTPAddr(), "GET /v1/kv/t HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n", "HTTP/1.1 200", 41, 5000},
			{"16 Redis GETs with a TTL", n.RedisAddr(), strings.Repeat("*2\r\n$3\r\nGET\r\n$1\r\nt\r\n", 16), strings.Repeat("$1\r\nv\r\n", 16), 8, 800},
		} {
			objects, bytes := leastAllocations(t, r.address, r.request, r.response)
			t.Logf("%s: %d objects, %d bytes", r.name, objects, bytes)
			if objects > r.objects || bytes > r.bytes {
				t.Errorf("%s: want at most %d objects and %d bytes", r.name, r.objects, r.bytes)
			}
		}
	})
}
