package transport

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/transport/waittest"
)

// stallServer makes the peer stop reading until release is called. The peer's handler
// blocks in the first message, and the client's writer blocks in the second.
func (p *connPair) stallServer(server Options) (release func()) {
	p.t.Helper()
	blocked := make(chan struct{})
	release = sync.OnceFunc(func() { close(blocked) })
	p.serverSide.onMessage = func(Conn, []byte) { <-blocked }
	p.connect(server, Options{})
	p.t.Cleanup(release) // even if the test fails
	if err := errors.Join(p.link.Send([]byte("hold")), p.link.Send(make([]byte, 15<<20))); err != nil {
		p.t.Fatal(err)
	}
	c := p.clientSide.lastConn().(*conn)
	waittest.Eventually(p.t, "a blocked write", func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.isWriting && c.now()-c.lastWrite.Load() > int64(100*time.Millisecond)
	})
	return release
}

// A call is queued during a large write, and the peer receives it before the connection
// breaks. ErrDown would be wrong: the caller could then apply the same write twice.
func TestSentCallEndsWithErrBroken(t *testing.T) {
	t.Parallel()
	forEachNetwork(t, func(t *testing.T, p *connPair) {
		seen := make(chan struct{}, 1)
		p.serverSide.onRequest = func(Conn, []byte, func([]byte)) { seen <- struct{}{} } // never replies
		release := p.stallServer(Options{})
		ended := make(chan error, 1)
		p.link.Call([]byte("x"), time.Hour, func(_ []byte, err error) { ended <- err })
		release()
		select {
		case <-seen:
		case err := <-ended:
			t.Fatalf("the call has ended with %v before the peer has seen it", err)
		}

		_ = p.serverSide.lastConn().Close()
		if err := <-ended; !errors.Is(err, ErrBroken) {
			t.Fatalf("got %v for a call that the peer has seen, want ErrBroken", err)
		}
	})
}

func TestQueuedCallEndsWithErrDown(t *testing.T) {
	t.Parallel()
	forEachNetwork(t, func(t *testing.T, p *connPair) {
		p.stallServer(Options{})
		ended := make(chan error, 1)
		p.link.Call([]byte("x"), time.Hour, func(_ []byte, err error) { ended <- err })
		_ = p.clientSide.lastConn().(*conn).raw.Close()
		if err := <-ended; !errors.Is(err, ErrDown) {
			t.Fatalf("got %v for a call that was never sent, want ErrDown", err)
		}
	})
}
