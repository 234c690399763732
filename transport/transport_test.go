package transport

import (
	"bytes"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestMessagesAndRequestsArriveInOrder(t *testing.T) {
	t.Parallel()
	forEachNetwork(t, func(t *testing.T, p *connPair) {
		p.serverSide.onRequest = func(_ Conn, body []byte, reply func([]byte)) {
			text := "r:" + string(body)
			p.serverSide.record(func() { p.serverSide.events = append(p.serverSide.events, text) })
			reply(body)
		}
		p.connect(Options{}, Options{})

		var want []string
		for i := range 500 {
			body := []byte(fmt.Sprint(i))
			if i%3 == 0 {
				want = append(want, "r:"+string(body))
				p.link.Call(body, time.Minute, func([]byte, error) {})
			} else {
				want = append(want, "m:"+string(body))
				if err := p.link.Send(body); err != nil {
					t.Fatal(err)
				}
			}
			clear(body) // Send and Call have copied it
		}

		p.serverSide.wait(t, "all events", func() bool { return len(p.serverSide.events) == len(want)+1 })
		if got := p.serverSide.eventList()[1:]; !slices.Equal(got, want) {
			t.Fatalf("got %q, want %q", got, want)
		}
	})
}

func TestCallsInBothDirections(t *testing.T) {
	t.Parallel()
	forEachNetwork(t, func(t *testing.T, p *connPair) {
		handle := func(_ Conn, body []byte, reply func([]byte)) {
			held := slices.Clone(body)
			go reply(held)
		}
		p.serverSide.onRequest = handle
		p.clientSide.onRequest = handle
		p.connect(Options{}, Options{})

		var wg sync.WaitGroup
		for i := range 8 {
			c := []Conn{p.link, p.serverSide.lastConn()}[i%2]
			wg.Go(func() {
				for j := range 200 {
					body := strings.Repeat(fmt.Sprintf("%d-%d.", i, j), j)
					if got, err := callAndWait(c, body, time.Minute); err != nil || got != body {
						t.Errorf("call %s: got %q, %v", body, got, err)
					}
				}
			})
		}
		wg.Wait()
	})
}

func TestMessageSizes(t *testing.T) {
	t.Parallel()
	forEachNetwork(t, func(t *testing.T, p *connPair) {
		p.connect(Options{MaxMessage: 4 << 20}, Options{MaxMessage: 4 << 20})
		for _, size := range []int{0, 1, minBufferSize - headerSize, minBufferSize - headerSize + 1, 3_000_000, 4 << 20, 10} {
			body := strings.Repeat("x", size)
			if got, err := callAndWait(p.link, body, time.Minute); err != nil || got != body {
				t.Fatalf("got %d bytes, %v, want %d", len(got), err, size)
			}
		}

		tooLarge := strings.Repeat("x", 4<<20+1)
		if _, err := callAndWait(p.link, tooLarge, time.Minute); !errors.Is(err, ErrTooLarge) {
			t.Fatalf("Call above the limit: got %v, want ErrTooLarge", err)
		}
		if err := p.link.Send([]byte(tooLarge)); !errors.Is(err, ErrTooLarge) {
			t.Fatalf("Send above the limit: got %v, want ErrTooLarge", err)
		}

		if _, err := callAndWait(p.link, "still there", time.Minute); err != nil {
			t.Fatal(err)
		}
	})
}

func TestOversizedReplyIsLost(t *testing.T) {
	t.Parallel()
	forEachNetwork(t, func(t *testing.T, p *connPair) {
		p.serverSide.onRequest = func(_ Conn, _ []byte, reply func([]byte)) {
			reply(make([]byte, 2000))
			reply(nil) // a second reply is ignored
		}
		p.connect(Options{MaxMessage: 1000}, Options{})
		if _, err := callAndWait(p.link, "x", time.Minute); !errors.Is(err, ErrBroken) {
			t.Fatalf("got %v, want ErrBroken", err)
		}
	})
}

func TestOversizedMessageBreaksConnection(t *testing.T) {
	t.Parallel()
	forEachNetwork(t, func(t *testing.T, p *connPair) {
		p.connect(Options{MaxMessage: 1000}, Options{})
		if _, err := callAndWait(p.link, strings.Repeat("x", 2000), time.Minute); !errors.Is(err, ErrBroken) {
			t.Fatalf("got %v, want ErrBroken", err)
		}
		if err := p.serverSide.firstDown(t); !errors.Is(err, ErrProtocol) || !strings.Contains(err.Error(), "2000 bytes, the limit is 1000") {
			t.Fatalf("down with %v, want ErrProtocol with both sizes", err)
		}
	})
}

func TestCallTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, p := newMemoryPair(t)
		held := make(chan func([]byte), 1)
		p.serverSide.onRequest = func(_ Conn, body []byte, reply func([]byte)) {
			if string(body) == "hold" {
				held <- reply
				return
			}
			reply(body)
		}
		p.connect(Options{}, Options{})

		long := make(chan error, 1)
		p.link.Call([]byte("quick"), time.Hour, func(_ []byte, err error) { long <- err })

		start := time.Now()
		if _, err := callAndWait(p.link, "hold", 30*time.Millisecond); !errors.Is(err, ErrTimeout) {
			t.Fatalf("got %v, want ErrTimeout", err)
		}
		if took := time.Since(start); took != 30*time.Millisecond {
			t.Fatalf("timed out after %s, want 30ms", took)
		}

		(<-held)([]byte("late")) // this reply must not reach the next call, which reuses the slot
		if got, err := callAndWait(p.link, "next", time.Minute); got != "next" || err != nil {
			t.Fatalf("got %q, %v", got, err)
		}

		if err := <-long; err != nil {
			t.Fatal(err)
		}
	})
}

