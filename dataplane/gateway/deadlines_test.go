package gateway

import (
	"errors"
	"net"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/transport/memnet/memhttp"
)

// countingConn counts system calls.
type countingConn struct {
	net.Conn
	reads, deadlines atomic.Int64
}

func (c *countingConn) Read(b []byte) (int, error) {
	c.reads.Add(1)
	return c.Conn.Read(b)
}

func (c *countingConn) SetReadDeadline(t time.Time) error {
	c.deadlines.Add(1)
	return c.Conn.SetReadDeadline(t)
}

func newDeadlineConnPair(t *testing.T) (c *deferredDeadlineConn, system *countingConn, client net.Conn) {
	t.Helper()
	l, err := memhttp.Listen("")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if client, err = memhttp.Dial(t.Context(), "tcp", l.Addr().String()); err != nil {
		t.Fatal(err)
	}
	served, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	system = &countingConn{Conn: served}
	c = newDeferredDeadlineConn(system)
	t.Cleanup(func() { c.Close(); client.Close() })
	return c, system, client
}

// readInBackground reads at most n bytes in a goroutine and returns the error.
func readInBackground(c net.Conn, n int) <-chan error {
	done := make(chan error, 1)
	go func() {
		_, err := c.Read(make([]byte, n))
		done <- err
	}()
	return done
}

// abortDeadline is the deadline by which net/http ends the background read.
var abortDeadline = time.Unix(1, 0)

func TestBackgroundReadIsDeferred(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, system, _ := newDeadlineConnPair(t)
		for range 10 {
			done := readInBackground(c, 1)
			if err := c.SetReadDeadline(abortDeadline); err != nil {
				t.Fatal(err)
			}
			var timeout net.Error
			if err := <-done; !errors.As(err, &timeout) || !timeout.Timeout() {
				t.Fatalf("aborted read: got %v, want a timeout", err)
			}
			if err := c.SetReadDeadline(time.Time{}); err != nil {
				t.Fatal(err)
			}
		}
		if reads, deadlines := system.reads.Load(), system.deadlines.Load(); reads > 0 || deadlines > 0 {
			t.Errorf("%d system reads and %d deadlines, want none", reads, deadlines)
		}
	})
}

func TestDisconnectIsDetected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _, client := newDeadlineConnPair(t)
		done := readInBackground(c, 1)
		client.Close()
		if err := <-done; err == nil {
			t.Error("read from a closed connection: got no error")
		}
	})
}

func TestReadDeadline(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(c *deferredDeadlineConn){
		"unchanged": func(*deferredDeadlineConn) {},
		"sooner while reading": func(c *deferredDeadlineConn) {
			c.SetReadDeadline(time.Now().Add(time.Millisecond))
		},
		"past while reading": func(c *deferredDeadlineConn) { c.SetReadDeadline(abortDeadline) },
		"later while reading": func(c *deferredDeadlineConn) {
			c.SetReadDeadline(time.Now().Add(80 * time.Millisecond))
		},
		"with SetDeadline": func(c *deferredDeadlineConn) { c.SetDeadline(abortDeadline) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, _, _ := newDeadlineConnPair(t)
				c.SetReadDeadline(time.Now().Add(40 * time.Millisecond))
				done := readInBackground(c, 100)
				synctest.Wait()
				change(c)
				err := <-done
				c.mu.Lock()
				defer c.mu.Unlock()
				if !errors.Is(err, os.ErrDeadlineExceeded) || time.Now().Before(c.deadline) {
					t.Errorf("got %v, %v before the deadline; want %v at the deadline", err, time.Until(c.deadline), os.ErrDeadlineExceeded)
				}
			})
		})
	}
}

func TestDeadlineEndsReadInProgress(t *testing.T) {
	t.Parallel()
	for name, before := range map[string]time.Duration{"without an earlier deadline": 0, "after a later deadline": time.Hour} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, system, client := newDeadlineConnPair(t)
				if before > 0 {
					c.SetReadDeadline(time.Now().Add(before))
				}
				done := readInBackground(c, 100)
				eventually(t, "the read is in progress", func() bool { return system.reads.Load() > 0 })
				c.SetReadDeadline(time.Now().Add(time.Millisecond))
				giveUp := time.AfterFunc(10*time.Second, func() { client.Close() })
				defer giveUp.Stop()
				if err := <-done; !errors.Is(err, os.ErrDeadlineExceeded) {
					t.Errorf("got %v, want %v", err, os.ErrDeadlineExceeded)
				}
			})
		})
	}
}

func TestClearedDeadlineDoesNotEndRead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, system, client := newDeadlineConnPair(t)
		c.SetReadDeadline(time.Now().Add(20 * time.Millisecond))
		done := readInBackground(c, 100)
		for system.deadlines.Load() == 0 {
			select {
			case err := <-done:
				t.Fatal(err)
			case <-time.After(time.Millisecond):
			}
		}
		c.SetReadDeadline(time.Time{})
		for system.reads.Load() < 2 { // the cleared deadline has ended the first system read
			select {
			case err := <-done:
				t.Fatalf("read without a deadline: got %v", err)
			case <-time.After(time.Millisecond):
			}
		}
		if _, err := client.Write([]byte("x")); err != nil {
			t.Fatal(err)
		}
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	})
}

func TestCloseEndsDeferredRead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _, _ := newDeadlineConnPair(t)
		done := readInBackground(c, 1)
		c.Close()
		if err := <-done; !errors.Is(err, net.ErrClosed) {
			t.Errorf("got %v, want %v", err, net.ErrClosed)
		}
	})
}

// The budget may stop a transfer just after its body has arrived. That deadline must not end the
// background read, and no other deadline must either.
func TestOnlyAbortEndsBackgroundRead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, system, client := newDeadlineConnPair(t)
		c.SetReadDeadline(time.Now().Add(time.Millisecond))
		done := readInBackground(c, 1)
		for system.reads.Load() == 0 {
			c.SetReadDeadline(time.Now().Add(-time.Second))
			select {
			case err := <-done:
				t.Fatal(err)
			case <-time.After(time.Millisecond):
			}
		}
		if _, err := client.Write([]byte("x")); err != nil {
			t.Fatal(err)
		}
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}
