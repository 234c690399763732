package gateway

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/go-chi/chi/v5"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
)

// instantBackend responds at once, so that benchmarks measure only the HTTP interface.
type instantBackend struct {
	*fakeBackend
	value []byte
}

func (s *instantBackend) Read(op *replica.Operation) (replica.Response, bool) {
	return replica.Response{Outcome: replica.Found, Epoch: 1, Lineage: lineage, Result: entry.Result{Sequence: 123456}, Value: s.value}, true
}

func (s *instantBackend) ReadBatch(ops []*replica.Operation, responses []replica.Response) (int, bool) {
	for i, op := range ops {
		var ok bool
		if responses[i], ok = s.Read(op); !ok {
			return i, true
		}
		if len(responses[i].Value)+responses[i].OmittedSize >= replica.MaxBatchReadBytes {
			return i + 1, false
		}
	}
	return len(ops), false
}

func (s *instantBackend) Send(_ partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
	if op.Action == replica.Get {
		a, _ := s.Read(&op)
		done(a, routing.Replied)
		return
	}
	done(replica.Response{Outcome: replica.Done, Epoch: 1, Lineage: lineage, Result: entry.Result{Sequence: 123456, Existed: true}}, routing.Replied)
}

func (s *instantBackend) OpenRequest() (entry.RequestID, uint64) {
	return entry.RequestID{Origin: 1, Incarnation: 1, Counter: 2}, 1
}
func (s *instantBackend) CloseRequest(entry.RequestID) {}

// BenchmarkGateway measures requests on one connection, with client and server in one process.
// "bare" is a chi handler that does nothing.
func BenchmarkGateway(b *testing.B) {
	value := strings.Repeat("v", 100)
	g, err := newGateway(testOptions{Backend: &instantBackend{newFakeBackend("n2"), []byte(value)}, Hosts: []string{"a"}})
	if err != nil {
		b.Fatal(err)
	}

	bare := chi.NewRouter()
	bare.Get("/v1/kv/*", func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, value) })
	bare.Put("/v1/kv/*", func(_ http.ResponseWriter, r *http.Request) { io.Copy(io.Discard, r.Body) })
	bareServer := &http.Server{Handler: bare}

	get := "GET /v1/kv/user:12345 HTTP/1.1\r\nHost: a\r\n\r\n"
	put := "PUT /v1/kv/user:12345 HTTP/1.1\r\nHost: a\r\nContent-Length: 100\r\n\r\n" + value
	for _, depth := range []int{1, 64} {
		name := fmt.Sprintf("depth=%d/", depth)
		b.Run(name+"GET/bare", func(b *testing.B) { benchmarkServer(b, bareServer.Serve, get, depth) })
		b.Run(name+"GET/gateway", func(b *testing.B) { benchmarkServer(b, g.Serve, get, depth) })
		b.Run(name+"PUT/bare", func(b *testing.B) { benchmarkServer(b, bareServer.Serve, put, depth) })
		b.Run(name+"PUT/gateway", func(b *testing.B) { benchmarkServer(b, g.Serve, put, depth) })
	}
}

// BenchmarkLargeValues sends one request at a time.
func BenchmarkLargeValues(b *testing.B) {
	value := strings.Repeat("v", 8<<20)
	g, err := newGateway(testOptions{Backend: &instantBackend{newFakeBackend("n2"), []byte(value)}, Hosts: []string{"a"}})
	if err != nil {
		b.Fatal(err)
	}
	b.Run("GET", func(b *testing.B) { benchmarkServer(b, g.Serve, "GET /v1/kv/a HTTP/1.1\r\nHost: a\r\n\r\n", 1) })
	b.Run("PUT", func(b *testing.B) {
		benchmarkServer(b, g.Serve, "PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: 8388608\r\n\r\n"+value, 1)
	})
}

// benchmarkServer sends depth requests before it reads their responses. Real clients have a depth of 1.
// With a greater depth the client needs few system calls, and the server's work dominates.
func benchmarkServer(b *testing.B, serve func(net.Listener) error, request string, depth int) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	defer l.Close()
	go serve(l)

	c, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		b.Fatal(err)
	}
	defer c.Close()

	batch := []byte(strings.Repeat(request, depth))
	in := bufio.NewReaderSize(c, 64<<10)
	b.ReportAllocs()
	b.ResetTimer()
	for n := 0; n < b.N; n += depth {
		if _, err := c.Write(batch); err != nil {
			b.Fatal(err)
		}
		for range depth {
			skipResponse(b, in)
		}
	}
}

// skipResponse reads one response. It is much cheaper than http.ReadResponse.
func skipResponse(b *testing.B, in *bufio.Reader) {
	length := 0
	for first := true; ; first = false {
		line, err := in.ReadSlice('\n')
		if err != nil {
			b.Fatal(err)
		}
		if first && line[9] != '2' {
			b.Fatalf("%s", line)
		}
		if len(line) == 2 {
			break
		}
		if rest, ok := bytes.CutPrefix(line, []byte("Content-Length: ")); ok {
			for _, digit := range bytes.TrimRight(rest, "\r\n") {
				length = 10*length + int(digit-'0')
			}
		}
	}

	if _, err := in.Discard(length); err != nil {
		b.Fatal(err)
	}
}
