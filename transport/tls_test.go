package transport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access/ca"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// testCA signs the certificates of all tests in this package.
var testCA = func() *ca.CA {
	a, err := ca.New("shop", time.Hour)
	if err != nil {
		panic(err)
	}
	return a
}()

var testCABegins = time.Now()

func writeCertificates(t testing.TB, dir, node string, lifetime time.Duration) {
	t.Helper()
	<-time.After(time.Until(testCABegins)) // virtual time begins in the year 2000
	i := certs.Identity{Cluster: "shop", Role: certs.Node, Name: node}
	if _, err := testCA.Write(dir, i, nil, lifetime, true); err != nil {
		t.Fatal(err)
	}
}

// newStoreIn returns the certificates of a node, and their directory.
func newStoreIn(t testing.TB, node string, lifetime time.Duration) (*certs.Store, string) {
	t.Helper()
	dir := t.TempDir()
	writeCertificates(t, dir, node, lifetime)
	s, err := certs.Open(certs.Config{Dir: dir, Cluster: "shop", Role: certs.Node, Name: node})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s, dir
}

func newStore(t testing.TB, node string) *certs.Store {
	s, _ := newStoreIn(t, node, time.Hour)
	return s
}

func anyPeer(*certs.Peer) error { return nil }

func newTCPPair(t *testing.T) *connPair {
	return &connPair{t: t, serverSide: newRecorder(), clientSide: newRecorder(), server: TCP(), client: TCP(), addr: "127.0.0.1:0"}
}

// The handshake data must name the owner of the certificate.
func TestVerifyGetsOwnerOfCertificate(t *testing.T) {
	t.Parallel()
	verify := func(theirs []byte, peer *certs.Peer) (any, error) {
		return string(theirs), peer.Check(certs.Node, string(theirs))
	}
	says := func(name string) func() []byte { return func() []byte { return []byte(name) } }

	p := newTCPPair(t)
	p.connect(
		Options{Certificates: newStore(t, "n1"), Verify: verify, Handshake: says("n1")},
		Options{Certificates: newStore(t, "n2"), Verify: verify, Handshake: says("n2")})
	if got := p.serverSide.lastConn().Identity(); got != "n2" {
		t.Errorf("got the identity %v, want n2", got)
	}
	if got, err := callAndWait(p.link, "x", time.Minute); got != "x" || err != nil {
		t.Fatalf("got %q, %v", got, err)
	}

	failed := make(chan error, 100)
	liar := TCP().Dial(p.addr, Options{Certificates: newStore(t, "n3"), Handshake: says("n2"), OnDialError: func(err error) { failed <- err }})
	defer liar.Close()
	if err := <-failed; !errors.Is(err, ErrRejected) || !strings.Contains(err.Error(), "belongs to holdfast://shop/node/n3, not to node n2") {
		t.Errorf("n3 as n2: got %v, want a rejection", err)
	}

	_, err := TCP().DialStream(t.Context(), p.addr, 'R', newStore(t, "n2"), func(p *certs.Peer) error { return p.Check(certs.Coordinator, "") })
	if err == nil || !strings.Contains(err.Error(), "node/n1") {
		t.Errorf("stream to another role: got %v, want a rejection", err)
	}
}

// warningCount counts log lines.
type warningCount struct{ atomic.Int32 }

func (c *warningCount) Write(line []byte) (int, error) {
	c.Add(1)
	return len(line), nil
}

// Nodes that start at the same time reject each other until they have joined. That logs no warning.
func TestOnlyLastingRejectionsAreWarnings(t *testing.T) {
	t.Parallel()
	for reason, want := range map[error]bool{ErrNotJoined: false, errors.New("superseded"): true} {
		var warnings warningCount
		p := newTCPPair(t)
		p.listen(Options{Certificates: newStore(t, "n1"), Logger: slog.New(slog.NewTextHandler(&warnings, nil)),
			Verify: func([]byte, *certs.Peer) (any, error) { return nil, fmt.Errorf("node n1 %w", reason) }})
		failed := make(chan error, 100)
		p.dial(Options{Certificates: newStore(t, "n2"), OnDialError: func(err error) { failed <- err }})
		if err := <-failed; !errors.Is(err, ErrRejected) {
			t.Fatalf("got %v, want a rejection", err)
		}
		if got := warnings.Load() > 0; got != want {
			t.Errorf("%v: logged %v, want %v", reason, got, want)
		}
	}
}

