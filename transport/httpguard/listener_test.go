package httpguard

import (
	"bufio"
	"io"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func monotonicClock() func() time.Duration {
	start := time.Now()
	return func() time.Duration { return time.Since(start) }
}

// testServer is an HTTP server behind a Listener. The test can pause it.
type testServer struct {
	t        *testing.T
	network  *memnet.Network
	paused   atomic.Int64 // time that has passed for the server's clock only
	served   atomic.Int32
	onHandle func()
}

func newTestServer(t *testing.T, limit int, configure ...func(*Listener)) *testServer {
	t.Helper()
	s := &testServer{t: t, network: memnet.New(), onHandle: func() {}}
	raw, err := s.network.Host("server").Listen("server:80")
	if err != nil {
		t.Fatal(err)
	}

	monotonic := monotonicClock()
	l := NewListener(raw, ConnLimits{MaxConns: limit},
		func() time.Duration { return monotonic() + time.Duration(s.paused.Load()) }, slog.New(slog.DiscardHandler))
	for _, f := range configure {
		f(l)
	}

	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		Admit(w, r, func() {
			s.onHandle()
			AbortIfPaused(r.Context())
			s.served.Add(1)
		})
	})}
	go Serve(server, l, SecureOptions{})
	t.Cleanup(func() { server.Close() })
	return s
}

func (s *testServer) dial(from string) net.Conn {
	s.t.Helper()
	c, err := s.network.Host(from).Dial(s.t.Context(), "server:80")
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { c.Close() })
	synctest.Wait()
	return c
}

// get returns the status of a response, or 0 if there is none.
func get(c net.Conn, path string) int {
	_, _ = io.WriteString(c, "GET "+path+" HTTP/1.1\r\nHost: server\r\n\r\n")
	response, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return 0
	}
	defer response.Body.Close()
	return response.StatusCode
}

// An address that has its share gets 429, except for probes. Other addresses are served.
func TestAddressesShareConnections(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, 32)
		first := s.dial("a")
		for range 28 {
			s.dial("a")
		}

		want := func(what string, got, want int) {
			t.Helper()
			if got != want {
				t.Errorf("%s: got status %d, want %d", what, got, want)
			}
		}

		want("the last of the share", get(s.dial("a"), "/v1/kv/k"), http.StatusOK)
		want("beyond the share", get(s.dial("a"), "/v1/kv/k"), http.StatusTooManyRequests)
		want("another address", get(s.dial("b"), "/v1/kv/k"), http.StatusOK)
		want("the last slot", get(s.dial("c"), "/v1/kv/k"), http.StatusOK)
		want("beyond the total", get(s.dial("d"), "/v1/kv/k"), http.StatusTooManyRequests)

		oldest := s.dial("a")
		for range maxExcess {
			s.dial("a")
		}
		want("the oldest excess connection", get(oldest, "/livez"), 0)

		for _, path := range append([]string{"/v1/status"}, probes...) {
			c := s.dial("a")
			want(path, get(c, path), http.StatusOK)
			want("a second request on an excess connection", get(c, path), 0)
		}

		first.Close()
		synctest.Wait()
		want("after a connection has closed", get(s.dial("d"), "/v1/kv/k"), http.StatusOK)
	})
}

func TestFewStrangersCannotFillServer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, 64, func(l *Listener) { l.EvictsAnonymous = true })
		for i := range 100 {
			s.dial([]string{"a", "b", "c", "d"}[i%4])
		}
		if status := get(s.dial("e"), "/v1/kv/k"); status != http.StatusOK {
			t.Errorf("got status %d for another address, want 200", status)
		}
	})
}

func TestHalfOfFilesIsLeft(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		files := transport.OpenFileLimit()
		if l := NewListener(nil, ConnLimits{MaxConns: files}, monotonicClock(), nil); l.Limit()+l.maxExcess != files/2 {
			t.Errorf("got %d and %d excess connections with %d files, want half as many together", l.Limit(), l.maxExcess, files)
		}
		if got := NewListener(nil, ConnLimits{MaxConns: 3}, monotonicClock(), nil).Limit(); got != 3 {
			t.Errorf("got a limit of %d, want the 3 that were asked for", got)
		}
	})
}

// A request is not served if it was anywhere between the client and the handler's deadline during a pause.
func TestRequestsAreNotServedAfterPause(t *testing.T) {
	t.Parallel()
	pause := func(s *testServer) { s.paused.Add(int64(maxPause)) }

	for name, request := range map[string]func(*testServer) int{
		"in a socket":               func(s *testServer) int { c := s.dial("a"); pause(s); return get(c, "/") },
		"in the queue of listening": func(s *testServer) int { pause(s); return get(s.dial("a"), "/") },
		"in a handler":              func(s *testServer) int { s.onHandle = func() { pause(s) }; return get(s.dial("a"), "/") },
		"in a socket that is read late": func(s *testServer) int {
			c := s.dial("a")
			pause(s)
			<-time.After(time.Minute)
			return get(c, "/")
		},
		"in the queue during a second, short pause": func(s *testServer) int {
			pause(s)
			s.dial("a")
			s.paused.Add(int64(maxPause / 2))
			return get(s.dial("a"), "/")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s := newTestServer(t, 10)
				if status := request(s); status != 0 || s.served.Load() > 0 {
					t.Errorf("got status %d, and %d requests were served, want none", status, s.served.Load())
				}

				s.onHandle = func() {}
				<-time.After(2 * time.Second)
				c := s.dial("a")
				s.paused.Add(int64(maxPause - time.Second))
				if status := get(c, "/"); status != http.StatusOK {
					t.Errorf("a new request after a short pause: got status %d, want 200", status)
				}
			})
		})
	}
}
