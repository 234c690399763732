package transport

import (
	"bytes"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/transport/memnet"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

func TestSlowPeerCausesErrBacklog(t *testing.T) {
	t.Parallel()
	forEachNetwork(t, func(t *testing.T, p *connPair) {
		blocked := make(chan struct{})
		var got, sent atomic.Int64
		p.serverSide.onMessage = func(Conn, []byte) { <-blocked; got.Add(1) }
		p.connect(Options{}, Options{SendBuffer: 100_000})
		release := sync.OnceFunc(func() { close(blocked) })
		t.Cleanup(release) // even if the test fails

		body := make([]byte, 10_000)
		callRejected := make(chan error, 1)
		waittest.Eventually(t, "ErrBacklog from Send and Call", func() bool {
			for {
				err := p.link.Send(body)
				if errors.Is(err, ErrBacklog) {
					break
				}
				if err != nil || sent.Add(1) > 10_000 {
					t.Fatalf("got %v after %d messages, want ErrBacklog", err, sent.Load())
				}
			}
			p.link.Call(body, time.Minute, func(_ []byte, err error) {
				select {
				case callRejected <- err: // the first call that ends was rejected; others get replies later
				default:
				}
			})
			return len(callRejected) == 1
		})
		if err := <-callRejected; !errors.Is(err, ErrBacklog) {
			t.Fatalf("call: got %v, want ErrBacklog", err)
		}

		c := p.clientSide.lastConn().(*conn)
		c.mu.Lock()
		q := &c.queues[PriorityNormal]
		held := 0
		for _, b := range append(append([][]byte(nil), q.inFlight...), q.freeBuffers...) {
			held += cap(b)
		}
		for _, c := range q.items {
			held += cap(c.frames)
		}
		c.mu.Unlock()
		if held > 1_000_000 {
			t.Fatalf("the queue holds %d bytes, want at most 1000000", held)
		}

		release()
		for {
			if _, err := callAndWait(p.link, "after it", time.Minute); err == nil {
				break
			} else if !errors.Is(err, ErrBacklog) {
				t.Fatal(err)
			}
		}
		if got.Load() != sent.Load() {
			t.Fatalf("got %d messages, want %d", got.Load(), sent.Load())
		}
	})
}

func TestMessageFitsEmptySendBuffer(t *testing.T) {
	t.Parallel()
	forEachNetwork(t, func(t *testing.T, p *connPair) {
		p.connect(Options{SendBuffer: 1000}, Options{SendBuffer: 1000})
		if _, err := callAndWait(p.link, string(make([]byte, 100_000)), time.Minute); err != nil {
			t.Fatal(err)
		}
	})
}

// A peer that does not read its replies gets its requests rejected. Its messages are still read: they may be
// the log entries of another partition.
func TestUnreadRepliesDoNotStopMessages(t *testing.T) {
	t.Parallel()
	forEachNetwork(t, func(t *testing.T, p *connPair) {
		const asked = 500
		var handled atomic.Int64
		var hasMessage atomic.Bool
		p.serverSide.onRequest = func(_ Conn, _ []byte, reply func([]byte)) {
			handled.Add(1)
			reply(make([]byte, 100_000))
		}
		p.serverSide.onMessage = func(Conn, []byte) { hasMessage.Store(true) }
		p.connect(Options{SendBuffer: 200_000}, Options{})

		blocked := make(chan struct{})
		release := sync.OnceFunc(func() { close(blocked) })
		t.Cleanup(release) // even if the test fails
		ended := make(chan error, asked)
		for range asked {
			p.link.Call([]byte("x"), time.Minute, func(_ []byte, err error) { <-blocked; ended <- err })
		}
		if err := p.link.Send([]byte("entry")); err != nil {
			t.Fatal(err)
		}

		waittest.Eventually(t, "the message behind the requests", hasMessage.Load)
		server := p.serverSide.lastConn().(*conn)
		server.mu.Lock()
		if server.backlog() > 500_000 {
			t.Errorf("%d bytes are queued, want at most 500000", server.backlog())
		}
		server.mu.Unlock()

		release()
		var replied int64
		for range asked {
			if err := <-ended; err == nil {
				replied++
			} else if !errors.Is(err, ErrBacklog) {
				t.Fatal(err)
			}
		}
		if replied != handled.Load() || replied == asked {
			t.Errorf("%d of %d requests were handled and %d got replies, want that the others are rejected", handled.Load(), asked, replied)
		}
	})
}

func TestFullRequestBufferRejectsRequests(t *testing.T) {
	t.Parallel()
	forEachNetwork(t, func(t *testing.T, p *connPair) {
		replies := make(chan func([]byte), 100)
		p.serverSide.onRequest = func(_ Conn, _ []byte, reply func([]byte)) { replies <- reply }
		p.connect(Options{RequestBuffer: 10 * (requestOverhead + 1000)}, Options{})

		ended := make(chan error, 100)
		for range 15 {
			p.link.Call(make([]byte, 1000), time.Minute, func(_ []byte, err error) { ended <- err })
		}
		for range 5 {
			if err := <-ended; !errors.Is(err, ErrBacklog) {
				t.Fatalf("got %v, want ErrBacklog", err)
			}
		}

		for range 10 {
			(<-replies)(nil)
			if err := <-ended; err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestSilentPeerIsDisconnected(t *testing.T) {
	t.Parallel()
	for _, cut := range []struct {
		name             string
		toClient, toHost bool
	}{{"both ways", true, true}, {"to the client", true, false}, {"to the server", false, true}} {
		t.Run(cut.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				p := &connPair{t: t, serverSide: newRecorder(), clientSide: newRecorder(), addr: "server:0"}
				m := memnet.New()
				p.server = New(m.Host("server"))
				p.client = New(m.Host("client"))
				p.connect(Options{}, Options{})

				// an idle connection stays up
				time.Sleep(time.Hour) //nolint:forbidigo // the bubble's clock
				if len(p.serverSide.eventList())+len(p.clientSide.eventList()) != 2 {
					t.Fatalf("got events %q and %q, want one each", p.serverSide.eventList(), p.clientSide.eventList())
				}

				if cut.toClient {
					m.Cut("server", "client")
				}
				if cut.toHost {
					m.Cut("client", "server")
				}
				result := make(chan error, 1)
				p.link.Call([]byte("x"), time.Hour, func(_ []byte, err error) { result <- err })
				time.Sleep(11 * time.Second) //nolint:forbidigo // the bubble's clock
				synctest.Wait()

				if err := <-result; !errors.Is(err, ErrBroken) {
					t.Fatalf("call: got %v, want ErrBroken", err)
				}
				if len(p.clientSide.eventList()) != 2 {
					t.Fatalf("client: got events %q, want up and down", p.clientSide.eventList())
				}
				if cut.toHost && len(p.serverSide.eventList()) != 2 {
					t.Fatalf("server: got events %q, want up and down", p.serverSide.eventList())
				}

				m.HealAll()
				p.clientSide.waitUps(t, 2)
				p.serverSide.waitUps(t, 2)

				_ = p.link.Close()
				_ = p.listener.Close()
			})
		})
	}
}

func TestStalledWriteDisconnects(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := &connPair{t: t, serverSide: newRecorder(), clientSide: newRecorder(), addr: "server:0"}
		m := memnet.New()
		p.server = New(m.Host("server"))
		p.client = New(m.Host("client"))
		p.connect(Options{}, Options{})

		m.Throttle("client", "server", 1) // the peer sends pings but accepts almost nothing
		if err := p.link.Send(make([]byte, 4*memnet.Window)); err != nil {
			t.Fatal(err)
		}
		start := time.Now()
		err := p.clientSide.firstDown(t)
		if !errors.Is(err, ErrIdle) || time.Since(start) > 11*time.Second {
			t.Fatalf("down with %v after %s, want ErrIdle within 11s", err, time.Since(start))
		}

		_ = p.link.Close()
		_ = p.listener.Close()
	})
}

