package gateway

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/transport/waittest"
)

// sendRaw sends bytes on a new connection and returns the response.
func (n *testNode) sendRaw(t *testing.T, bytes string) (*http.Response, string) {
	t.Helper()
	c := n.dial(t)
	if _, err := io.WriteString(c, bytes); err != nil {
		t.Fatal(err)
	}
	return readResponse(t, c)
}

func (n *testNode) dial(t *testing.T) net.Conn {
	t.Helper()
	_, addr, _ := strings.Cut(n.url, "://")
	c, err := n.client.Transport.(*http.Transport).DialContext(t.Context(), "tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func readResponse(t *testing.T, c net.Conn) (*http.Response, string) {
	t.Helper()
	c.SetReadDeadline(time.Now().Add(10 * time.Second))
	r, err := http.ReadResponse(bufio.NewReader(c), nil)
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

func TestMalformedHTTP(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n4"), Limits{MaxHeaderBytes: 4 << 10})
		for _, test := range []struct {
			bytes  string
			status int
		}{
			{"GET /v1/kv/%zz HTTP/1.1\r\nHost: a\r\n\r\n", 400},
			{"GET /v1/kv/a HTTP/1.1\r\n\r\n", 400},
			{"\x00\x01\x02\xff\r\n\r\n", 400},
			{"GET /v1/kv/a HTTP/1.1\r\nHost: a\r\nX: " + strings.Repeat("x", 16<<10) + "\r\n\r\n", 431},
			{"PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: gzip\r\n\r\n", 501},
			{"PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: -1\r\n\r\n", 400},
			{"PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n", 400},
			{"GET /v1/kv/a HTTP/9.9\r\nHost: a\r\n\r\n", 505},
		} {
			if r, body := n.sendRaw(t, test.bytes); r.StatusCode != test.status {
				t.Errorf("%.40q: got %d %s, want %d", test.bytes, r.StatusCode, body, test.status)
			}
		}

		r, body := n.sendRaw(t, "PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n")
		if r.StatusCode != 400 || !strings.Contains(body, `"code":"bad-body"`) {
			t.Errorf("malformed body: got %d %s, want 400 bad-body", r.StatusCode, body)
		}

		n.do("GET", "/livez", "").want(t, 200, "")
	})
}

// 500 clients declare the largest value, send a part of it, and stop. Other clients can still send
// small and large values.
func TestStalledUploads(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const clients, value = 500, 1 << 20
		n := serve(t, newFakeBackend("n4"), Limits{MaxValueBytes: value, RequestMemory: 8 * value, BodyStallTimeout: 30 * time.Second})

		part := strings.Repeat("x", 60<<10)
		var stalled sync.WaitGroup
		for i := range clients {
			c := n.dial(t)
			stalled.Go(func() {
				fmt.Fprintf(c, "PUT /v1/kv/%d HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n%s", i, value, part)
			})
		}
		stalled.Wait()
		waittest.Within(t, soon, "the uploads have used up the memory", hasWaiting(n.gateway.requests.RequestMemory))

		waittest.Within(t, soon, "a small value is accepted", func() bool { return n.do("PUT", "/v1/kv/small", "v").StatusCode < 300 })
		large := strings.Repeat("y", value)
		waittest.Within(t, soon, "a large value is accepted", func() bool { return n.do("PUT", "/v1/kv/large", large).StatusCode < 300 })
		n.do("GET", "/v1/kv/large", "").want(t, 200, "")
	})
}

func TestStalledBodyTimesOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n4"), Limits{BodyStallTimeout: 50 * time.Millisecond})
		for name, size := range map[string]int{"small": 100, "large": 1 << 20} {
			began := time.Now()
			r, body := n.sendRaw(t, fmt.Sprintf("PUT /v1/kv/%s HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\nstart", name, size))
			if r.StatusCode != 408 || !strings.Contains(body, "request-timeout") {
				t.Errorf("%s: got %d %s, want 408 request-timeout", name, r.StatusCode, body)
			}
			if took := time.Since(began); took > 100*time.Millisecond {
				t.Errorf("%s: got the response after %v, want at most 100ms", name, took)
			}
		}

		r, body := n.sendRaw(t, "PUT /v1/kv/chunked HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n5;"+strings.Repeat("x", 4093))
		if r.StatusCode != 408 {
			t.Errorf("chunked: got %d %s, want 408", r.StatusCode, body)
		}
		waittest.Within(t, soon, "the memory is released", n.isMemoryFree)
	})
}

// A body that keeps arriving may take longer than BodyStallTimeout.
func TestSlowUploadSucceeds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n4"), Limits{BodyStallTimeout: time.Second, MinBodyRate: 1})
		c := n.dial(t)

		const parts, size = 11, 20 << 10
		fmt.Fprintf(c, "PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n", parts*size)
		ticker := time.NewTicker(100 * time.Millisecond)
		defer ticker.Stop()
		for range parts {
			<-ticker.C
			io.WriteString(c, strings.Repeat("x", size))
		}
		if r, body := readResponse(t, c); r.StatusCode != 201 {
			t.Fatalf("PUT: got %d %s, want 201", r.StatusCode, body)
		}

		io.WriteString(c, "GET /v1/kv/a HTTP/1.1\r\nHost: a\r\n\r\n")
		if r, body := readResponse(t, c); r.StatusCode != 200 || len(body) != parts*size {
			t.Fatalf("GET on the same connection: got %d with %d bytes, want 200 with %d", r.StatusCode, len(body), parts*size)
		}
	})
}

func TestStalledHeaderTimesOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const buffer, header = 4 << 10, 4 << 10 // net/http accepts the size of its buffer in addition to MaxHeaderBytes
		n := serve(t, newFakeBackend("n4"), Limits{ReadHeaderTimeout: 50 * time.Millisecond, IdleTimeout: 50 * time.Millisecond, MaxHeaderBytes: header})
		long := "GET /v1/kv/a HTTP/1.1\r\nHost: a\r\nX: " + strings.Repeat("x", buffer+header)
		for _, start := range []string{
			"", "GET /v1/kv/a HT", "GET /v1/kv/a HTTP/1.1\r\nHost: a\r\n",
			"GET /v1/kv/" + strings.Repeat("x", buffer-len("GET /v1/kv/")-1), // one byte is left in the buffer
			long[:buffer+header-1], // one byte is left of the limit
		} {
			c := n.dial(t)
			io.WriteString(c, start)
			c.SetReadDeadline(time.Now().Add(10 * time.Second))
			if _, err := io.Copy(io.Discard, c); err != nil {
				t.Errorf("%d bytes, %.40q: got %v, want the server to close the connection", len(start), start, err)
			}
		}
	})
}

// A client that reads only after it has sent its whole body still gets the 429.
func TestRejectedBodyIsDiscarded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const value = 8 << 20
		n := serve(t, newFakeBackend("n4"), Limits{RequestMemory: value})
		memory := n.gateway.requests.RequestMemory.NewReservation()
		defer memory.Release()
		memory.Grow(t.Context(), value/8*7, 0)

		c := n.dial(t)
		if _, err := fmt.Fprintf(c, "PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n%s", value, make([]byte, value)); err != nil {
			t.Fatal(err)
		}
		if line, err := bufio.NewReader(c).ReadString('\n'); !strings.Contains(line, "429") {
			t.Errorf("got %q, %v, want 429", line, err)
		}
	})
}
