package httpguard

import (
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access/ca"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func listenAt(t *testing.T, network *memnet.Network, addr string) net.Listener {
	t.Helper()
	l, err := network.Host("server").Listen(addr)
	noError(t, err)
	return l
}

func dialFrom(t *testing.T, network *memnet.Network, from string, l net.Listener) net.Conn {
	t.Helper()
	c, err := network.Host(from).Dial(t.Context(), l.Addr().String())
	noError(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

func acceptFrom(t *testing.T, l net.Listener) net.Conn {
	t.Helper()
	c, err := l.Accept()
	noError(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

func TestPortsShareSlotsButNotPauses(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var paused atomic.Int64
		network := memnet.New()
		monotonic := monotonicClock()
		rejected := 0
		first := NewListener(listenAt(t, network, "server:80"), ConnLimits{MaxConns: 2},
			func() time.Duration { return monotonic() + time.Duration(paused.Load()) }, slog.New(slog.DiscardHandler))
		defer first.Close()
		first.OnRejected = func() { rejected++ }
		second := first.Share(listenAt(t, network, "server:6379"), "Redis", time.Second/2)
		defer second.Close()

		connect := func(from string, l net.Listener) net.Conn {
			dialFrom(t, network, from, l)
			return acceptFrom(t, l)
		}

		patient := ConnOf(connect("a", first))
		impatient := ConnOf(connect("b", second))
		if patient.IsOverLimit() {
			t.Error("the first connection is over the limit, want a slot for it")
		}
		if impatient.IsOverLimit() {
			t.Error("the second connection is over the limit, want a slot for it")
		}

		if !ConnOf(connect("c", first)).IsOverLimit() {
			t.Error("a third connection got a slot at the first port, want none")
		}
		if !ConnOf(connect("d", second)).IsOverLimit() {
			t.Error("a fourth connection got a slot at the second port, want none")
		}
		if first.Open() != 2 || rejected != 2 {
			t.Errorf("got %d open and %d rejected connections, want 2 and 2", first.Open(), rejected)
		}

		<-time.After(time.Minute)
		if impatient.WasPaused() {
			t.Error("an idle process counts as paused")
		}

		paused.Add(int64(time.Second / 2))
		if patient.WasPaused() || !impatient.WasPaused() {
			t.Errorf("got paused: %v and %v, want only the second port", patient.WasPaused(), impatient.WasPaused())
		}
	})
}

func TestHasClientLeft(t *testing.T) {
	t.Parallel()
	if runtime.GOOS != "linux" && runtime.GOOS != "darwin" {
		t.Skip("the system is not supported")
	}

	for name, leave := range map[string]func(*net.TCPConn) error{
		"close":      (*net.TCPConn).Close,
		"half close": (*net.TCPConn).CloseWrite,
		"reset":      func(c *net.TCPConn) error { return errors.Join(c.SetLinger(0), c.Close()) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inner, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
			noError(t, err)
			l := NewListener(inner, ConnLimits{MaxConns: 10}, monotonicClock(), slog.New(slog.DiscardHandler))
			defer l.Close()
			client, err := new(net.Dialer).DialTCP(t.Context(), "tcp", netip.AddrPort{}, netip.MustParseAddrPort(l.Addr().String()))
			noError(t, err)
			defer client.Close()
			server := acceptFrom(t, l)

			// One byte stays unread, like the rest of a pipeline, or the alert with which TLS closes.
			_, err = io.WriteString(client, "ab")
			noError(t, err)
			_, err = server.Read(make([]byte, 1))
			noError(t, err)
			if ConnOf(server).HasClientLeft() {
				t.Fatal("a client that waits has left")
			}

			noError(t, leave(client))
			timeout := time.After(time.Minute)
			for poll := time.Tick(time.Millisecond); !ConnOf(server).HasClientLeft(); <-poll {
				select {
				case <-timeout:
					t.Fatal("the client has not left")
				default:
				}
			}
		})
	}
}

type revokedAll struct{}

func (revokedAll) Revoked(*certs.Peer) bool { return true }

func TestCertificatesAtPortWithoutHTTP(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, err := ca.New("shop", 24*time.Hour)
		noError(t, err)
		serverDir := t.TempDir()
		clientDir := t.TempDir()
		log := slog.New(slog.DiscardHandler)

		write := func(dir string, role certs.Role, name string) {
			_, err := a.Write(dir, certs.Identity{Cluster: "shop", Role: role, Name: name}, nil, time.Hour, true)
			noError(t, err)
		}
		write(serverDir, certs.Node, "n1")
		write(clientDir, certs.Client, "ci")

		store, err := certs.Open(certs.Config{Dir: serverDir, Cluster: "shop", Role: certs.Node})
		noError(t, err)
		defer store.Close()
		own, err := tls.LoadX509KeyPair(clientDir+"/"+certs.ClientFile, clientDir+"/"+certs.ClientKeyFile)
		noError(t, err)

		network := memnet.New()
		l := Secure(NewConnLimiter(ConnLimits{MaxConns: 10}, monotonicClock(), log).Share(listenAt(t, network, "server:6379"), "Redis", time.Second),
			SecureOptions{Certificates: store, Timeout: time.Minute, PlainReply: []byte("-ERR TLS\r\n"), Logger: log})
		defer l.Close()

		plain := dialFrom(t, network, "a", l)
		_, _ = io.WriteString(plain, "PING\r\n")
		if got, _ := io.ReadAll(plain); string(got) != "-ERR TLS\r\n" {
			t.Errorf("without TLS: got %q", got)
		}

		client := tls.Client(dialFrom(t, network, "a", l), &tls.Config{
			InsecureSkipVerify: true, Certificates: []tls.Certificate{own}, NextProtos: []string{"h2"},
		})
		noError(t, client.Handshake())
		c := ConnOf(acceptFrom(t, l))
		if got := client.ConnectionState().NegotiatedProtocol; got != "" {
			t.Errorf("got the protocol %q, want none", got)
		}
		if got := c.Certificate().Subject; got != "client/ci" {
			t.Errorf("got the subject %q, want client/ci", got)
		}
		if err := c.Err(); err != nil {
			t.Errorf("got %v, want a valid certificate", err)
		}

		var isOutdated atomic.Bool
		c.OnOutdated(func() { isOutdated.Store(true) })
		write(serverDir, certs.Node, "n1")
		noError(t, store.Reload())
		<-time.After(10 * time.Second)
		if !isOutdated.Load() {
			t.Error("an idle connection does not learn of the server's new certificate")
		}

		store.SetRevocations(revokedAll{})
		noError(t, client.SetReadDeadline(time.Now().Add(2*time.Second)))
		if _, err := io.ReadAll(client); err != nil || c.Err() == nil {
			t.Errorf("after the revocation: got %v at the client and %v at the server, want a closed connection and a reason", err, c.Err())
		}
	})
}