func TestDelayedCallSucceeds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := &connPair{t: t, serverSide: newRecorder(), clientSide: newRecorder(), addr: "server:0"}
		m := memnet.New()
		p.server = New(m.Host("server"))
		p.client = New(m.Host("client"))
		m.Delay("client", "server", 300*time.Millisecond)
		m.Delay("server", "client", 200*time.Millisecond)
		p.connect(Options{}, Options{})

		start := time.Now()
		if _, err := callAndWait(p.link, "x", time.Second); err != nil || time.Since(start) != 500*time.Millisecond {
			t.Fatalf("got %v after %s, want a reply after 500ms", err, time.Since(start))
		}

		if _, err := callAndWait(p.link, "x", 499*time.Millisecond); !errors.Is(err, ErrTimeout) {
			t.Fatalf("got %v, want ErrTimeout", err)
		}

		_ = p.link.Close()
		_ = p.listener.Close()
	})
}

// Messages of higher priority pass those that were queued before. Messages of the same
// priority keep their order.
func TestPriorities(t *testing.T) {
	t.Parallel()
	forEachNetwork(t, func(t *testing.T, p *connPair) {
		const large, count = 1 << 20, 20
		blocked := make(chan struct{})
		release := sync.OnceFunc(func() { close(blocked) })
		t.Cleanup(release) // even if the test fails
		got := make(chan [2]byte, 3*count)
		p.serverSide.onMessage = func(_ Conn, body []byte) { <-blocked; got <- [2]byte{body[0], body[1]} }
		p.connect(Options{}, Options{})

		for priority := range priorityCount {
			body := make([]byte, 100)
			if priority != PriorityUrgent {
				body = make([]byte, large)
			}
			for n := range count {
				body[0] = byte(priority)
				body[1] = byte(n)
				if err := p.link.SendPriority(priority, body); err != nil {
					t.Fatal(err)
				}
			}
		}

		release()
		var next [priorityCount]byte
		var beforeFirstHigh, beforeLastUrgent byte // counts of normal messages
		for range 3 * count {
			m := <-got
			if m[1] != next[m[0]] {
				t.Fatalf("priority %d: got message %d, want %d", m[0], m[1], next[m[0]])
			}
			next[m[0]]++
			if next[PriorityHigh] == 0 {
				beforeFirstHigh = next[PriorityNormal]
			}
			if Priority(m[0]) == PriorityUrgent {
				beforeLastUrgent = next[PriorityNormal]
			}
		}

		// Messages that the sockets hold cannot be passed. High messages only take turns with normal ones.
		if beforeLastUrgent > count/2 {
			t.Errorf("got %d normal messages before the last urgent one, want at most %d", beforeLastUrgent, count/2)
		}
		if beforeFirstHigh == count {
			t.Errorf("got all %d normal messages before the first high one, want fewer", count)
		}
	})
}

