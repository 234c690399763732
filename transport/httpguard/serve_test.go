package httpguard

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2/hpack"

	"github.com/holdfast-io/holdfast/coordinator/access/ca"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// securePort is a server with TLS whose handler reads the body. The path /login authenticates a connection.
type securePort struct {
	t        *testing.T
	listener *Listener
	admitted atomic.Int64 // the requests that have obtained a slot
}

func withSecurePort(t *testing.T, limits ConnLimits, test func(*testing.T, *securePort)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := &securePort{t: t}
		dir := t.TempDir()
		authority, err := ca.New("shop", time.Hour)
		p.must(err)
		_, err = authority.Write(dir, certs.Identity{Cluster: "shop", Role: certs.Node, Name: "n1"}, nil, time.Hour, true)
		p.must(err)
		store, err := certs.Open(certs.Config{Dir: dir, Cluster: "shop", Role: certs.Node})
		p.must(err)
		defer store.Close()

		raw, err := memnet.ListenHTTP("")
		p.must(err)
		log := slog.New(slog.DiscardHandler)
		p.listener = NewListener(raw, limits, monotonicClock(), log)
		p.listener.EvictsAnonymous = true
		server := &http.Server{ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelDebug), Handler: p, MaxHeaderBytes: 16 << 10}
		go Serve(server, p.listener, SecureOptions{Certificates: store, Timeout: time.Hour, Logger: log})
		defer server.Close()
		test(t, p)
	})
}

func (p *securePort) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	Admit(w, r, func() {
		p.admitted.Add(1)
		if r.URL.Path == "/login" {
			RequestConn(r.Context()).MarkAuthenticated()
		}
		size, _ := io.Copy(io.Discard, r.Body)
		fmt.Fprint(w, size)
	})
}

func (p *securePort) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

func (p *securePort) dialPlain() net.Conn {
	c, err := memnet.DialHTTP(p.t.Context(), "tcp", p.listener.Addr().String())
	p.must(err)
	p.t.Cleanup(func() { c.Close() })
	return c
}

func (p *securePort) dial(protocols ...string) net.Conn {
	c := tls.Client(p.dialPlain(), &tls.Config{InsecureSkipVerify: true, NextProtos: protocols})
	p.must(c.Handshake())
	synctest.Wait()
	return c
}

// wantOpen checks the number of slots in use, after the server has had time to close connections.
func (p *securePort) wantOpen(want int) {
	p.t.Helper()
	<-time.After(5 * time.Second)
	if got := p.listener.Open(); got != want {
		p.t.Errorf("got %d open connections, want %d", got, want)
	}
}

func TestLargeHandshakeIsRejected(t *testing.T) {
	withSecurePort(t, ConnLimits{MaxConns: 10}, func(_ *testing.T, p *securePort) {
		c := p.dialPlain()
		hello := append([]byte{1, 0, 0xff, 0xff}, make([]byte, 48<<10-4)...) // the rest never arrives
		for part := range slices.Chunk(hello, 16<<10) {
			_, _ = c.Write(append([]byte{22, 3, 1, 0x40, 0}, part...))
		}
		p.wantOpen(0)
	})
}

func headerWith(fields int) string {
	header := "PUT / HTTP/1.1\r\nHost: server\r\n"
	for i := range fields {
		header += fmt.Sprintf("f%d:\r\n", i)
	}
	return header
}

func TestHeaderFieldsAreLimited(t *testing.T) {
	t.Parallel()
	complete := headerWith(0) + "\r\n"
	trailers := ""
	for i := range 200 {
		trailers += fmt.Sprintf("t%d,", i)
	}

	for name, test := range map[string]struct {
		text string
		want []int
	}{
		"the most fields":            {headerWith(100) + "\r\n", []int{200}},
		"one more":                   {headerWith(101) + "\r\n", []int{431}},
		"one more of the same name":  {headerWith(0) + strings.Repeat("f:\r\n", 101) + "\r\n", []int{431}},
		"an unfinished header":       {headerWith(400), []int{431}},
		"one behind a request":       {complete + headerWith(400), []int{200, 431}},
		"many announced trailers":    {headerWith(0) + "Transfer-Encoding: chunked\r\nTrailer: " + trailers + "\r\n\r\n", []int{431}},
		"a pipeline of many lines":   {strings.Repeat(complete, 200), slices.Repeat([]int{200}, 200)},
		"a pipeline of full headers": {strings.Repeat(headerWith(100)+"\r\n", 9), slices.Repeat([]int{200}, 9)},
	} {
		t.Run(name, func(t *testing.T) {
			withSecurePort(t, ConnLimits{MaxConns: 10}, func(t *testing.T, p *securePort) {
				c := p.dial()
				p.must(c.SetDeadline(time.Now().Add(time.Minute)))
				go io.WriteString(c, test.text)

				in := bufio.NewReader(c)
				for i, want := range test.want {
					if got := p.receive(in); got != want {
						t.Fatalf("response %d: got status %d, want %d", i, got, want)
					}
				}
				<-time.After(time.Minute) // the server drains the connection
			})
		})
	}
}

