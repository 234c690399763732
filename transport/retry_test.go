package transport

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// After a long outage, a link tries once a second. RetryNow ends the wait.
func TestRetryNow(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var attempts atomic.Int64
		l := newLink("away:1", Options{}, func(context.Context, string) (net.Conn, error) {
			attempts.Add(1)
			return nil, errors.New("connection refused")
		})
		defer l.Close()

		synctest.Sleep(time.Minute)
		before := attempts.Load()
		synctest.Sleep(10 * time.Second)
		if n := attempts.Load() - before; n < 5 || n > 20 {
			t.Fatalf("got %d attempts in 10 s, want 5 to 20", n)
		}

		for range 2 {
			before = attempts.Load()
			l.RetryNow()
			l.RetryNow()
			synctest.Sleep(time.Millisecond)
			if n := attempts.Load() - before; n < 1 || n > 2 {
				t.Errorf("got %d attempts right after RetryNow, want 1 or 2", n)
			}
		}
	})
}

// An HTTP server, for example, does not reply to a handshake. The error must hint at the
// wrong port.
func TestErrorOfHandshakeWithoutReply(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newLink("http:80", Options{}, func(context.Context, string) (net.Conn, error) {
			ours, theirs := net.Pipe()
			go func() { _, _ = io.Copy(io.Discard, theirs) }()
			return ours, nil
		})
		defer l.Close()
		<-time.After(3500 * time.Millisecond)

		err := l.Err()
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("Err() = %v, want context.DeadlineExceeded", err)
		}
		if want := "the address is not a peer port"; !strings.Contains(err.Error(), want) {
			t.Errorf("Err() = %v, want %q in it", err, want)
		}
	})
}
