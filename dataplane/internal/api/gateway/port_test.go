package gateway

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/transport/memnet"
)

// Two clients have connected just before the shutdown. One sends its request late, and the other never.
func TestShutdownServesAcceptedConnections(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n2"), Limits{})
		late := n.dial(t)
		_ = n.dial(t)
		synctest.Wait()

		began := time.Now()
		shutDown := make(chan error, 1)
		go func() { shutDown <- n.gateway.Shutdown(t.Context()) }()
		<-time.After(drainTime / 2)

		if c, err := memnet.DialHTTP(t.Context(), "tcp", strings.TrimPrefix(n.url, "http://")); err == nil {
			c.Close()
			t.Error("got a new connection during the shutdown, want it refused")
		}

		fmt.Fprint(late, "PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nv")
		if r, body := readResponse(t, late); r.StatusCode != 201 {
			t.Errorf("late request: got %d %s, want 201", r.StatusCode, body)
		}

		if err := <-shutDown; err != nil || time.Since(began) > 2*drainTime {
			t.Errorf("got %v after %v, want the end soon after %v", err, time.Since(began), drainTime)
		}
	})
}

func TestShutdownWithoutConnectionsIsQuick(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n2"), Limits{})
		synctest.Wait()
		began := time.Now()
		if err := n.gateway.Shutdown(t.Context()); err != nil || time.Since(began) >= drainTime {
			t.Errorf("got %v after %v, want the end before %v", err, time.Since(began), drainTime)
		}
	})
}

// httpguard's listener ends its TLS handshakes when net/http closes it, which net/http does after an error of Accept.
func TestDrainedPortFailsOnlyAtClose(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l, err := memnet.ListenHTTP("127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		p := newPort(l)

		failed := make(chan error, 1)
		go func() {
			_, err := p.Accept()
			failed <- err
		}()

		p.drain(t.Context(), func() int { return 1 })
		if len(failed) > 0 {
			t.Error("Accept has returned before Close")
		}

		if err := p.Close(); err != nil || <-failed == nil {
			t.Errorf("got %v, want Close to succeed and Accept to fail", err)
		}
	})
}
