package gateway

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/budget"
	"github.com/holdfast-io/holdfast/transport/httpguard"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

func TestClientThatDoesNotReadIsDisconnected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n2")
		const value = 64 << 20 // the value is larger than the socket's buffers
		f.values["a"] = fakeValue{value: make([]byte, value), sequence: 1}
		n := serve(t, f, Limits{MaxValueBytes: value, RequestMemory: value, ResponseMemory: value, WriteStallTimeout: time.Second})

		c := n.dial(t)
		if _, err := io.WriteString(c, "GET /v1/kv/a HTTP/1.1\r\nHost: a\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		waittest.Within(t, soon, "memory is reserved for the value", func() bool { return !n.isMemoryFree() })
		waittest.Within(t, soon, "the memory is released", n.isMemoryFree)
		waittest.Within(t, soon, "the request counts as truncated", func() bool {
			return n.do("GET", "/metrics", "").hasLine(`holdfast_gateway_requests_total{method="get",outcome="truncated"} 1`)
		})

		c.SetReadDeadline(time.Now().Add(time.Second))
		if got, err := io.Copy(io.Discard, c); got >= value || err != nil {
			t.Errorf("got %d bytes, %v, want a part of the value and a closed connection", got, err)
		}
	})
}

// After the body has arrived, its deadline must not end the request.
func TestBodyDeadlineEndsWithBody(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const stall = 100 * time.Millisecond
		for name, size := range map[string]int{"small": 100, "large": 100 << 10} {
			f := newFakeBackend("n4")
			f.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
				time.AfterFunc(4*stall, func() { done(f.apply(&op), routing.Replied) })
			}
			n := serve(t, f, Limits{BodyStallTimeout: stall})
			if r := n.do("PUT", "/v1/kv/"+name, strings.Repeat("x", size)); r.StatusCode != 201 {
				t.Errorf("%s: got %d %s, want 201", name, r.StatusCode, r.body)
			}
		}
	})
}

// A request may wait for its primary for longer than the server's timeouts for reads and writes.
func TestTimeoutsDoNotEndWaitingRequest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const limit = 100 * time.Millisecond
		f := newFakeBackend("n4")
		f.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
			time.AfterFunc(4*limit, func() { done(f.apply(&op), routing.Replied) })
		}
		n := serveSecure(t, f, Limits{ReadHeaderTimeout: limit, BodyStallTimeout: limit, WriteStallTimeout: limit})
		for _, client := range []*http.Client{n.testNode.client, n.http2Client(t)} {
			n.testNode.client = client
			n.do("PUT", "/v1/kv/a", "v").want(t, 201, "")
			n.do("GET", "/v1/kv/a", "").want(t, 200, "")
			n.do("DELETE", "/v1/kv/a", "").want(t, 204, "")
		}
	})
}

// The write timeout also covers responses without a body, and those that net/http itself sends.
func TestUnreadShortResponseClosesConnection(t *testing.T) {
	t.Parallel()
	for _, request := range []string{
		"DELETE /v1/kv/a HTTP/1.1\r\nHost: localhost\r\n\r\n",
		"PUT /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\nExpect: 100-continue\r\n\r\n",
		"GET /v1/kv/a HTTP/1.1\r\nHost: another.example\r\n\r\n",
		"malformed\r\n\r\n",
	} {
		synctest.Test(t, func(t *testing.T) {
			_, c := servePipes(t, newFakeBackend("n4"), Limits{WriteStallTimeout: time.Second})
			fmt.Fprint(c, request)
			advance(time.Minute)
			if _, err := c.Read(make([]byte, 1)); err != io.EOF {
				t.Errorf("%q: got %v, want a closed connection", request, err)
			}
		})
	}
}

// Close closes unused connections at once, and others after their response.
func TestCloseWaitsForRequestInFlight(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n4")
		sent := make(chan func(), 1)
		f.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
			sent <- func() { done(f.apply(&op), routing.Replied) }
		}
		n := serve(t, f, Limits{})

		unused := n.dial(t)
		used := n.dial(t)
		fmt.Fprint(used, "PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nv")
		response := <-sent

		closed := make(chan error, 1)
		go func() { closed <- n.gateway.Close() }()
		unused.SetReadDeadline(time.Now().Add(shutdownGrace / 2))
		if _, err := unused.Read(make([]byte, 1)); err != io.EOF {
			t.Errorf("unused connection: got %v, want it closed", err)
		}

		synctest.Wait()
		response()
		if r, body := readResponse(t, used); r.StatusCode != 201 {
			t.Errorf("request in progress: got %d %s, want 201", r.StatusCode, body)
		}
		if err := <-closed; err != nil {
			t.Error(err)
		}
	})
}

