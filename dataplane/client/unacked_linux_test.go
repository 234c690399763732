package client

import (
	"io"
	"net"
	"testing"
	"time"
)

// newTCPPair returns both ends of a TCP connection.
func newTCPPair(t *testing.T) (near, far *net.TCPConn) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	c, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	f, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close(); f.Close() })
	return c.(*net.TCPConn), f.(*net.TCPConn)
}

// The operating system has buffered the whole request. As long as the server receives it, the
// attempt has not stalled.
func TestUnackedBytesAreNotAStall(t *testing.T) {
	t.Parallel()
	near, far := newTCPPair(t)
	for _, size := range []struct {
		set  func(int) error
		size int
	}{{near.SetWriteBuffer, mebibyte}, {far.SetReadBuffer, 16 << 10}} {
		if err := size.set(size.size); err != nil {
			t.Fatal(err)
		}
	}

	const timeout = time.Second
	ctx, stall := newStallDetector(t.Context(), timeout)
	defer stall.stop()
	stall.watchConn(near)
	if _, err := near.Write(make([]byte, mebibyte)); err != nil {
		t.Fatal(err)
	}
	if unackedBytes(near) < mebibyte/4 {
		t.Skipf("the system buffers only %d bytes", unackedBytes(near))
	}

	part := make([]byte, 24<<10)
	ticker := time.NewTicker(timeout / 16)
	defer ticker.Stop()
	started := time.Now()
	for unackedBytes(near) > 0 {
		if ctx.Err() != nil {
			t.Fatalf("stalled after %v, while the other end still received %d bytes", time.Since(started), unackedBytes(near))
		}
		if _, err := io.ReadAtLeast(far, part, 1); err != nil {
			t.Fatal(err)
		}
		<-ticker.C
	}
	if took := time.Since(started); took < 2*timeout {
		t.Fatalf("the transfer took %v, want more than the timeout of %v", took, timeout)
	}

	<-ctx.Done()
	if err := stall.explain(nil); err == nil {
		t.Error("after the transfer, the attempt ended without a stall")
	}
}
