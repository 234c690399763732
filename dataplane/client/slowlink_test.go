package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// slowServer is a server behind a slow link. Everything is in memory, so that transfers in a
// synctest bubble take no real time.
type slowServer struct {
	handler http.HandlerFunc
	rate    int // bytes per second in each direction
	conns   chan net.Conn
	closed  chan struct{}
}

func (l *slowServer) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// stall blocks a request until the client or the test ends.
func (l *slowServer) stall(r *http.Request) {
	select {
	case <-r.Context().Done():
	case <-l.closed:
	}
}

func (l *slowServer) Close() error   { return nil }
func (l *slowServer) Addr() net.Addr { return &net.TCPAddr{} }

// slowConn is one end of a connection over a slow link.
type slowConn struct {
	net.Conn
	rate int
}

// advance lets time pass in the synctest bubble.
func advance(d time.Duration) { <-time.NewTimer(d).C }

func (s *slowConn) Write(b []byte) (n int, err error) {
	for len(b) > 0 {
		part := b[:min(len(b), max(1, s.rate/64))]
		advance(time.Duration(len(part)) * time.Second / time.Duration(s.rate))
		m, err := s.Conn.Write(part)
		n += m
		if err != nil {
			return n, err
		}
		b = b[m:]
	}
	return n, nil
}

// newLinkedClient starts the servers and returns a client that uses them.
func newLinkedClient(t *testing.T, servers ...*slowServer) *Client {
	t.Helper()
	t.Cleanup(func() { advance(time.Hour) }) // so that all transfers end
	var addresses []string
	byAddress := map[string]*slowServer{}
	for i, l := range servers {
		l.conns = make(chan net.Conn)
		l.closed = make(chan struct{})
		address := fmt.Sprintf("n%d:1", i+1)
		addresses = append(addresses, address)
		byAddress[address] = l

		server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Holdfast-Node", fmt.Sprintf("n%d", i+1))
			l.handler(w, r)
		})}
		go server.Serve(l)
		t.Cleanup(func() { close(l.closed); server.Close() })
	}

	c, err := New(Config{Servers: addresses})
	if err != nil {
		t.Fatal(err)
	}
	clientTransport(c).DialContext = func(ctx context.Context, _, address string) (net.Conn, error) {
		l := byAddress[address]
		near, far := net.Pipe()
		select {
		case l.conns <- &slowConn{far, l.rate}:
			return &slowConn{near, l.rate}, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	t.Cleanup(c.Close)
	return c
}

const mebibyte = 1 << 20

// valueStore responds like a node with one key.
type valueStore struct{ value []byte }

func (k *valueStore) handle(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("ETag", `"0000002a-7"`)
	if r.Method != http.MethodPut {
		w.Write(k.value)
		return
	}
	b, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	k.value = b
	w.WriteHeader(http.StatusCreated)
}

func TestSlowTransferIsNotAStall(t *testing.T) {
	t.Parallel()
	for _, servers := range []int{1, 3} {
		synctest.Test(t, func(t *testing.T) {
			var k valueStore
			var links []*slowServer
			for range servers {
				links = append(links, &slowServer{handler: k.handle, rate: mebibyte})
			}
			c := newLinkedClient(t, links...)
			value := bytes.Repeat([]byte("holdfast"), mebibyte) // the transfer takes 8 s of the default timeout of 10 s

			w, err := c.Put(t.Context(), "k", value)
			if err != nil {
				t.Fatalf("Put with %d servers: %v", servers, err)
			}
			if w.Info.Attempts != 1 {
				t.Errorf("Put with %d servers: got %d attempts, want 1", servers, w.Info.Attempts)
			}
			if w.Info.Duration < 8*time.Second {
				t.Errorf("Put with %d servers: took %v, want at least 8s", servers, w.Info.Duration)
			}

			v, err := c.Get(t.Context(), "k")
			if err != nil {
				t.Fatalf("Get with %d servers: %v", servers, err)
			}
			if v.Info.Attempts != 1 {
				t.Errorf("Get with %d servers: got %d attempts, want 1", servers, v.Info.Attempts)
			}
			if v.Info.Duration < 8*time.Second {
				t.Errorf("Get with %d servers: took %v, want at least 8s", servers, v.Info.Duration)
			}
			if !bytes.Equal(v.Data, value) {
				t.Errorf("Get with %d servers: got another value of %d bytes, want the %d written ones",
					servers, len(v.Data), len(value))
			}
		})
	}
}

func TestStalledServerIsReplaced(t *testing.T) {
	t.Parallel()
	const size = 4 * mebibyte // transferred in a second
	discard := func(r *http.Request, n int64) { io.CopyN(io.Discard, r.Body, n) }
	for name, test := range map[string]struct {
		size     int
		transfer time.Duration // until the server stalls
		serve    func(w http.ResponseWriter, r *http.Request)
	}{
		"with a small body":   {10, 0, func(http.ResponseWriter, *http.Request) {}},
		"before a large body": {size, 0, func(http.ResponseWriter, *http.Request) {}},
		"within the body":     {size, time.Second / 4, func(_ http.ResponseWriter, r *http.Request) { discard(r, size/4) }},
		"after the body":      {size, time.Second, func(_ http.ResponseWriter, r *http.Request) { discard(r, size) }},
		"within the response": {size, time.Second, func(w http.ResponseWriter, r *http.Request) {
			discard(r, size)
			w.Header().Set("Content-Length", "1000")
			w.WriteHeader(http.StatusInternalServerError)
			w.(http.Flusher).Flush()
		}},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			var k valueStore
			var replacedAfter time.Duration
			stalled := &slowServer{rate: size}
			stalled.handler = func(w http.ResponseWriter, r *http.Request) {
				test.serve(w, r)
				stalled.stall(r)
			}
			c := newLinkedClient(t, stalled, &slowServer{rate: size, handler: func(w http.ResponseWriter, r *http.Request) {
				replacedAfter = time.Since(start)
				k.handle(w, r)
			}})

			w, err := c.Put(t.Context(), "k", make([]byte, test.size))
			if err != nil {
				t.Fatalf("stalled %s: %v", name, err)
			}
			if w.Info.Attempts != 2 {
				t.Fatalf("stalled %s: got %d attempts, want 2", name, w.Info.Attempts)
			}
			if len(k.value) != test.size {
				t.Errorf("stalled %s: the second server stored %d bytes, want %d", name, len(k.value), test.size)
			}
			if want := test.transfer + attemptTimeout; replacedAfter < want-attemptTimeout/8 || replacedAfter > want+attemptTimeout/2 {
				t.Errorf("stalled %s: replaced after %v, want %v", name, replacedAfter, want)
			}
		})
	}
}

