package gateway

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/budget"
)

// pipeListener accepts connections without buffers: each write waits for a read. They work in a
// synctest bubble.
type pipeListener struct {
	accept chan net.Conn
	closed chan struct{}
}

func (p *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-p.accept:
		return c, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *pipeListener) Close() error {
	select {
	case <-p.closed:
	default:
		close(p.closed)
	}
	return nil
}

func (p *pipeListener) Addr() net.Addr { return &net.TCPAddr{} }

// servePipes starts a gateway and returns a connection to it.
func servePipes(t *testing.T, f *fakeBackend, limits Limits) (g *Gateway, c net.Conn) {
	t.Helper()
	return serveWrappedPipes(t, f, limits, func(server net.Conn) net.Conn { return server })
}

// serveWrappedPipes is servePipes with a wrapper around the server's end of the connection.
func serveWrappedPipes(t *testing.T, f *fakeBackend, limits Limits, wrap func(net.Conn) net.Conn) (g *Gateway, c net.Conn) {
	t.Helper()
	g, err := newGateway(testOptions{Backend: f, Limits: limits})
	if err != nil {
		t.Fatal(err)
	}
	l := &pipeListener{accept: make(chan net.Conn), closed: make(chan struct{})}
	served := make(chan error, 1)
	go func() { served <- g.Serve(l) }()
	c, server := net.Pipe()
	l.accept <- wrap(server)
	t.Cleanup(func() {
		c.Close()
		if err := errors.Join(g.Close(), <-served); err != nil {
			t.Error(err)
		}
	})
	return g, c
}

func sendGet(t *testing.T, c net.Conn, in *bufio.Reader, key string) *http.Response {
	t.Helper()
	return sendGetPath(t, c, in, kvPrefix+key)
}

func sendGetPath(t *testing.T, c net.Conn, in *bufio.Reader, path string) *http.Response {
	t.Helper()
	if _, err := fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: localhost\r\n\r\n", path); err != nil {
		t.Fatal(err)
	}
	r, err := http.ReadResponse(in, nil)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestSlowReaderGetsWholeValue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n2")
		const value = 8 << 20
		f.values["large"] = fakeValue{value: make([]byte, value), sequence: 1}
		f.values["small"] = fakeValue{value: []byte("s"), sequence: 2}
		_, c := servePipes(t, f, Limits{})
		in := bufio.NewReader(c)

		began := time.Now()
		for range 2 {
			r := sendGet(t, c, in, "large")
			for left := value; left > 0; left -= writeChunkSize {
				advance(25 * time.Second)
				if n, err := io.CopyN(io.Discard, r.Body, min(writeChunkSize, int64(left))); err != nil {
					t.Fatalf("after %v and %d bytes: got %v, want the whole value", time.Since(began), value-left+int(n), err)
				}
			}

			if b, err := io.ReadAll(sendGet(t, c, in, "small").Body); err != nil || string(b) != "s" {
				t.Fatalf("next request on the connection: got %q, %v, want %q", b, err, "s")
			}
		}
	})
}