// Batches preserve the order, have whole frames and respect the limit. Buffers are reused.
func TestQueue(t *testing.T) {
	t.Parallel()
	var q queue
	sizes := []int{100, chunkBytes - 200, 50, 3 * chunkBytes, 100, 100_000, 100_000, 100_000}
	want := 0
	for i, size := range sizes {
		q.add(requestFrame, uint64(i), make([]byte, size))
		want += headerSize + size
	}
	if q.backlog() != want {
		t.Fatalf("backlog() = %d, want %d", q.backlog(), want)
	}

	next := uint64(0)
	var all bytes.Buffer
	in := &frameReader{r: &all, maxBody: 16 << 20}
	for q.backlog() > 0 {
		batch := q.takeBatch(PriorityHigh, nil, 2*chunkBytes)
		for i := range q.pieces {
			q.pieces[i].addChecksum()
		}
		for _, b := range batch {
			all.Write(b)
		}

		// The queue does not count the headers of pieces and the bodies of announcements.
		if extra := all.Len() - q.writingBytes; extra < 0 || extra > 100 {
			t.Fatalf("%d bytes of a batch of %d are not counted, want 0 to 100", extra, all.Len())
		}
		if limit := 2*chunkBytes + headerSize; q.writingBytes > limit {
			t.Fatalf("got a batch of %d bytes in %d buffers, want at most %d", q.writingBytes, len(batch), limit)
		}

		for {
			k, id, body, err := in.next()
			if errors.Is(err, io.EOF) {
				break
			}
			if err == nil && (k == largeMessageFrame || k == pieceFrame) {
				continue
			}
			if err != nil {
				t.Fatalf("frame %d: %v", next, err)
			}
			if id != next {
				t.Fatalf("got frame %d, want %d", id, next)
			}
			if len(body) != sizes[id] {
				t.Fatalf("frame %d: got %d bytes, want %d", id, len(body), sizes[id])
			}
			next++
		}

		q.finishBatch()
	}

	if next != uint64(len(sizes)) {
		t.Fatalf("got %d frames, want %d", next, len(sizes))
	}
	if len(q.freeBuffers) != 2 {
		t.Fatalf("got %d free buffers, want 2", len(q.freeBuffers))
	}
	if len(q.items)+len(q.inFlight) != 0 {
		t.Fatalf("got %d items and %d buffers in flight at the end, want none", len(q.items), len(q.inFlight))
	}
}
