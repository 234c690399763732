package transport

import (
	"errors"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/transport/memnet"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

func newMemoryPair(t *testing.T) (*memnet.Network, *connPair) {
	t.Helper()
	m := memnet.New()
	return m, &connPair{
		t: t, serverSide: newRecorder(), clientSide: newRecorder(), addr: "server:0",
		server: New(m.Host("server")), client: New(m.Host("client")),
	}
}

func TestDropBreaksConnection(t *testing.T) {
	t.Parallel()
	m, p := newMemoryPair(t)
	p.connect(Options{}, Options{})

	m.Drop("client", "server")
	if _, err := callAndWait(p.link, "lost", time.Minute); !errors.Is(err, ErrBroken) {
		t.Fatalf("call: got %v, want ErrBroken", err)
	}
	if err := p.clientSide.firstDown(t); !errors.Is(err, syscall.ECONNRESET) {
		t.Fatalf("down with %v, want ECONNRESET", err)
	}

	p.clientSide.waitUps(t, 2)
	p.serverSide.waitUps(t, 2)
	for _, e := range p.serverSide.eventList() {
		if e != "up" && e != "down" {
			t.Fatalf("got event %q, want the frame to be lost", e)
		}
	}
	if _, err := callAndWait(p.link, "x", time.Minute); err != nil {
		t.Fatal(err)
	}
}

func TestBreakAffectsOnlyTwoHosts(t *testing.T) {
	t.Parallel()
	m, p := newMemoryPair(t)
	p.connect(Options{}, Options{})
	other := newRecorder()
	link := New(m.Host("other")).Dial(p.addr, Options{Handler: other})
	defer func() { _ = link.Close() }()
	other.waitUps(t, 1)
	m.Break("server", "client")
	p.clientSide.waitDowns(t, 1)
	p.clientSide.waitUps(t, 2)

	if got, err := callAndWait(link, "x", time.Minute); got != "x" || err != nil {
		t.Fatalf("other host: got %q, %v, want the reply x", got, err)
	}
	if events := other.eventList(); len(events) != 1 {
		t.Fatalf("other host: got events %q, want only the first, because its connection stays up", events)
	}
}

func TestCutDelaysUntilHealed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, p := newMemoryPair(t)
		p.connect(Options{}, Options{})

		m.Cut("client", "server")
		if err := p.link.Send([]byte("held")); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second) //nolint:forbidigo // the bubble's clock
		synctest.Wait()
		if got := p.serverSide.eventList(); len(got) != 1 {
			t.Fatalf("got %q through the cut, want only the first event", got)
		}

		m.Heal("server", "client")
		p.serverSide.wait(t, "the message", func() bool { return count(p.serverSide.events, "m:held") == 1 })

		_ = p.link.Close()
		_ = p.listener.Close()
	})
}

func TestCloseDoesNotWaitForDeadPeer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, p := newMemoryPair(t)
		p.connect(Options{}, Options{})
		m.CutBoth("client", "server")
		if err := p.link.Send(make([]byte, 2*memnet.Window)); err != nil { // this message blocks the writer
			t.Fatal(err)
		}

		for _, c := range []interface{ Close() error }{p.link, p.listener} {
			start := time.Now()
			if err := c.Close(); err != nil || time.Since(start) > closeGrace {
				t.Fatalf("Close returned %v after %s, want nil within %s", err, time.Since(start), closeGrace)
			}
		}
		if err := p.clientSide.firstDown(t); !errors.Is(err, ErrClosed) {
			t.Fatalf("down with %v, want ErrClosed", err)
		}
	})
}

func TestDialTimesOutBehindCut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, p := newMemoryPair(t)
		m.Cut("server", "client")
		p.listen(Options{})
		failed := make(chan error, 100)
		p.dial(Options{OnDialError: func(err error) { failed <- err }})
		start := time.Now()
		<-failed
		if took := time.Since(start); took != 3*time.Second {
			t.Fatalf("the attempt ended after %s, want DialTimeout, 3s", took)
		}
		m.HealAll()
		p.clientSide.waitUps(t, 1)
		_ = p.link.Close()
		_ = p.listener.Close()
	})
}

func TestUnsentCallEndsWithErrDown(t *testing.T) {
	t.Parallel()
	m, p := newMemoryPair(t)
	p.connect(Options{}, Options{})

	m.Cut("client", "server")
	ended := make(chan error, 2)
	done := func(_ []byte, err error) { ended <- err }
	p.link.Call(make([]byte, 2*memnet.Window), time.Hour, done) // more than the connection buffers
	c := p.clientSide.lastConn().(*conn)
	waittest.Eventually(t, "the writer to take it", func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.isWriting
	})

	p.link.Call([]byte("never sent"), time.Hour, done)
	m.Break("client", "server")
	if err := <-ended; !errors.Is(err, ErrBroken) {
		t.Fatalf("first call: got %v, want ErrBroken", err)
	}
	if err := <-ended; !errors.Is(err, ErrDown) {
		t.Fatalf("second call: got %v, want ErrDown", err)
	}
}

// HealAll does not end a pause. What is sent meanwhile arrives after Resume.
func TestPausedHostExchangesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, p := newMemoryPair(t)
		p.connect(Options{}, Options{})

		m.Pause("server")
		if err := p.link.Send([]byte("to it")); err != nil {
			t.Fatal(err)
		}
		if err := p.serverSide.lastConn().Send([]byte("from it")); err != nil {
			t.Fatal(err)
		}

		m.HealAll()
		time.Sleep(5 * time.Second) //nolint:forbidigo // the bubble's clock
		synctest.Wait()
		to := p.serverSide.eventList()
		from := p.clientSide.eventList()
		if len(to) != 1 || len(from) != 1 {
			t.Fatalf("got %q and %q during the pause, want no messages", to, from)
		}

		m.Resume("server")
		p.serverSide.wait(t, "the message to it", func() bool { return count(p.serverSide.events, "m:to it") == 1 })
		p.clientSide.wait(t, "the message from it", func() bool { return count(p.clientSide.events, "m:from it") == 1 })

		_ = p.link.Close()
		_ = p.listener.Close()
	})
}
