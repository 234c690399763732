package httpguard

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2/hpack"

	"github.com/holdfast-io/holdfast/transport/memnet"
)

func TestOnlySocketsTakeDescriptors(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const maxSockets = 10
		network := memnet.New()
		limiter := newConnLimiter(ConnLimits{MaxConns: 1000}, maxSockets, monotonicClock(), slog.New(slog.DiscardHandler))
		l := limiter.HTTP(listenAt(t, network, "server:80"))
		l.IsProxy = func(string) bool { return true }
		defer l.Close()
		connect := func(from string) Conn {
			dialFrom(t, network, from, l)
			return ConnOf(acceptFrom(t, l))
		}

		// Watches get four fifths of the sockets, although most slots are free.
		var pinned []Conn
		for i := range maxSockets {
			c := connect(fmt.Sprint("proxy", i))
			if c.IsOverLimit() {
				t.Fatalf("socket %d of %d is over the limit", i+1, maxSockets)
			}
			if c.PinWatch() {
				pinned = append(pinned, c)
			}
		}
		if len(pinned) != 8 {
			t.Fatalf("%d sockets have a watch, want 8", len(pinned))
		}
		if !connect("late").IsOverLimit() {
			t.Error("got more sockets than the descriptors allow")
		}

		// Streams on one of these sockets can take the remaining slots for watches.
		watches := len(pinned)
		for l.beginStream(pinned[0].limited) && pinned[0].PinWatch() {
			watches++
		}
		if watches != 800 {
			t.Errorf("got %d watches with streams, want 800", watches)
		}

		_ = pinned[1].limited.Close()
		next := connect("later")
		if next.IsOverLimit() {
			t.Error("a closed connection has not returned its socket")
		}
		if !next.PinWatch() {
			t.Error("a closed connection has not returned its pinned socket")
		}
	})
}

// While thousands connect at once, a connection that has begun must not wait behind all of them for each of its turns.
func TestNewConnectionsWaitBehindBegunOnes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const newConns = 20 * maxNewConns
		network := memnet.New()
		limits := ConnLimits{MaxConns: 2 * newConns}
		l := NewListener(listenAt(t, network, "server:80"), limits, monotonicClock(), slog.New(slog.DiscardHandler))
		defer l.Close()
		begunClient := dialFrom(t, network, "client", l)
		begun := acceptFrom(t, l)
		begunClient.Write([]byte{0, 0})
		begun.Read(make([]byte, 1))

		// The test takes all turns, and then grants one at a time.
		l.pacer.turns = make(chan struct{}, 1)
		l.pacer.turns <- struct{}{}
		var reads sync.WaitGroup
		var served atomic.Int64
		for range newConns {
			dialFrom(t, network, "client", l).Write([]byte{0})
			c := acceptFrom(t, l)
			reads.Go(func() {
				c.Read(make([]byte, 1))
				served.Add(1)
			})
		}
		synctest.Wait()

		var servedBefore int64
		reads.Go(func() {
			begun.Read(make([]byte, 1))
			servedBefore = served.Load()
		})
		synctest.Wait()
		<-l.pacer.turns
		reads.Wait()

		if servedBefore > newConns/2 {
			t.Errorf("%d of %d new connections were served first, want about %d", servedBefore, newConns, maxNewConns)
		}
	})
}

func TestWaitForFirstTurnDoesNotShortenHandshake(t *testing.T) {
	withSecurePort(t, ConnLimits{MaxConns: 10}, func(t *testing.T, p *securePort) {
		const handshakeTimeout, wait = time.Hour, maxNewConnWait / 2
		newConns := p.listener.pacer.newConns
		for range maxNewConns {
			newConns <- struct{}{}
		}
		time.AfterFunc(wait, func() { <-newConns })

		verifySlowly := func(tls.ConnectionState) error {
			<-time.After(handshakeTimeout - wait/2)
			return nil
		}
		c := tls.Client(p.dialPlain(), &tls.Config{InsecureSkipVerify: true, VerifyConnection: verifySlowly})

		if status := get(c, "/"); status != http.StatusOK {
			t.Errorf("got status %d, want 200", status)
		}
	})
}

