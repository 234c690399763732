package transport

import (
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/transport/waittest"
)

func TestFullReceiveBufferDiscardsLargeMessages(t *testing.T) {
	t.Parallel()
	forEachNetwork(t, func(t *testing.T, p *connPair) {
		const size = 3 << 20
		shared := NewSharedBuffer(size)
		p.connect(Options{SharedReceiveBuffer: shared}, Options{})
		large := strings.Repeat("x", size)

		shared.tryReserve(size) // another connection has filled the buffer
		if err := p.link.Send([]byte(large)); err != nil {
			t.Fatal(err)
		}
		if _, err := callAndWait(p.link, large, time.Minute); !errors.Is(err, ErrBacklog) {
			t.Errorf("call with a full buffer: got %v, want ErrBacklog", err)
		}
		if events := p.serverSide.eventList(); len(events) != 1 {
			t.Errorf("got %d events, want only that of the connection", len(events))
		}

		shared.release(size)
		for range 2 {
			if reply, err := callAndWait(p.link, large, time.Minute); reply != large {
				t.Errorf("call with an empty buffer: got %d bytes and %v, want the echo", len(reply), err)
			}
		}
	})
}

func TestSharedSendBufferLimitsBacklog(t *testing.T) {
	t.Parallel()
	for name, closes := range map[string]bool{"the peer reads again": false, "the connection closes": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			forEachNetwork(t, func(t *testing.T, p *connPair) {
				const limit = 16 << 20 // the sockets take less
				blocked := make(chan struct{})
				unblock := sync.OnceFunc(func() { close(blocked) })
				defer unblock()
				p.serverSide.onMessage = func(Conn, []byte) { <-blocked }
				shared := NewSharedBuffer(limit)
				p.connect(Options{}, Options{SharedSendBuffer: shared})

				body := make([]byte, 100_000)
				for p.link.Send(body) == nil {
					if used := shared.used.Load(); used > limit+chunkBytes {
						t.Fatalf("got %d bytes in a buffer of %d", used, limit)
					}
				}
				if err := p.link.SendPriority(PriorityUrgent, body); err != nil {
					t.Errorf("queue without a backlog: %v", err)
				}
				written := make(chan bool, 1)
				AfterWrite(p.clientSide.lastConn(), func() { written <- true })
				if len(written) > 0 {
					t.Error("AfterWrite did not wait for the backlog")
				}

				if closes {
					_ = p.link.Close()
				}
				unblock()
				waittest.Eventually(t, "free memory", func() bool { return len(written) > 0 && shared.used.Load() == 0 })
			})
		})
	}
}
