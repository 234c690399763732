package rawsocket

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/net/nettest"
	"golang.org/x/sys/unix"

	"github.com/holdfast-io/holdfast/transport/waittest"
)

// These tests do not run in parallel, because the ticker and the monitor thread belong to the whole process.

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func awaitStoppedTicker(t *testing.T) {
	waittest.Eventually(t, "the ticker to stop", func() bool { return !ticker.isRunning.Load() })
}

// forceRaw makes calls raw however rare they are, except under the race detector.
func forceRaw(t *testing.T) {
	awaitStoppedTicker(t)
	ticker.isRunning.Store(true)
	t.Cleanup(func() { ticker.isRunning.Store(false) })
}

func newPair(t *testing.T) (near, far *net.TCPConn) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	noError(t, err)
	defer l.Close()
	dialed, err := net.Dial("tcp", l.Addr().String())
	noError(t, err)
	accepted, err := l.Accept()
	noError(t, err)
	t.Cleanup(func() {
		dialed.Close()
		accepted.Close()
	})
	return dialed.(*net.TCPConn), accepted.(*net.TCPConn)
}

// nettest covers deadlines, closing and concurrent calls.
func TestConformsToNetConn(t *testing.T) {
	forceRaw(t)
	nettest.TestConn(t, func() (net.Conn, net.Conn, func(), error) {
		near, far := newPair(t)
		stop := func() {
			near.Close()
			far.Close()
		}
		return Wrap(near), Wrap(far), stop, nil
	})
}

func TestErrorsEqualThoseOfNet(t *testing.T) {
	forceRaw(t)
	for name, prepare := range map[string]func(near, far *net.TCPConn){
		"closed":   func(near, _ *net.TCPConn) { near.Close() },
		"deadline": func(near, _ *net.TCPConn) { near.SetDeadline(time.Unix(1, 0)) },
		"end":      func(_, far *net.TCPConn) { far.CloseWrite() },
		"reset": func(_, far *net.TCPConn) {
			far.SetLinger(0)
			far.Close()
		},
	} {
		describe := func(wrap func(net.Conn) net.Conn) (text string) {
			near, far := newPair(t)
			c := wrap(near)
			prepare(near, far)
			for _, call := range []func([]byte) (int, error){c.Read, c.Write} {
				for size := range 2 {
					n, err := call(make([]byte, size))
					text += fmt.Sprintf("%d %v %T %T %t\n", n, err, err, errors.Unwrap(err), os.IsTimeout(err))
				}
			}
			return strings.ReplaceAll(text, fmt.Sprint(near.LocalAddr(), "->", near.RemoteAddr()), "near->far")
		}

		if got, want := describe(Wrap), describe(func(c net.Conn) net.Conn { return c }); got != want {
			t.Errorf("%s: got\n%swant\n%s", name, got, want)
		}
	}
}

func TestPartialWriteAndHalfClose(t *testing.T) {
	forceRaw(t)
	near, far := newPair(t)
	noError(t, near.SetWriteBuffer(4<<10))
	c := Wrap(near)
	data := make([]byte, maxRawBytes)
	rand.Read(data)

	go func() { // the first byte shows that the write has begun
		far.Read(make([]byte, 1))
		c.SetWriteDeadline(time.Unix(1, 0))
	}()
	var sent []byte
	var err error
	for err == nil {
		var n int
		n, err = c.Write(data)
		sent = append(sent, data[:n]...)
	}
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("got %v, want a timeout", err)
	}

	noError(t, c.(interface{ CloseWrite() error }).CloseWrite())
	if got, err := io.ReadAll(Wrap(far)); err != nil || !bytes.Equal(got, sent[1:]) {
		t.Errorf("got %d bytes and %v, want the other %d that Write has reported", len(got), err, len(sent)-1)
	}
	far.Write([]byte{1})
	_, err = c.Read(data)
	noError(t, err)
}

