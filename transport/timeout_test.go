package transport

import (
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/transport/memnet"
)

// newSyncPair returns a pair on a network in memory, for use in a synctest bubble.
func newSyncPair(t *testing.T) (*connPair, *memnet.Network) {
	m := memnet.New()
	p := &connPair{t: t, serverSide: newRecorder(), clientSide: newRecorder(), addr: "server:0"}
	p.server = New(m.Host("server"))
	p.client = New(m.Host("client"))
	return p, m
}

// A peer may read a large reply for longer than IdleTimeout.
func TestSlowReaderIsNotIdle(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, m := newSyncPair(t)
		p.serverSide.onRequest = func(_ Conn, _ []byte, reply func([]byte)) { reply(make([]byte, 8<<20)) }
		p.connect(Options{SendBuffer: 100_000}, Options{})
		m.Throttle("server", "client", 200_000)
		start := time.Now()
		ended := make(chan error, 1)
		p.link.Call([]byte("x"), time.Hour, func(_ []byte, err error) { ended <- err })
		err := <-ended
		took := time.Since(start)
		if err != nil || took < 30*time.Second {
			t.Errorf("got %v after %v, want a reply after at least 30s", err, took)
		}
		_ = p.link.Close()
		_ = p.listener.Close()
	})
}

// After a pause of the process, the reader may run before the timers. It must not handle what has waited in the
// socket, or in its own buffer.
func TestNothingIsHandledAfterPause(t *testing.T) {
	t.Parallel()
	for _, where := range []string{"socket", "buffer"} {
		synctest.Test(t, func(t *testing.T) {
			near, far := net.Pipe()
			defer near.Close()
			handled := 0
			handler := newRecorder()
			handler.onMessage = func(Conn, []byte) {
				handled++
				<-time.After(10 * time.Second) // the pause; this connection has no goroutine for its timers
			}
			o := Options{Handler: handler}.withDefaults()
			c, _ := newVerifiedConn(&o, near, near, nil, newFrameReader(near), nil)

			go func() {
				defer far.Close()
				frame := appendFrame(nil, messageFrame, 0, []byte("x"))
				if where == "buffer" {
					frame = append(frame, frame...)
				}
				_, _ = far.Write(frame)
				_, _ = far.Write(frame)
			}()

			if err := c.readFrames(); !errors.Is(err, ErrIdle) || handled != 1 {
				t.Errorf("a message in the %s: got %v after %d messages, want ErrIdle after the first", where, err, handled)
			}
		})
	}
}

// If a peer accepts connections and closes them at once, the link backs off to one attempt
// per second.
func TestBackoffAfterShortConnections(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, _ := newSyncPair(t)
		var ups atomic.Int64
		p.listen(Options{Handler: closingHandler{p.serverSide, &ups}})
		p.dial(Options{})
		<-time.After(time.Minute)
		before := ups.Load()
		<-time.After(20 * time.Second)
		if n := ups.Load() - before; n < 10 || n > 40 {
			t.Errorf("got %d connections in 20 s, want 10 to 40", n)
		}
		_ = p.link.Close()
		_ = p.listener.Close()
	})
}

// closingHandler closes every connection at once.
type closingHandler struct {
	*recorder
	ups *atomic.Int64
}

func (f closingHandler) Up(c Conn) {
	f.ups.Add(1)
	_ = c.Close()
}

// A call must time out on time, even if the connection was idle before.
func TestCallTimeoutIsAccurate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, _ := newSyncPair(t)
		p.serverSide.onRequest = func(Conn, []byte, func([]byte)) {}
		p.connect(Options{}, Options{})
		for _, timeout := range []time.Duration{time.Second, 100 * time.Millisecond, 10 * time.Millisecond} {
			<-time.After(time.Minute)
			start := time.Now()
			if _, err := callAndWait(p.link, "x", timeout); err == nil || time.Since(start) > timeout+2*timerResolution {
				t.Errorf("got %v after %v, want a timeout after %v", err, time.Since(start), timeout)
			}
		}
		_ = p.link.Close()
		_ = p.listener.Close()
	})
}

// Each moment at which a ping is due wakes the process, which costs more than the ping.
func TestConnectionsShareTimesOfPings(t *testing.T) {
	t.Parallel()
	o := Options{}.withDefaults()
	began := time.Now()
	moments := map[int64]bool{}
	for i := range 1000 {
		c := &conn{options: &o, startedAt: began.Add(time.Duration(i) * time.Millisecond)}
		next, err := c.keepAlive(0, 0)
		if due := time.Duration(next); err != nil || due > o.IdleTimeout/3 || due < o.IdleTimeout/4 {
			t.Fatalf("got %v, and a ping after %v; want one shortly before a third of %v", err, due, o.IdleTimeout)
		}
		moments[c.startedAt.UnixNano()+next] = true
	}

	if len(moments) > 5 {
		t.Errorf("the connections of one second send their pings at %d moments, want at most 5", len(moments))
	}
}