func (p *securePort) receive(in *bufio.Reader) (status int) {
	p.t.Helper()
	response, err := http.ReadResponse(in, nil)
	p.must(err)
	defer response.Body.Close()
	return response.StatusCode
}

func TestHTTP2HeaderFieldsAreLimited(t *testing.T) {
	withSecurePort(t, ConnLimits{MaxConns: 10}, func(t *testing.T, p *securePort) {
		transport := &http.Transport{
			DialContext:        memnet.DialHTTP,
			ForceAttemptHTTP2:  true,
			DisableCompression: true,
			TLSClientConfig:    &tls.Config{InsecureSkipVerify: true},
		}
		for _, test := range []struct{ fields, trailers, cookies, want int }{
			{100, 0, 0, 200}, {101, 0, 0, 431}, {60, 60, 0, 431}, {1, 200, 0, 431}, {20, 0, 180, 200},
		} {
			c, err := transport.NewClientConn(t.Context(), "https", p.listener.Addr().String())
			p.must(err)
			request, _ := http.NewRequest(http.MethodGet, "https://server/", nil)
			request.Header = http.Header{"User-Agent": {"test"}, "F": make([]string, test.fields-1)}
			for i := range test.cookies {
				request.AddCookie(&http.Cookie{Name: fmt.Sprint("c", i), Value: "v"})
			}
			request.Trailer = http.Header{}
			for i := range test.trailers {
				request.Trailer.Set(fmt.Sprint("T", i), "")
			}

			response, err := c.RoundTrip(request)
			p.must(err)
			response.Body.Close()
			c.Close()
			if response.StatusCode != test.want {
				t.Errorf("%+v: got status %d", test, response.StatusCode)
			}
		}
	})
}

func TestOnlyAnonymousConnectionsAreEvicted(t *testing.T) {
	withSecurePort(t, ConnLimits{MaxConns: 2}, func(t *testing.T, p *securePort) {
		want := func(what string, got, want int) {
			t.Helper()
			if got != want {
				t.Errorf("%s: got status %d, want %d", what, got, want)
			}
		}
		established := p.dial()
		stranger := p.dial()
		want("the login", get(established, "/login"), 200)
		want("a client while the stranger may still log in", get(p.dial(), "/login"), 429)

		<-time.After(authenticationGrace)
		want("a client afterwards", get(p.dial(), "/login"), 200)
		want("the stranger", get(stranger, "/"), 0)

		<-time.After(authenticationGrace)
		want("a client when all have logged in", get(p.dial(), "/login"), 429)
		want("the established client", get(established, "/"), 200)
	})
}

// frame returns a frame of HTTP/2 (RFC 9113, section 4.1).
func frame(kind, flags byte, stream int, payload ...byte) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{0, byte(len(payload) >> 8), byte(len(payload)), kind, flags}, uint32(stream)), payload...)
}

// dialHTTP2 returns a connection whose streams have a window of 0, so the server can send no body.
func (p *securePort) dialHTTP2() net.Conn {
	c := p.dial("h2")
	_, err := c.Write(append([]byte(http2Preface), frame(4, 0, 0, 0, 4, 0, 0, 0, 0)...))
	p.must(err)
	return c
}

func TestUnsentResponsesAreLimited(t *testing.T) {
	withSecurePort(t, ConnLimits{MaxConns: 100}, func(t *testing.T, p *securePort) {
		// A client that reads its responses never counts towards the limit.
		transport := &http.Transport{DialContext: memnet.DialHTTP, ForceAttemptHTTP2: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
		reader, err := transport.NewClientConn(t.Context(), "https", p.listener.Addr().String())
		p.must(err)
		defer reader.Close()
		for range 600 {
			request, _ := http.NewRequest(http.MethodHead, "https://server/", nil)
			response, err := reader.RoundTrip(request)
			p.must(err)
			response.Body.Close()
		}

		// The strangers' responses are fewer and newer than those of this client.
		established := p.dialHTTP2()
		var isClosed atomic.Bool
		go func() {
			_, _ = io.Copy(io.Discard, established)
			isClosed.Store(true)
		}()
		for i := range 220 {
			_, _ = established.Write(frame(1, 5, 2*i+1, encodeRequest("GET", "/login")...))
			synctest.Wait()
		}

		for range 6 {
			c := p.dialHTTP2()
			go io.Copy(io.Discard, c)
			for i := range 200 {
				_, _ = c.Write(frame(1, 5, 2*i+1, encodeRequest("OPTIONS", "*")...))
				synctest.Wait()
			}
		}
		p.wantOpen(1 + 2)
		p.must(reader.Err())
		if isClosed.Load() {
			t.Error("an authenticated connection was closed")
		}
	})
}

func TestHTTP2ClientThatDoesNotReadIsNotRead(t *testing.T) {
	withSecurePort(t, FitConns(10*DefaultConnMemory, 1000, DefaultConnMemory), func(t *testing.T, p *securePort) {
		c := p.dialHTTP2()
		p.wantOpen(2)

		// Without backpressure, net/http queues 10,000 replies, and then closes the connection.
		p.must(c.SetDeadline(time.Now().Add(time.Second)))
		pings := bytes.Repeat(frame(6, 0, 0, make([]byte, 8)...), 900)
		var err error
		for err == nil {
			_, err = c.Write(pings)
			synctest.Wait() // on one CPU, the queue could otherwise fill before the server's writer has run
		}
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("got %v, want the write to block", err)
		}
	})
}