// Clients that stop reading large values use up the memory for responses. Writes and small reads
// still work, and large reads work again when the slow transfers are stopped.
func TestStalledReadersDoNotBlockOthers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n2")
		const value = 8 << 20
		f.values["large"] = fakeValue{value: make([]byte, value), sequence: 1}
		n := serve(t, f, Limits{RequestMemory: value, ResponseMemory: 2 * value})
		for range 20 {
			fmt.Fprint(n.dial(t), "GET /v1/kv/large HTTP/1.1\r\nHost: a\r\n\r\n")
		}
		waittest.Within(t, soon, "the memory for responses is used up", hasWaiting(n.gateway.requests.ResponseMemory))
		n.do("PUT", "/v1/kv/small", "v").want(t, 201, "")
		n.do("PUT", "/v1/kv/other", strings.Repeat("x", value)).want(t, 201, "")
		n.do("GET", "/v1/kv/small", "").want(t, 200, "")
		waittest.Within(t, soon, "a large value is read", func() bool { return n.do("GET", "/v1/kv/large", "").StatusCode == 200 })
	})
}

func TestWaitForCPUDoesNotMakeClientSlow(t *testing.T) {
	t.Parallel()
	const value = 1 << 20
	for method, length := range map[string]int{"PUT": value, "GET": 0} {
		synctest.Test(t, func(t *testing.T) {
			f := newFakeBackend("n2")
			f.values["a"] = fakeValue{value: make([]byte, value), sequence: 1}
			g, c := servePipes(t, f, Limits{MaxValueBytes: value, RequestMemory: value, ResponseMemory: value})
			memory := g.requests.ResponseMemory
			if method == "PUT" {
				memory = g.requests.RequestMemory
			}

			// The handler slows the clock down in place of a congested process.
			synctest.Wait()
			var clock *httpguard.ClientClock
			next := g.server.http.Handler
			g.server.http.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				clock = httpguard.RequestConn(r.Context()).ClientClock()
				clock.BeginCPUWait()
				next.ServeHTTP(w, r)
			})
			fmt.Fprintf(c, "%s /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n", method, length)
			synctest.Wait()

			isStoppedWhenMemoryRunsShort := func() bool {
				other := memory.NewReservation()
				other.Grow(t.Context(), 2*value, budget.MemoryTimeout)
				other.Release()
				return memory.InUse() == 0
			}
			if isStoppedWhenMemoryRunsShort() {
				t.Errorf("%s: the client was stopped while its connection waited for a CPU", method)
			}
			clock.EndCPUWait()
			if !isStoppedWhenMemoryRunsShort() {
				t.Errorf("%s: the client was not stopped after it had stalled", method)
			}
		})
	}
}

// A client that has closed its sending side has disconnected.
func TestHalfClosedClientGetsNoResponse(t *testing.T) {
	t.Parallel()
	f := newFakeBackend("n4")
	sent := make(chan func(), 1)
	f.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
		sent <- func() { done(f.apply(&op), routing.Replied) }
	}
	f.overTCP = true
	n := serve(t, f, Limits{})

	c := n.dial(t)
	io.WriteString(c, "PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nv")
	c.(*net.TCPConn).CloseWrite()
	response := <-sent
	defer response()

	c.SetReadDeadline(time.Now().Add(time.Minute))
	if got, err := io.ReadAll(c); len(got) > 0 || err != nil {
		t.Errorf("got %q, %v, want a closed connection", got, err)
	}
}

// The budget may stop an upload just after the whole body has arrived. The connection must not serve
// another request, because net/http would cancel it.
func TestStopAfterLastReadClosesConnection(t *testing.T) {
	t.Parallel()
	const value = 3 * budget.SmallBodySize
	g, c := servePipes(t, newFakeBackend("n4"), Limits{})
	fmt.Fprintf(c, "PUT /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n", value)
	c.Write(make([]byte, value-1)) // the write returns when the buffer has its final size
	g.requests.RequestMemory.StopOldestForTest(func(upload *budget.Transfer) {
		c.Write([]byte{0})
		waittest.Within(t, soon, "the whole body is read", func() bool { return upload.Transferred() == value })
	})
	if r, body := readResponse(t, c); r.StatusCode != 429 || !r.Close {
		t.Errorf("got %d %s %v, want 429 and Connection: close", r.StatusCode, body, r.Header)
	}
}

// The budget may stop a transfer just after the whole value was written. The client must still
// receive all of it, and the connection must stay usable.
func TestStopAfterLastWriteIsHarmless(t *testing.T) {
	t.Parallel()
	f := newFakeBackend("n2")
	const value = writeChunkSize + 100 // the last bytes stay in net/http's buffer until the handler returns
	f.values["large"] = fakeValue{value: make([]byte, value), sequence: 1}
	f.values["small"] = fakeValue{value: []byte("s"), sequence: 2}
	g, c := servePipes(t, f, Limits{})
	in := bufio.NewReader(c)

	r := sendGet(t, c, in, "large")
	g.requests.ResponseMemory.StopOldestForTest(func(reader *budget.Transfer) {
		if _, err := io.CopyN(io.Discard, r.Body, writeChunkSize); err != nil {
			t.Fatal(err)
		}
		waittest.Within(t, soon, "the whole value is written", func() bool { return reader.Transferred() == value })
	})

	if rest, err := io.ReadAll(r.Body); err != nil || len(rest) != value-writeChunkSize {
		t.Fatalf("rest of the value: got %d bytes, %v, want %d", len(rest), err, value-writeChunkSize)
	}

	if b, err := io.ReadAll(sendGet(t, c, in, "small").Body); err != nil || string(b) != "s" {
		t.Errorf("next request on the connection: got %q, %v, want %q", b, err, "s")
	}
}