// If there is only one server, the client waits for it a little longer than the server's own
// timeout. Then it retries, because the connection may be dead.
func TestStalledServerIsRetried(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var requests atomic.Int32
		var k valueStore
		l := &slowServer{rate: mebibyte}
		l.handler = func(w http.ResponseWriter, r *http.Request) {
			if requests.Add(1) == 1 {
				l.stall(r)
				return
			}
			k.handle(w, r)
		}
		c := newLinkedClient(t, l)

		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		w, err := c.Put(ctx, "k", nil)
		if err != nil {
			t.Fatal(err)
		}
		if w.Info.Attempts != 2 {
			t.Errorf("got %d attempts, want 2", w.Info.Attempts)
		}
		longest := maxServerTimeout + 2*serverTimeoutMargin
		if took := w.Info.Duration; took < maxServerTimeout || took > longest {
			t.Errorf("got a success after %v, want %v to %v", took, maxServerTimeout, longest)
		}
	})
}

func TestStallIsNotContextError(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		silent := &slowServer{rate: mebibyte}
		silent.handler = func(_ http.ResponseWriter, r *http.Request) { silent.stall(r) }
		rejecting := &slowServer{rate: mebibyte, handler: func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusPreconditionFailed)
			io.WriteString(w, `{"code":"precondition-failed"}`)
		}}
		_, err := newLinkedClient(t, silent, rejecting).Put(t.Context(), "k", nil, IfAbsent())
		if !errors.Is(err, ErrOutcomeUnknown) {
			t.Errorf("got %v, want %v", err, ErrOutcomeUnknown)
		}
		if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want an error without a context's error", err)
		}
	})
}

