package gateway

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// finalDeadlineConn does not extend a write deadline that has passed, as http.ResponseController documents it.
type finalDeadlineConn struct {
	net.Conn
	deadline time.Time
}

func (c *finalDeadlineConn) SetWriteDeadline(t time.Time) error {
	if c.deadline.IsZero() || time.Now().Before(c.deadline) {
		c.deadline = t
	}
	return c.Conn.SetWriteDeadline(c.deadline)
}

// pausingHandler responds with "ab". It pauses before and after each step.
func pausingHandler(w http.ResponseWriter, _ *http.Request) {
	advance(time.Minute)
	io.WriteString(w, "a")
	advance(time.Minute)
	http.NewResponseController(w).Flush()
	advance(time.Minute)
	io.WriteString(w, "b")
	advance(time.Minute)
}

func TestWriteDeadlineDoesNotPassBetweenWrites(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		limits := Limits{WriteStallTimeout: time.Second}
		g, c := serveWrappedPipes(t, newFakeBackend("n4"), limits, func(c net.Conn) net.Conn { return &finalDeadlineConn{Conn: c} })
		g.router.Get("/pauses", pausingHandler)
		in := bufio.NewReader(c)

		if b, err := io.ReadAll(sendGetPath(t, c, in, "/pauses").Body); err != nil || string(b) != "ab" {
			t.Fatalf("got %q, %v, want %q", b, err, "ab")
		}

		fmt.Fprint(c, "PUT /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\nExpect: 100-continue\r\n\r\n")
		for _, status := range []int{100, 201} {
			r, err := http.ReadResponse(in, nil)
			if err != nil {
				t.Fatalf("got %v, want %d", err, status)
			}
			r.Body.Close()
			if r.StatusCode != status {
				t.Fatalf("got %d, want %d", r.StatusCode, status)
			}
			for i := 0; i < 2 && status == 100; i++ {
				advance(4 * time.Second)
				fmt.Fprint(c, "v")
			}
		}
	})
}

func TestPauseDoesNotEndResponseOverTLS(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serveSecure(t, newFakeBackend("n4"), Limits{WriteStallTimeout: time.Second})
		n.gateway.router.Get("/pauses", pausingHandler)
		for _, client := range []*http.Client{n.testNode.client, n.http2Client(t)} {
			client.Timeout = 0
			n.testNode.client = client
			if r := n.do("GET", "/pauses", ""); string(r.body) != "ab" {
				t.Errorf("%s: got %q, want %q", r.Proto, r.body, "ab")
			}
		}
	})
}

// passedDeadlineWriter is a response whose deadline passes just before a write returns.
type passedDeadlineWriter struct {
	*httptest.ResponseRecorder
	duringWrite func()
	deadline    time.Time
}

func (w *passedDeadlineWriter) Write(b []byte) (int, error) {
	w.duringWrite()
	return len(b), nil
}

func (w *passedDeadlineWriter) SetWriteDeadline(t time.Time) error {
	w.deadline = t
	return nil
}

// Over HTTP/2, a deadline that passes resets the stream, even if the write has just succeeded.
func TestPassedDeadlineFailsResponse(t *testing.T) {
	t.Parallel()
	below := &passedDeadlineWriter{ResponseRecorder: httptest.NewRecorder()}
	w := newResponseWriter(below, &http.Request{}, time.Minute)
	w.expectLongWait()
	below.duringWrite = w.stop

	for range 2 {
		if _, err := io.WriteString(w, "a"); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("got %v, want %v", err, os.ErrDeadlineExceeded)
		}
	}

	w.finish()
	if !below.deadline.Equal(aLongTimeAgo) {
		t.Errorf("got the deadline %v, want the one that has passed", below.deadline)
	}
}

// The time in which the node itself waits does not count against a body. Over HTTP/2, a read deadline that has
// passed ends the body permanently.
func TestReadDeadlineDoesNotPassWhileNodeWaits(t *testing.T) {
	t.Parallel()
	const value, limit = 1 << 20, 100 * time.Millisecond // the value is larger than the window of a stream
	for name, block := range map[string]func(*secureNode) (release func()){
		"map": func(n *secureNode) func() {
			n.setMap(nil)
			return func() { n.setMap(newFakeMap(1, 1, "n2")) }
		},
		"memory": func(n *secureNode) func() {
			memory := n.gateway.requests.RequestMemory
			other := memory.Add()
			memory.Reserve(t.Context(), other, n.gateway.limits.RequestMemory/8*7) // all that large bodies may have
			return func() { memory.Remove(other); memory.Release(other.Reserved()) }
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := serveSecure(t, newFakeBackend("n4"), Limits{ReadHeaderTimeout: limit, BodyStallTimeout: limit, WriteStallTimeout: limit})
			n.testNode.client = n.http2Client(t)
			time.AfterFunc(time.Second, block(n))
			if r := n.do("PUT", "/v1/kv/a", strings.Repeat("x", value)); r.StatusCode != 201 {
				t.Errorf("after a wait for %s: got %d %s, want 201", name, r.StatusCode, r.body)
			}
		})
	}
}

// A watch has no use for a body. A client that announces one and sends nothing must not keep the watch.
func TestStalledBodyEndsWatch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, c := servePipes(t, newFakeBackend("n2"), Limits{ReadHeaderTimeout: time.Second, BodyStallTimeout: time.Second})
		fmt.Fprint(c, "GET /v1/watch?key=a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\n")
		go io.Copy(io.Discard, c)
		advance(3 * time.Second)
		if open := g.openWatches(); open != 0 {
			t.Errorf("got %d open watches, want 0", open)
		}
	})
}

// deadlineRecorder is a response that remembers its write deadline.
type deadlineRecorder struct {
	httptest.ResponseRecorder
	deadline time.Time
	calls    int
}

func (r *deadlineRecorder) SetWriteDeadline(t time.Time) error {
	r.deadline = t
	r.calls++
	return nil
}

// Over HTTP/2, each call waits for the goroutine that serves all streams of the connection.
func TestTimelyWritesSetNoDeadline(t *testing.T) {
	t.Parallel()
	below := &deadlineRecorder{}
	w := newResponseWriter(below, &http.Request{ProtoMajor: 2}, time.Minute)
	w.expectLongWait()
	below.calls = 0

	for range 3 {
		if _, err := io.WriteString(w, "a"); err != nil {
			t.Fatal(err)
		}
	}

	if below.calls > 0 {
		t.Errorf("3 writes have set the deadline %d times, want never", below.calls)
	}
}

// Such a deadline keeps a finished stream in memory, and resets it a minute later.
func TestHTTP2ResponseEndsWithoutNewDeadline(t *testing.T) {
	t.Parallel()
	for _, isHTTP2 := range []bool{false, true} {
		r := &deadlineRecorder{}
		w := responseWriter{ResponseWriter: r, isHTTP2: isHTTP2, timeout: time.Minute}
		w.finish()
		if r.deadline.IsZero() != isHTTP2 {
			t.Errorf("HTTP/2 %v: got the deadline %v, want one only over HTTP/1.1", isHTTP2, r.deadline)
		}
	}
}
