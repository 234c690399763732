package transport

import (
	"errors"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/memnet"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// A connection that closes makes room for another one.
func TestConnectionLimits(t *testing.T) {
	t.Parallel()
	m := memnet.New()
	streams := make(chan net.Conn, 10)
	l, err := New(m.Host("server")).Listen("server:0", Options{
		MaxConns: 3, Streams: map[byte]func(net.Conn, *certs.Peer){'R': func(nc net.Conn, _ *certs.Peer) { streams <- nc }},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	dial := func(host string) (link Link, failed chan error) {
		failed = make(chan error, 100)
		link = New(m.Host(host)).Dial(l.Addr(), Options{OnDialError: func(err error) {
			select {
			case failed <- err:
			default:
			}
		}})
		t.Cleanup(func() { _ = link.Close() })
		return link, failed
	}

	first, _ := dial("a")
	waittest.Eventually(t, "the first connection", first.Connected)
	if _, err := New(m.Host("a")).DialStream(t.Context(), l.Addr(), 'R', nil, nil); err != nil {
		t.Fatal(err)
	}
	stream := <-streams

	wantFailure := func(failed chan error, what string) {
		select {
		case <-failed:
		case <-time.After(time.Minute):
			t.Fatal(what)
		}
	}

	third, failed := dial("a")
	wantFailure(failed, "one address has three connections, want at most 2")

	other, _ := dial("b")
	waittest.Eventually(t, "a connection of another address", other.Connected)
	last, failed := dial("c")
	wantFailure(failed, "the listener has four connections, want at most 3")

	_ = stream.Close()
	_ = stream.Close() // the second call must not count
	waittest.Eventually(t, "a connection in place of one that closed", func() bool { return third.Connected() || last.Connected() })
	if third.Connected() && last.Connected() {
		t.Error("one closed connection made room for two")
	}
}

func TestPeersGetQuarterOfFiles(t *testing.T) {
	t.Parallel()
	files := OpenFileLimit()
	l, err := New(memnet.New().Host("server")).Listen("server:0", Options{MaxConns: files})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if got := l.(*listener).byAddress.total; got != files/4 {
		t.Errorf("got a limit of %d connections with %d files, want a quarter", got, files)
	}
}

// Sources that take all slots that they can get leave some to the next one.
func TestSourcesShareSlots(t *testing.T) {
	t.Parallel()
	l := NewLimiter(100, 30)
	take := func(source string) (n int) {
		for l.Acquire(source) == nil {
			n++
		}
		return n
	}

	if got, want := []int{take("a"), take("b"), take("c"), take("d")}, []int{30, 30, 20, 10}; !slices.Equal(got, want) {
		t.Errorf("got %v slots, want %v", got, want)
	}

	for range 30 {
		l.Release("a")
	}
	if got := take("a"); got != 20 {
		t.Errorf("got %d slots after their release, want half of the 40 free ones", got)
	}
}

func TestSourceNetwork(t *testing.T) {
	t.Parallel()
	for addr, want := range map[string]string{
		"10.0.0.1:80": "10.0.0.1", "[::ffff:10.0.0.1]:80": "10.0.0.1",
		"[2001:db8::1]:80": "2001:db8::/64", "[2001:db8::2:1%eth0]:80": "2001:db8::/64",
	} {
		if got := SourceNetwork(addr); got != want {
			t.Errorf("SourceNetwork(%s) = %s, want %s", addr, got, want)
		}
	}
}

// A peer that sends a frame byte by byte is disconnected. A peer whose large message
// arrives slowly is served.
func TestSlowFrameTimesOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := memnet.New()
		r := newRecorder()
		got := make(chan int, 1)
		r.onMessage = func(_ Conn, body []byte) { got <- len(body) }
		const idle = 10 * time.Second
		l, err := New(m.Host("server")).Listen("server:0", Options{Handler: r, IdleTimeout: idle})
		if err != nil {
			t.Fatal(err)
		}

		nc, err := New(m.Host("client")).DialStream(t.Context(), l.Addr(), firstByte, nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		start := appendFrame([]byte(preamble[1:]), handshakeFrame, 0, nil)
		if _, err := nc.Write(appendFrame(start, acceptFrame, 0, nil)); err != nil {
			t.Fatal(err)
		}

		go func() { // this goroutine reads the server's pings
			for b := make([]byte, 1<<10); ; {
				if _, err := nc.Read(b); err != nil {
					return
				}
			}
		}()

		const size, pieces = 4 << 20, 64
		large := encodedLarge(PriorityNormal, make([]byte, size))
		for i := range pieces { // four of these are one piece; they take two thirds of its time limit
			<-time.After(idle / 2)
			if _, err := nc.Write(large[i*len(large)/pieces : (i+1)*len(large)/pieces]); err != nil {
				t.Fatalf("part %d of a slow message: %v", i, err)
			}
		}
		if n := <-got; n != size {
			t.Errorf("got %d bytes, want %d", n, size)
		}

		began := time.Now()
		for i := 0; err == nil && i < 100; i++ {
			_, err = nc.Write(large[i : i+1])
			<-time.After(idle / 2)
		}
		if took := time.Since(began); err == nil || took > 5*idle {
			t.Errorf("the write of a slow frame ended with %v after %v, want an error within %v", err, took, 5*idle)
		}
		if err := r.firstDown(t); !errors.Is(err, ErrIdle) {
			t.Errorf("the connection closed with %v, want ErrIdle", err)
		}

		_ = nc.Close()
		_ = l.Close()
	})
}