func TestBuffersUseWritev(t *testing.T) {
	near, far := newPair(t)
	c := Wrap(near).(*conn)
	c.out.await = func(func(uintptr) bool) error { return errors.New("the buffers were written one by one") }
	_, err := (&net.Buffers{[]byte("a"), []byte("b")}).WriteTo(c)
	noError(t, err)
	c.Close()
	if got, _ := io.ReadAll(far); string(got) != "ab" {
		t.Errorf("got %q, want ab", got)
	}
}

func TestSendPassesFlags(t *testing.T) {
	forceRaw(t)
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_NONBLOCK, 0)
	noError(t, err)
	defer unix.Close(fds[0])
	defer unix.Close(fds[1])
	for flags, want := range map[int]error{unix.MSG_EOR: nil, unix.MSG_OOB: unix.EOPNOTSUPP} {
		if _, err := Send(uintptr(fds[0]), []byte{1}, flags); !errors.Is(err, want) {
			t.Errorf("flags %#x: got %v, want %v", flags, err, want)
		}
	}
}

type wrappingListener struct{ net.Listener }

func (l wrappingListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return Wrap(c), err
}

// After each request, net/http interrupts a read with a deadline, which TLS must survive.
func TestServesHTTPS(t *testing.T) {
	forceRaw(t)
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		w.Header().Set("Client", r.RemoteAddr)
		w.Write(body)
	}))
	s.Listener = wrappingListener{s.Listener}
	s.StartTLS()
	defer s.Close()

	clients := map[string]bool{}
	for _, size := range []int{0, 1, 4 * maxRawBytes} {
		data := make([]byte, size)
		rand.Read(data)
		response, err := s.Client().Post(s.URL, "", bytes.NewReader(data))
		noError(t, err)
		if got, err := io.ReadAll(response.Body); err != nil || !bytes.Equal(got, data) {
			t.Errorf("got %d bytes and %v, want the %d that were sent", len(got), err, size)
		}
		response.Body.Close()
		clients[response.Header.Get("Client")] = true
	}
	if len(clients) != 1 {
		t.Errorf("got %d connections, want 1", len(clients))
	}
}

func TestAllocatesNothing(t *testing.T) {
	forceRaw(t)
	near, far := newPair(t)
	writer := Wrap(near)
	reader := Wrap(far)
	b := []byte{1}
	got := testing.AllocsPerRun(100, func() {
		writer.Write(b)
		reader.Read(b)
	})
	if got != 0 {
		t.Errorf("got %v allocations, want 0", got)
	}
}

// Only the socket orders the two accesses, so the race detector reports them unless it sees the system calls.
func TestWriteHappensBeforeRead(t *testing.T) {
	forceRaw(t)
	near, far := newPair(t)
	isSent := false
	go func() {
		isSent = true
		Wrap(near).Write([]byte{1})
	}()
	if _, err := Wrap(far).Read(make([]byte, 1)); err != nil || !isSent {
		t.Errorf("got %v and %t, want a read after the write", err, isSent)
	}
}

// Input wakes an idle process, whose only processor then computes until a new timer has fired. The input comes from a
// timerfd, because a sender within the process would wake the monitor thread.
func TestBusyGoroutineIsPreempted(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK)
	noError(t, err)
	file := os.NewFile(uintptr(fd), "timer")
	defer file.Close()
	raw, err := file.SyscallConn()
	noError(t, err)

	// The input arrives while the ticker runs, and after it has stopped.
	for _, idle := range []time.Duration{tickInterval / 2, 10 * tickInterval} {
		awaitStoppedTicker(t)
		waittest.Eventually(t, "raw calls in a busy process", func() bool {
			for range minCalls {
				admitRaw(nil)
			}
			return admitRaw(nil) || hasRaceDetector
		})
		noError(t, unix.TimerfdSettime(fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(idle))}, nil))
		in := direction{rest: make([]byte, 8)}
		noError(t, raw.Read(in.tryRead))

		var hasFired atomic.Bool
		began := time.Now()
		time.AfterFunc(time.Millisecond, func() { hasFired.Store(true) })
		for !hasFired.Load() {
			if time.Since(began) > 10*time.Second {
				t.Fatalf("after %v without work, a busy goroutine was not preempted", idle)
			}
		}
		t.Logf("after %v without work, the timer took %v", idle, time.Since(began))
	}
}