func TestConnectionsDoNotPileUpBeforeFirstTurn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const maxConns, attempts = 4, 3 * maxExcess
		network := memnet.New()
		limits := ConnLimits{MaxConns: maxConns}
		l := NewListener(listenAt(t, network, "server:80"), limits, monotonicClock(), slog.New(slog.DiscardHandler))
		defer l.Close()
		for range maxNewConns {
			l.pacer.newConns <- struct{}{}
		}

		var failed atomic.Int64
		for range attempts {
			dialFrom(t, network, "client", l).Write([]byte{0})
			c := acceptFrom(t, l)
			go func() {
				if _, err := c.Read(make([]byte, 1)); err != nil {
					failed.Add(1)
				}
			}()
			synctest.Wait()
		}
		if got, want := int(attempts-failed.Load()), maxConns+l.maxExcess; got != want {
			t.Errorf("%d connections are waiting, want only the %d that are open", got, want)
		}

		synctest.Sleep(maxNewConnWait)
		if got := attempts - failed.Load(); got != 0 {
			t.Errorf("%d connections are waiting after %v, want none", got, maxNewConnWait)
		}
	})
}

func TestCallersShareSocketsOfProxy(t *testing.T) {
	t.Parallel()
	const maxSockets = 16
	limiter := newConnLimiter(ConnLimits{MaxConns: 1600}, maxSockets, monotonicClock(), nil)
	admitted := func(protoMajor int) (count int) {
		for limiter.acquireForCaller(&http.Request{ProtoMajor: protoMajor}, "ada", 1) {
			count++
		}
		return count
	}

	if got := admitted(1); got != maxSockets/2 {
		t.Errorf("a caller got %d requests over HTTP/1, want %d, which is half of the sockets", got, maxSockets/2)
	}
	if got := admitted(2); got <= maxSockets {
		t.Errorf("a caller got %d requests over HTTP/2, want more than there are sockets", got)
	}
}

func TestSmallReadsShareTurn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const readSize = 1 << 10
		network := memnet.New()
		limits := ConnLimits{MaxConns: 2}
		l := NewListener(listenAt(t, network, "server:80"), limits, monotonicClock(), slog.New(slog.DiscardHandler))
		defer l.Close()
		client := dialFrom(t, network, "client", l)
		server := acceptFrom(t, l)
		client.Write(make([]byte, readQuantum+readSize))
		synctest.Wait()
		server.Read(make([]byte, readSize))

		// From now on the process is congested, and no turn is free.
		for range cap(l.pacer.turns) {
			l.pacer.turns <- struct{}{}
		}
		var read atomic.Int64
		read.Store(readSize)
		go func() {
			for range readQuantum / readSize {
				n, _ := server.Read(make([]byte, readSize))
				read.Add(int64(n))
			}
		}()
		synctest.Wait()

		if got := read.Load(); got != readQuantum {
			t.Errorf("the connection has read %d bytes in one turn, want %d", got, readQuantum)
		}
		<-l.pacer.turns
	})
}

// Header compression lets a client send hundreds of requests, each of any size, within the bytes of one turn.
func TestCompressedRequestsTakeTurns(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		cookie              string
		wantLeast, wantMost int64
	}{
		"small headers": {"a", 10, 16},
		"large headers": {strings.Repeat("a", 3000), 2, 7},
	} {
		t.Run(name, func(t *testing.T) {
			withSecurePort(t, ConnLimits{MaxConns: 1000}, func(t *testing.T, p *securePort) {
				c := p.dialHTTP2()
				go io.Copy(io.Discard, c)
				synctest.Wait()

				var requests []byte
				var block bytes.Buffer
				encoder := hpack.NewEncoder(&block)
				fields := []hpack.HeaderField{{Name: ":method", Value: "PUT"}, {Name: ":scheme", Value: "https"}, {Name: ":path", Value: "/"}}
				fields = append(fields, slices.Repeat([]hpack.HeaderField{{Name: "cookie", Value: test.cookie}}, 4)...)
				const count = 100
				for i := range count {
					block.Reset()
					for _, field := range fields {
						p.must(encoder.WriteField(field))
					}
					requests = append(requests, frame(frameHeaders, flagEndHeaders, 2*i+1, block.Bytes()...)...)
				}

				// The test takes all turns. The connection waits for one, and the test queues again behind it.
				turns := p.listener.pacer.turns
				for range cap(turns) {
					turns <- struct{}{}
				}
				go c.Write(requests)
				synctest.Wait()
				go func() { turns <- struct{}{} }()
				synctest.Wait()
				<-turns
				synctest.Wait()

				if got := p.admitted.Load(); got < test.wantLeast || got > test.wantMost {
					t.Errorf("one turn has started %d requests, want %d to %d", got, test.wantLeast, test.wantMost)
				}

				<-turns
				synctest.Wait()
				if got := p.admitted.Load(); got != count {
					t.Errorf("with a free turn, %d requests have started, want %d", got, count)
				}
			})
		})
	}
}