// Each protocol has its own limits, so a client must not negotiate one and speak the other.
func TestNegotiatedProtocolIsEnforced(t *testing.T) {
	withSecurePort(t, ConnLimits{MaxConns: 10}, func(t *testing.T, p *securePort) {
		if status := get(p.dial("h2"), "/"); status != 0 {
			t.Errorf("HTTP/1 after h2: got status %d, want a closed connection", status)
		}
		c := p.dial("http/1.1")
		_, _ = io.WriteString(c, http2Preface)
		p.receive(bufio.NewReader(c)) // the response is one of HTTP/1
		p.wantOpen(0)
	})
}

func TestConnectionsFitMemory(t *testing.T) {
	t.Parallel()
	for memory, want := range map[int64]ConnLimits{
		0: {1000, 0, 0}, 64 << 20: {256, 48 << 10, 16 << 20}, 1000 * 412 << 10: {1000, 100 << 10, 1000 * 168 << 10},
	} {
		if got := FitConns(memory, 1000, DefaultConnMemory); got != want {
			t.Errorf("%d bytes: got %+v, want %+v", memory, got, want)
		}
	}
}

// encodeRequest returns the header of an HTTP/2 request. fields are names and values in turn.
func encodeRequest(method, path string, fields ...string) []byte {
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for field := range slices.Chunk(append([]string{":method", method, ":scheme", "https", ":path", path}, fields...), 2) {
		_ = encoder.WriteField(hpack.HeaderField{Name: field[0], Value: field[1]})
	}
	return block.Bytes()
}

func TestRequestsThatBypassHandlerAreLimited(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		fields   []string
		wantOpen int
	}{
		"valid":         {[]string{"te", "trailers", "trailer", "a,b"}, 1},
		"malformed":     {append(slices.Repeat([]string{"a", ""}, 450), "te", "x"), 0},
		"many trailers": {[]string{"trailer", strings.Repeat("a,", 600)}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			withSecurePort(t, ConnLimits{MaxConns: 10}, func(_ *testing.T, p *securePort) {
				c := p.dialHTTP2()
				go io.Copy(io.Discard, c)

				block := encodeRequest("GET", "/", test.fields...)
				for stream := 1; stream < 2*MaxConcurrentStreams; stream += 2 {
					padded := slices.Concat([]byte{2, 0, 0, 0, 0, 0}, block[:5], []byte{0, 0})
					_, _ = c.Write(frame(frameHeaders, 1|flagPadded|flagPriority, stream, padded...))
					_, _ = c.Write(frame(frameContinuation, flagEndHeaders, stream, block[5:]...))
				}

				<-time.After(MaxConcurrentStreams * handlerWait)
				p.wantOpen(test.wantOpen)
			})
		})
	}
}

// The result does not depend on how the bytes arrive.
func FuzzHeaderReader(f *testing.F) {
	f.Add(bytes.Repeat(frame(frameHeaders, flagEndHeaders, 1, encodeRequest("GET", "/", "te", "x")...), 2))
	f.Add(slices.Concat(frame(0, 0, 1, 1, 2, 3), frame(4, 0, 0), frame(frameHeaders, flagPadded, 1, 9)))

	f.Fuzz(func(t *testing.T, frames []byte) {
		text := append([]byte(http2Preface), frames...)
		sizes := func(chunk int) (sizes []int) {
			reader := newHeaderReader(4096, func(size int) bool {
				sizes = append(sizes, size)
				return true
			})
			for part := range slices.Chunk(text, chunk) {
				if !reader.read(part) {
					return append(sizes, -1)
				}
			}
			return sizes
		}

		if got, want := sizes(1), sizes(len(text)); !slices.Equal(got, want) {
			t.Errorf("byte by byte: got %v, want %v", got, want)
		}
	})
}
