package transport

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/transport/waittest"
)

// Each priority has its own limit. A full queue does not keep messages of other priorities
// from being queued.
func TestSendBufferPerPriority(t *testing.T) {
	t.Parallel()
	forEachNetwork(t, func(t *testing.T, p *connPair) {
		blocked := make(chan struct{})
		p.serverSide.onMessage = func(Conn, []byte) { <-blocked }
		p.connect(Options{}, Options{SendBuffer: 100_000})
		t.Cleanup(func() { close(blocked) }) // this cleanup runs before those of connect

		body := make([]byte, 10_000)
		for priority := range priorityCount {
			if err := p.link.SendPriority(priority, body); err != nil {
				t.Fatalf("priority %d: got %v with an empty queue", priority, err)
			}

			sent := 0
			waittest.Eventually(t, "ErrBacklog", func() bool {
				for {
					err := p.link.SendPriority(priority, body)
					if errors.Is(err, ErrBacklog) {
						return true
					}
					sent++
					if err != nil || sent > 10_000 {
						t.Fatalf("priority %d: got %v after %d messages, want ErrBacklog", priority, err, sent)
					}
				}
			})
		}
	})
}

func TestCompletedRequestsFreeRequestBuffer(t *testing.T) {
	t.Parallel()
	forEachNetwork(t, func(t *testing.T, p *connPair) {
		p.connect(Options{RequestBuffer: 3 * (requestOverhead + 1000)}, Options{})
		for n := range 20 {
			if _, err := callAndWait(p.link, string(make([]byte, 1000)), time.Minute); err != nil {
				t.Fatalf("request %d: got %v, although all earlier ones got replies", n, err)
			}
		}
	})
}

// Many requests can get replies at once while the peer reads nothing. Beyond twice the send
// buffer, the peer is only told that a reply is lost.
func TestQueuedRepliesAreLimited(t *testing.T) {
	t.Parallel()
	forEachNetwork(t, func(t *testing.T, p *connPair) {
		const asked, size, buffer = 200, 100_000, 300_000
		replies := make(chan func([]byte), asked)
		p.serverSide.onRequest = func(_ Conn, _ []byte, reply func([]byte)) { replies <- reply }
		blocked := make(chan struct{})
		release := sync.OnceFunc(func() { close(blocked) })
		p.clientSide.onMessage = func(Conn, []byte) { <-blocked }
		p.connect(Options{SendBuffer: buffer}, Options{})
		t.Cleanup(release) // even if the test fails

		ended := make(chan error, asked)
		for range asked {
			p.link.Call([]byte("x"), time.Minute, func(_ []byte, err error) { ended <- err })
		}
		server := p.serverSide.lastConn().(*conn)
		if err := server.Send([]byte("hold")); err != nil {
			t.Fatal(err)
		}

		var ready []func([]byte)
		for range asked { // wait for all requests: they are rejected once replies are queued
			ready = append(ready, <-replies)
		}
		for _, reply := range ready {
			reply(make([]byte, size))
			server.mu.Lock()
			waits := server.backlog()
			server.mu.Unlock()
			if waits > 2*buffer+size+asked*2*headerSize {
				t.Fatalf("%d bytes of replies are queued, want at most twice the send buffer", waits)
			}
		}

		release()
		whole := 0
		for range asked {
			switch err := <-ended; {
			case err == nil:
				whole++
			case !errors.Is(err, ErrBroken):
				t.Fatalf("call: got %v, want nil or ErrBroken", err)
			}
		}
		if whole == 0 || whole == asked {
			t.Errorf("got %d of %d replies, want some but not all", whole, asked)
		}
	})
}