func TestCallsEndWithConnection(t *testing.T) {
	t.Parallel()
	forEachNetwork(t, func(t *testing.T, p *connPair) {
		arrived := make(chan struct{}, 100)
		p.serverSide.onRequest = func(_ Conn, _ []byte, reply func([]byte)) {
			arrived <- struct{}{}
			time.AfterFunc(time.Hour, func() { reply(nil) })
		}
		p.connect(Options{}, Options{})

		ended := make(chan error, 200)
		for range 100 {
			p.link.Call([]byte("x"), time.Hour, func(_ []byte, err error) { ended <- err })
		}
		for range 100 {
			<-arrived
		}

		c := p.clientSide.lastConn()
		if err := p.listener.Close(); err != nil {
			t.Fatal(err)
		}
		for range 100 {
			if err := <-ended; !errors.Is(err, ErrBroken) {
				t.Fatalf("got %v, want ErrBroken", err)
			}
		}

		p.clientSide.waitDowns(t, 1)
		if _, err := callAndWait(c, "x", time.Hour); !errors.Is(err, ErrDown) {
			t.Fatalf("Call on a closed connection: got %v, want ErrDown", err)
		}
		if err := c.Send(nil); !errors.Is(err, ErrDown) {
			t.Fatalf("Send on a closed connection: got %v, want ErrDown", err)
		}
		if len(ended) != 0 {
			t.Fatal("a call ended twice")
		}
	})
}

func TestCloseFlushesQueue(t *testing.T) {
	t.Parallel()
	forEachNetwork(t, func(t *testing.T, p *connPair) {
		var got bytes.Buffer
		p.serverSide.onMessage = func(_ Conn, body []byte) { got.Write(body) }
		p.connect(Options{}, Options{})

		last := bytes.Repeat([]byte("release"), 10_000)
		if err := p.link.Send(last); err != nil {
			t.Fatal(err)
		}
		if err := p.link.Close(); err != nil {
			t.Fatal(err)
		}

		p.serverSide.waitDowns(t, 1)
		if !bytes.Equal(got.Bytes(), last) {
			t.Fatalf("got %d bytes, want %d", got.Len(), len(last))
		}
		if err := p.clientSide.firstDown(t); !errors.Is(err, ErrClosed) {
			t.Fatalf("down with %v, want ErrClosed", err)
		}

		if p.link.Connected() {
			t.Fatal("closed link: Connected() = true, want false")
		}
		if got := p.link.Identity(); got != nil {
			t.Fatalf("closed link: Identity() = %v, want nil", got)
		}
		if err := p.link.Err(); !errors.Is(err, ErrClosed) {
			t.Fatalf("closed link: Err() = %v, want ErrClosed", err)
		}
	})
}

func TestLinkReconnects(t *testing.T) {
	t.Parallel()
	forEachNetwork(t, func(t *testing.T, p *connPair) {
		p.connect(Options{}, Options{})
		for i := range 3 {
			if err := p.serverSide.lastConn().Close(); err != nil {
				t.Fatal(err)
			}
			p.clientSide.waitUps(t, i+2)
			p.serverSide.waitUps(t, i+2)
		}

		want := []string{"up", "down", "up", "down", "up", "down", "up"}
		if got := p.clientSide.eventList(); !slices.Equal(got, want) {
			t.Fatalf("got events %q, want %q", got, want)
		}

		// The listener orders only the events of one connection.
		p.serverSide.waitDowns(t, 3)
		if got := p.serverSide.eventList(); count(got, "up") != 4 || count(got, "down") != 3 {
			t.Fatalf("the listener got events %q, want 4 connections and 3 closed", got)
		}

		if got, err := callAndWait(p.link, "x", time.Minute); got != "x" || err != nil {
			t.Fatalf("got %q, %v", got, err)
		}
	})
}

func TestLinkWaitsForListener(t *testing.T) {
	t.Parallel()
	forEachNetwork(t, func(t *testing.T, p *connPair) {
		p.listen(Options{})
		if err := p.listener.Close(); err != nil {
			t.Fatal(err)
		}

		failed := make(chan error, 100)
		p.dial(Options{OnDialError: func(err error) { failed <- err }})
		if err := <-failed; !strings.Contains(err.Error(), p.addr) {
			t.Fatalf("got %v, want the address in the error", err)
		}
		if _, err := callAndWait(p.link, "x", time.Minute); !errors.Is(err, ErrDown) {
			t.Fatalf("got %v, want ErrDown", err)
		}
		if p.link.Err() == nil {
			t.Fatal("Err() = nil, want the reason")
		}

		p.listen(Options{})
		p.clientSide.waitUps(t, 1)
		if err := p.link.Err(); err != nil {
			t.Fatal(err)
		}
	})
}

// With one processor, the goroutine that became ready last runs first. The race detector shuffles half of the trials.
func TestNoYieldWritesBeforeOtherWork(t *testing.T) { // GOMAXPROCS does not allow t.Parallel
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	synctest.Test(t, func(t *testing.T) {
		p, _ := newSyncPair(t)
		p.connect(Options{}, Options{NoYield: true})
		c := p.link.(*link).current.Load()

		const trials = 400
		first := 0
		for range trials {
			synctest.Wait()
			go func() {
				c.mu.Lock()
				defer c.mu.Unlock()
				if c.queuedBytes() == 0 {
					first++
				}
			}()
			if err := c.Send([]byte("heartbeat")); err != nil {
				t.Fatal(err)
			}
		}

		synctest.Wait()
		if first < trials/8 {
			t.Errorf("the writer went first in %d of %d trials, want at least %d", first, trials, trials/8)
		}

		_ = p.link.Close()
		_ = p.listener.Close()
	})
}