func TestWriteDeadlineIsPerChunk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const size = 5 * writeChunkSize
		g, c := servePipes(t, newFakeBackend("n2"), Limits{WriteStallTimeout: time.Minute})
		g.router.Get("/one-write", func(w http.ResponseWriter, _ *http.Request) { w.Write(make([]byte, size)) })
		r := sendGetPath(t, c, bufio.NewReader(c), "/one-write")
		for range size / writeChunkSize {
			advance(25 * time.Second)
			if _, err := io.CopyN(io.Discard, r.Body, writeChunkSize); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// A client that stops reading is disconnected, also after other requests on its connection.
func TestStalledReaderIsDisconnectedOnAnyRequest(t *testing.T) {
	t.Parallel()
	for before := range 3 {
		synctest.Test(t, func(t *testing.T) {
			f := newFakeBackend("n2")
			f.values["large"] = fakeValue{value: make([]byte, 1<<20), sequence: 1}
			f.values["small"] = fakeValue{value: []byte("s"), sequence: 2}
			g, c := servePipes(t, f, Limits{WriteStallTimeout: time.Minute})
			in := bufio.NewReader(c)

			for range before {
				if _, err := io.Copy(io.Discard, sendGet(t, c, in, "small").Body); err != nil {
					t.Fatal(err)
				}
				advance(50 * time.Second)
			}

			sendGet(t, c, in, "large")
			synctest.Wait()
			if g.requests.ResponseMemory.InUse() == 0 {
				t.Fatal("no memory is reserved for the response")
			}

			advance(time.Minute + time.Second)
			synctest.Wait()
			if g.requests.ResponseMemory.InUse() != 0 {
				t.Errorf("after %d requests: %d bytes are still reserved after the write timeout", before, g.requests.ResponseMemory.InUse())
			}
		})
	}
}

// advance lets time pass in the synctest bubble.
func advance(d time.Duration) { <-time.After(d) }

// The time of a response begins when the client can read it, not when the primary starts to read
// the value.
func TestReaderIsNotStoppedForSlowPrimary(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n4")
		const value = 1 << 20
		f.values["large"] = fakeValue{value: make([]byte, value), sequence: 1}
		fetched := make(chan func(), 1)
		f.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
			a := f.apply(&op)
			if op.MaxValueSize > smallValueSize {
				fetched <- func() { done(a, routing.Replied) }
			} else {
				done(a, routing.Replied)
			}
		}
		g, c := servePipes(t, f, Limits{MaxValueBytes: value, RequestMemory: value, ResponseMemory: value})

		fmt.Fprint(c, "GET /v1/kv/large HTTP/1.1\r\nHost: localhost\r\n\r\n")
		response := <-fetched
		advance(2 * budget.SlowTransferGrace)

		// Another reader waits for the memory that the response holds.
		granted := make(chan bool)
		go func() {
			other := g.requests.ResponseMemory.Add()
			defer g.requests.ResponseMemory.Remove(other)
			ok := g.requests.ResponseMemory.Reserve(t.Context(), other, value)
			g.requests.ResponseMemory.Release(other.Reserved())
			granted <- ok
		}()

		advance(2 * budget.StopSlowInterval)
		response()
		advance(2 * budget.StopSlowInterval)
		r, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil {
			t.Fatal(err)
		}
		if b, err := io.ReadAll(r.Body); err != nil || len(b) != value {
			t.Errorf("got %d bytes, %v, want %d", len(b), err, value)
		}
		if !<-granted {
			t.Error("the next reader got no memory")
		}
	})
}

// A body may take BodyStallTimeout in addition to its time at MinBodyRate.
func TestBodyTimeLimitsDoNotDependOnSize(t *testing.T) {
	t.Parallel()
	for _, size := range []int{50, 50 << 10} {
		for parts, status := range map[int]int{5: 201, 50: 408} {
			synctest.Test(t, func(t *testing.T) {
				_, c := servePipes(t, newFakeBackend("n4"), Limits{BodyStallTimeout: time.Second, MinBodyRate: int64(size / 5)})
				fmt.Fprintf(c, "PUT /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n", size)

				var sender sync.WaitGroup
				defer sender.Wait()
				sender.Go(func() {
					for range parts {
						advance(900 * time.Millisecond)
						if _, err := c.Write(make([]byte, size/parts)); err != nil {
							return // the server has closed the connection
						}
					}
				})

				r, err := http.ReadResponse(bufio.NewReader(c), nil)
				if err != nil {
					t.Fatal(err)
				}
				r.Body.Close()
				if r.StatusCode != status {
					t.Errorf("%d bytes in %d parts: got %d, want %d", size, parts, r.StatusCode, status)
				}
			})
		}
	}
}

// The server's ReadTimeout would end a stalled body too, but later.
func TestSmallBodyMustNotStall(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, c := servePipes(t, newFakeBackend("n4"), Limits{BodyStallTimeout: time.Second})
		began := time.Now()
		fmt.Fprint(c, "PUT /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\n\r\nv")
		r, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Body.Close()
		if r.StatusCode != 408 || time.Since(began) != time.Second {
			t.Errorf("got %d after %v, want 408 after 1s", r.StatusCode, time.Since(began))
		}
	})
}