// Where a process with certificates meets one without, both name the missing flag.
func TestPlainAndTLS(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ server, client *certs.Store }{
		"plain client": {newStore(t, "n1"), nil}, "plain server": {nil, newStore(t, "n1")},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := newTCPPair(t)
			p.listen(Options{Certificates: c.server})
			failed := make(chan error, 100)
			p.dial(Options{Certificates: c.client, OnDialError: func(err error) { failed <- err }})
			for range 5 {
				if err := <-failed; !errors.Is(err, ErrRejected) || !strings.Contains(err.Error(), "--certs-dir") {
					t.Fatalf("got %v, want a rejection that names --certs-dir", err)
				}
			}
		})
	}
}

// An HTTP client at a peer port gets an error that says so, with and without certificates.
func TestHTTPAtPeerPort(t *testing.T) {
	t.Parallel()
	certificates := newStore(t, "n1")
	for name, c := range map[string]struct {
		server *certs.Store
		scheme string
	}{"plain": {nil, "http"}, "http:// with certificates": {certificates, "http"}, "https://": {certificates, "https"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := newTCPPair(t)
			p.listen(Options{Certificates: c.server, HTTPResponse: []byte("HTTP/1.1 400 Bad Request\r\nContent-Length: 4\r\nConnection: close\r\n\r\nport")})

			transport := &http.Transport{DisableKeepAlives: true}
			if c.scheme == "https" {
				transport.DialTLSContext = func(ctx context.Context, _, addr string) (net.Conn, error) {
					raw, err := (&net.Dialer{}).DialContext(ctx, "tcp", addr)
					if err != nil {
						return nil, err
					}
					return certificates.Client(ctx, raw)
				}
			}

			r, err := (&http.Client{Transport: transport}).Post(c.scheme+"://"+p.addr+"/v1/batch", "application/json", strings.NewReader("{}"))
			if err != nil {
				t.Fatal(err)
			}
			defer r.Body.Close()
			if text, err := io.ReadAll(r.Body); r.StatusCode != http.StatusBadRequest || string(text) != "port" {
				t.Errorf("got %d %q, %v, want Options.HTTPResponse", r.StatusCode, text, err)
			}
		})
	}
}

func TestConnectionsPerPeerAreLimited(t *testing.T) {
	t.Parallel()
	p := newTCPPair(t)
	store := newStore(t, "n2")
	p.connect(Options{Certificates: newStore(t, "n1"), MaxConnsPerPeer: 2}, Options{Certificates: store})
	second := TCP().Dial(p.addr, Options{Certificates: store})
	defer second.Close()
	waittest.Eventually(t, "the second connection", second.Connected)

	failed := make(chan error, 100)
	third := TCP().Dial(p.addr, Options{Certificates: store, OnDialError: func(err error) { failed <- err }})
	defer third.Close()
	<-failed

	other := TCP().Dial(p.addr, Options{Certificates: newStore(t, "n3")})
	defer other.Close()
	waittest.Eventually(t, "a connection of another node", other.Connected)

	_ = second.Close()
	waittest.Eventually(t, "a connection in place of the closed one", third.Connected)
}

