package gateway

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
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
		g.router.Get("/v1/kv/pauses", pausingHandler)
		in := bufio.NewReader(c)
		if b, err := io.ReadAll(sendGet(t, c, in, "pauses").Body); err != nil || string(b) != "ab" {
			t.Fatalf("got %q, %v, want %q", b, err, "ab")
		}
		fmt.Fprint(c, "PUT /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\nExpect: 100-continue\r\n\r\n")
		for _, status := range []int{100, 201} {
			r, err := http.ReadResponse(in, nil)
			if err != nil {
				t.Fatalf("got %v, want %d", err, status)
			}
			if r.Body.Close(); r.StatusCode != status {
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
		n.gateway.router.Get("/v1/kv/pauses", pausingHandler)
		for _, client := range []*http.Client{n.testNode.client, n.http2Client(t)} {
			client.Timeout, n.testNode.client = 0, client
			if r := n.do("GET", "/v1/kv/pauses", ""); string(r.body) != "ab" {
				t.Errorf("%s: got %q, want %q", r.Proto, r.body, "ab")
			}
		}
	})
}
