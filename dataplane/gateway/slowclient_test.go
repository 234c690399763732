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

	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/dataplane/routing"
	"github.com/holdfast-io/holdfast/partition"
)

func TestClientThatDoesNotReadIsDisconnected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n2")
		const value = 64 << 20 // more than the socket's buffers
		f.values["a"] = fakeValue{value: make([]byte, value), sequence: 1}
		n := serve(t, f, Limits{MaxValueBytes: value, RequestMemory: value, ResponseMemory: value, WriteStallTimeout: time.Second})
		c := n.dial(t)
		if _, err := io.WriteString(c, "GET /v1/kv/a HTTP/1.1\r\nHost: a\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		eventually(t, "memory is reserved for the value", func() bool { return !n.isMemoryFree() })
		eventually(t, "the memory is released", n.isMemoryFree)
		eventually(t, "the request counts as truncated", func() bool {
			return n.do("GET", "/metrics", "").hasLine(`holdfast_gateway_requests_total{method="get",outcome="truncated"} 1`)
		})
		n.client.CloseIdleConnections()
		eventually(t, "the connection is closed", func() bool {
			n.gateway.server.mu.Lock()
			defer n.gateway.server.mu.Unlock()
			return len(n.gateway.server.conns) == 0
		})
	})
}

// After the body has arrived, its deadline must not end the request.
func TestBodyDeadlineEndsWithBody(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const stall = 100 * time.Millisecond
		for name, size := range map[string]int{"small": 100, "large": 100 << 10} {
			f := newFakeBackend("n4")
			f.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Answer, routing.Delivery)) {
				time.AfterFunc(4*stall, func() { done(f.apply(&op), routing.Replied) })
			}
			n := serve(t, f, Limits{BodyStallTimeout: stall})
			if r := n.do("PUT", "/v1/kv/"+name, strings.Repeat("x", size)); r.StatusCode != 201 {
				t.Errorf("%s: got %d %s, want 201", name, r.StatusCode, r.body)
			}
		}
	})
}

func TestMalformedHTTPOnKeptAliveConnection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n4"), Limits{})
		c := n.dial(t)
		in := bufio.NewReader(c)
		send := func(request string) (*http.Response, string) {
			if _, err := io.WriteString(c, request); err != nil {
				t.Fatal(err)
			}
			r, err := http.ReadResponse(in, nil)
			if err != nil {
				t.Fatal(err)
			}
			defer r.Body.Close()
			b, err := io.ReadAll(r.Body)
			if err != nil {
				t.Fatal(err)
			}
			return r, string(b)
		}
		for range 2 {
			if r, body := send("PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nv"); r.StatusCode/100 != 2 {
				t.Fatalf("PUT: got %d %s, want a success", r.StatusCode, body)
			}
		}
		if r, body := send("\x00\x01\r\n\r\n"); r.StatusCode != 400 || !strings.Contains(body, `"code":"bad-request"`) || r.Header.Get("Holdfast-Node") != "n4" {
			t.Errorf("malformed request: got %d %q with node %q, want problem bad-request of n4", r.StatusCode, body, r.Header.Get("Holdfast-Node"))
		}
	})
}

// Close closes unused connections at once, and others after their response.
func TestCloseWaitsForRequestInFlight(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n4")
		sent := make(chan func(), 1)
		f.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Answer, routing.Delivery)) {
			sent <- func() { done(f.apply(&op), routing.Replied) }
		}
		n := serve(t, f, Limits{})
		unused, used := n.dial(t), n.dial(t)
		fmt.Fprint(used, "PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nv")
		answer := <-sent
		closed := make(chan error, 1)
		go func() { closed <- n.gateway.Close() }()
		unused.SetReadDeadline(time.Now().Add(time.Minute))
		if _, err := unused.Read(make([]byte, 1)); err == nil {
			t.Error("got a response on an unused connection")
		}
		n.gateway.server.mu.Lock() // waits until closeUnusedConns has returned
		open := len(n.gateway.server.conns)
		n.gateway.server.mu.Unlock()
		if open == 0 {
			t.Error("Close closed a connection with a request in progress")
		}
		answer()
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
		eventually(t, "the memory for responses is used up", n.gateway.responseMemory.hasWaiting)
		n.do("PUT", "/v1/kv/small", "v").want(t, 201, "")
		n.do("PUT", "/v1/kv/other", strings.Repeat("x", value)).want(t, 201, "")
		n.do("GET", "/v1/kv/small", "").want(t, 200, "")
		eventually(t, "a large value is read", func() bool { return n.do("GET", "/v1/kv/large", "").StatusCode == 200 })
	})
}

// A client that has closed its sending side still gets the response.
func TestHalfClosedClientIsServed(t *testing.T) {
	t.Parallel()
	f := newFakeBackend("n4")
	sent := make(chan func(), 1)
	f.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Answer, routing.Delivery)) {
		sent <- func() { done(f.apply(&op), routing.Replied) }
	}
	f.overTCP = true
	n := serve(t, f, Limits{})
	c := n.dial(t)
	io.WriteString(c, "PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nv")
	c.(*net.TCPConn).CloseWrite()
	answer, in := <-sent, bufio.NewReader(c)
	for _, want := range []int{100, 201} { // the server sends 100 when it notices the half-closed connection
		r, err := http.ReadResponse(in, nil)
		if err != nil || r.StatusCode != want {
			t.Fatalf("got %v, %v, want status %d", r, err, want)
		}
		if want == 100 {
			answer()
		}
	}
}

// The budget may stop a transfer just after the whole value was written. The client must still
// receive all of it, and the connection must stay usable.
func TestStopAfterLastWriteIsHarmless(t *testing.T) {
	t.Parallel()
	f := newFakeBackend("n2")
	const value = writeChunkSize + 100 // the last bytes stay in net/http's buffer until the handler returns
	f.values["large"], f.values["small"] = fakeValue{value: make([]byte, value), sequence: 1}, fakeValue{value: []byte("s"), sequence: 2}
	g, c := servePipes(t, f, Limits{})
	in := bufio.NewReader(c)
	r := sendGet(t, c, in, "large")
	func() {
		g.responseMemory.mu.Lock() // so that the transfer cannot end
		defer g.responseMemory.mu.Unlock()
		if _, err := io.CopyN(io.Discard, r.Body, writeChunkSize); err != nil {
			t.Fatal(err)
		}
		reader := g.responseMemory.transfers.Front().Value.(*transfer)
		eventually(t, "the whole value is written", func() bool { return reader.transferred.Load() == value })
		reader.ifNotStopped(func() { reader.stopped = true; reader.stop() })
	}()
	if rest, err := io.ReadAll(r.Body); err != nil || len(rest) != value-writeChunkSize {
		t.Fatalf("rest of the value: got %d bytes, %v, want %d", len(rest), err, value-writeChunkSize)
	}
	if b, err := io.ReadAll(sendGet(t, c, in, "small").Body); err != nil || string(b) != "s" {
		t.Errorf("next request on the connection: got %q, %v, want %q", b, err, "s")
	}
}