// A connection is replaced before its certificate expires, and no call fails.
func TestConnectionIsReplacedBeforeItsCertificateExpires(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store, dir := newStoreIn(t, "n2", 4*time.Second)
		network, p := newMemoryPair(t)
		network.Delay("client", "server", 2*time.Millisecond) // so calls are in flight during the replacement

		var waiting atomic.Pointer[func([]byte)]
		p.serverSide.onRequest = func(_ Conn, body []byte, reply func([]byte)) {
			if string(body) == "slow" {
				waiting.Store(&reply)
				return
			}
			reply(body)
		}
		p.connect(Options{Certificates: newStore(t, "n1")}, Options{Certificates: store})

		slow := make(chan error, 1)
		p.link.Call([]byte("slow"), time.Minute, func(_ []byte, err error) { slow <- err })

		writeCertificates(t, dir, "n2", time.Hour)
		if err := store.Reload(); err != nil {
			t.Fatal(err)
		}

		// An old connection without requests would close after minRetirement.
		var replacedAt time.Time
		for replacedAt.IsZero() || time.Since(replacedAt) < 2*minRetirement {
			if _, err := callAndWait(p.link, "x", time.Minute); err != nil {
				t.Fatalf("call during the replacement: %v", err)
			}
			if replacedAt.IsZero() && count(p.clientSide.eventList(), "up") == 2 {
				replacedAt = time.Now()
			}
		}
		if got := p.clientSide.eventList(); count(got, "down") > 0 {
			t.Errorf("got events %q, want that the old connection waits for its reply", got)
		}

		(*waiting.Load())(nil)
		if err := <-slow; err != nil {
			t.Errorf("call that began before the replacement: %v", err)
		}

		p.clientSide.waitDowns(t, 1)
		p.serverSide.waitDowns(t, 1)
		if !p.link.Connected() || p.link.Err() != nil {
			t.Errorf("after the old connection closed: got %v, want the new one", p.link.Err())
		}
		if _, err := callAndWait(p.link, "x", time.Minute); err != nil {
			t.Error(err)
		}
	})
}

// The dialing side does not see that the other side has a new certificate. The other side asks it for
// another connection, and closes streams.
func TestConnectionsAreReplacedAfterChangeOfListener(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server, dir := newStoreIn(t, "n1", time.Hour)
		client := newStore(t, "n2")
		network, p := newMemoryPair(t)
		network.Delay("client", "server", 2*time.Millisecond) // so calls are in flight during the replacement
		p.serverSide.onRequest = func(_ Conn, body []byte, reply func([]byte)) { reply(body) }
		streams := make(chan net.Conn, 1)
		p.connect(
			Options{Certificates: server, Streams: map[byte]func(net.Conn, *certs.Peer){'R': func(nc net.Conn, _ *certs.Peer) { streams <- nc }}},
			Options{Certificates: client})

		stream, err := p.client.DialStream(t.Context(), p.addr, 'R', client, anyPeer)
		if err != nil {
			t.Fatal(err)
		}
		defer stream.Close()
		defer (<-streams).Close()

		writeCertificates(t, dir, "n1", time.Hour)
		if err := server.Reload(); err != nil {
			t.Fatal(err)
		}
		waittest.Eventually(t, "the old connection to close", func() bool {
			if _, err := callAndWait(p.link, "x", time.Minute); err != nil {
				t.Fatalf("call during the replacement: %v", err)
			}
			return count(p.clientSide.eventList(), "down") == 1
		})
		if !p.link.Connected() {
			t.Errorf("got %v, want a new connection", p.link.Err())
		}
		expectClosed(t, stream)
	})
}

type revoked struct{}

func (revoked) Revoked(p *certs.Peer) bool { return p.Subject == "node/n2" }

func TestRevokedPeerIsDisconnected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := newStore(t, "n1")
		_, p := newMemoryPair(t)
		streams := make(chan net.Conn, 1)
		client := newStore(t, "n2")
		p.connect(
			Options{Certificates: server, Streams: map[byte]func(net.Conn, *certs.Peer){'R': func(nc net.Conn, _ *certs.Peer) { streams <- nc }}},
			Options{Certificates: client})

		stream, err := p.client.DialStream(t.Context(), p.addr, 'R', client, anyPeer)
		if err != nil {
			t.Fatal(err)
		}
		defer stream.Close()
		defer (<-streams).Close()

		began := time.Now()
		server.SetRevocations(revoked{})
		if err := p.serverSide.firstDown(t); !strings.Contains(err.Error(), "revoked") {
			t.Errorf("got %v, want that the certificate is revoked", err)
		}
		expectClosed(t, stream)
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("the connections closed after %v, want at most 2s", took)
		}

		waittest.Eventually(t, "an error that says where to look", func() bool {
			err := p.link.Err()
			return err != nil && strings.Contains(err.Error(), "its log says why")
		})
	})
}