// dedupServer is a node that forgets Idempotency-Keys after 10 minutes of its own clock.
type dedupServer struct {
	clockRate float64 // relative to the client's clock
	startedAt time.Time
	seenKeys  map[string]float64 // time of the write, in minutes of the server's clock
	value     string
	applied   int
}

func (n *dedupServer) put(r *http.Request) {
	b, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	at := time.Since(n.startedAt).Minutes() * n.clockRate
	key := r.Header.Get("Idempotency-Key")
	if since, ok := n.seenKeys[key]; ok && at-since <= 10 {
		return
	}
	n.seenKeys[key] = at
	n.value = string(b)
	n.applied++
}

// The first attempt of the write is applied, but its response is lost. If the client retried
// the write after the servers forgot its key, it would overwrite the values of others.
func TestWriteIsNotRetriedAfterKeyExpiry(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name   string
		outage time.Duration // time in which the server then breaks every connection
		slow   bool          // afterwards, the server receives slowly
		want   error
	}{
		{name: "short outage", outage: 5 * time.Minute},
		{name: "outage of less than 10 minutes by the client's clock", outage: 8*time.Minute + 30*time.Second, want: ErrOutcomeUnknown},
		{name: "long outage", outage: 11 * time.Minute, want: ErrOutcomeUnknown},
		{name: "short outage, then a slow server", outage: 5 * time.Minute, slow: true, want: ErrOutcomeUnknown},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := &dedupServer{clockRate: 1.1 / 0.9, startedAt: time.Now(), seenKeys: map[string]float64{}}
			var requests int
			l := &slowServer{rate: mebibyte, handler: func(w http.ResponseWriter, r *http.Request) {
				requests++
				at := time.Since(n.startedAt)
				switch {
				case requests == 1:
					n.put(r)
					panic(http.ErrAbortHandler)
				case at < test.outage:
					panic(http.ErrAbortHandler)
				}
				n.put(r)
				w.Header().Set("ETag", `"0000002a-7"`)
			}}

			value := []byte("v")
			if test.slow {
				l.rate = 512 // fast enough for the stall detector
				value = bytes.Repeat(value, 5*60*l.rate)
			}

			c := newLinkedClient(t, l)
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			_, err := c.Put(ctx, "k", value)
			if !errors.Is(err, test.want) || errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%s: got %.300v, want %v", test.name, err, test.want)
			}

			// Another client overwrites the value, and no delayed request may undo that.
			n.value = "other"
			advance(time.Hour) // for delayed requests
			if n.applied != 1 || n.value != "other" {
				t.Errorf("%s: applied %d times with value %.20q afterwards, want once with %q", test.name, n.applied, n.value, "other")
			}
			if requests < 2 {
				t.Errorf("%s: %d requests, want at least 2", test.name, requests)
			}
		})
	}
}

// A write that was not applied may be retried at any time, even after the retry window.
func TestUnsentWriteIsRetriedUntilDeadline(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		begun := time.Now()
		var k valueStore
		c := newLinkedClient(t, &slowServer{rate: mebibyte, handler: func(w http.ResponseWriter, r *http.Request) {
			if time.Since(begun) < 20*time.Minute {
				w.WriteHeader(http.StatusServiceUnavailable)
				io.WriteString(w, `{"code":"unavailable"}`)
				return
			}
			k.handle(w, r)
		}})

		dial := clientTransport(c).DialContext
		clientTransport(c).DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
			if time.Since(begun) < 10*time.Minute {
				return nil, errors.New("connection refused")
			}
			return dial(ctx, network, address)
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		w, err := c.Put(ctx, "k", []byte("v"))
		if err != nil {
			t.Fatal(err)
		}
		if w.Info.Duration < 20*time.Minute {
			t.Errorf("got a success after %v, want at least 20m", w.Info.Duration)
		}
		if string(k.value) != "v" {
			t.Errorf("the server stored %q, want %q", k.value, "v")
		}
	})
}

// clientTransport returns what makes the connections of a client without certificates.
func clientTransport(c *Client) *http.Transport { return c.http.current().Transport.(*http.Transport) }
