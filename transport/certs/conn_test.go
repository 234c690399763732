package certs_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/certs/certmetrics"
)

type end struct {
	conn *certs.Conn
	err  error
}

// connect runs a handshake on a loopback connection.
func connect(t *testing.T, server, client func(context.Context, net.Conn) (*certs.Conn, error)) (atServer, atClient end) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer l.Close()

	accepted := make(chan end, 1)
	go func() {
		raw, err := l.Accept()
		if err != nil {
			accepted <- end{nil, err}
			return
		}
		t.Cleanup(func() { raw.Close() })
		c, err := server(t.Context(), raw)
		if err != nil {
			raw.Close()
		}
		accepted <- end{c, err}
	}()

	raw, err := net.Dial("tcp", l.Addr().String())
	must(t, err)
	t.Cleanup(func() { raw.Close() })
	c, err := client(t.Context(), raw)
	if err != nil {
		raw.Close()
	}
	return <-accepted, end{c, err}
}

func TestProcessesIdentifyEachOther(t *testing.T) {
	t.Parallel()
	a, key := newCA(t)
	n1 := identity(certs.Node, "n1")
	c1 := identity(certs.Coordinator, "c1")
	node := open(t, newDir(t, a, n1), n1)
	coordinator := open(t, newDir(t, a, c1), c1)

	atServer, atClient := connect(t, coordinator.Server, node.Client)
	must(t, atServer.err, atClient.err)
	if got := atServer.conn.Peer().Identity; got != n1 {
		t.Errorf("the server sees %s, want %s", got, n1)
	}
	if got := atClient.conn.Peer().Identity; got != c1 {
		t.Errorf("the client sees %s, want %s", got, c1)
	}

	for _, wrong := range []error{atServer.conn.Peer().Check(certs.Node, "n2"), atServer.conn.Peer().Check(certs.Coordinator, "n1")} {
		if wrong == nil {
			t.Error("n1 passes for another process")
		}
	}

	other, _ := newCA(t)
	mall := identity(certs.Node, "n1")
	mall.Cluster = "mall"
	unnamed := newDir(t, a, n1)
	writeCustom(t, unnamed, key, func(c *x509.Certificate) { c.URIs = nil })

	for name, client := range map[string]func(context.Context, net.Conn) (*certs.Conn, error){
		"another CA":      open(t, newDir(t, other, n1), n1).Client,
		"another cluster": open(t, newDir(t, a, mall), mall).Client,
		"no certificate":  plainClient(t, ""),
		"no identity":     plainClient(t, unnamed),
	} {
		atServer, _ := connect(t, node.Server, client)
		if atServer.err == nil {
			t.Errorf("%s: the handshake succeeds", name)
		}
	}
}

// plainClient returns a TLS client that checks nothing, with the certificate in a directory.
func plainClient(t *testing.T, dir string) func(context.Context, net.Conn) (*certs.Conn, error) {
	config := &tls.Config{InsecureSkipVerify: true}
	if dir != "" {
		pair, err := tls.LoadX509KeyPair(filepath.Join(dir, certs.NodeFile), filepath.Join(dir, certs.NodeKeyFile))
		must(t, err)
		config.Certificates = []tls.Certificate{pair}
	}
	return func(ctx context.Context, raw net.Conn) (*certs.Conn, error) {
		c := tls.Client(raw, config)
		if err := c.HandshakeContext(ctx); err != nil {
			return nil, err
		}
		_, err := c.Read(make([]byte, 1)) // the server's alert
		return nil, err
	}
}

type revokedSerial string

func (r revokedSerial) Revoked(p *certs.Peer) bool { return string(r) == p.Serial }

// watched records the calls of a watched connection.
type watched struct {
	renewals int
	end      error
}

func watch(c *certs.Conn) *watched {
	w := &watched{}
	c.Watch(func() { w.renewals++ }, func(err error) { w.end = err })
	return w
}

func TestConnectionsCloseWithTheirCertificates(t *testing.T) {
	t.Parallel()
	a, _ := newCA(t)
	n1 := identity(certs.Node, "n1")
	n2 := identity(certs.Node, "n2")
	one := open(t, newDir(t, a, n1), n1)
	two := open(t, newDir(t, a, n2), n2)
	atServer, atClient := connect(t, one.Server, two.Client)
	must(t, atServer.err, atClient.err)

	w := watch(atClient.conn)
	atClient.conn.Recheck(58 * time.Minute)
	if w.end != nil || w.renewals != 0 {
		t.Errorf("early: got %+v, want nothing", w)
	}
	atClient.conn.Recheck(59*time.Minute + 30*time.Second)
	if w.end != nil || w.renewals != 1 {
		t.Errorf("shortly before the expiry: got %+v, want a renewal", w)
	}
	atClient.conn.Recheck(61 * time.Minute)
	if w.end == nil || !strings.Contains(w.end.Error(), "expired") {
		t.Errorf("after the expiry: got %v, want that the certificate expired", w.end)
	}

	w = watch(atServer.conn)
	one.SetRevocations(revokedSerial(atServer.conn.Peer().Serial))
	atServer.conn.Recheck(0)
	if w.end == nil || !strings.Contains(w.end.Error(), "revoked") {
		t.Errorf("revoked: got %v, want a closed connection", w.end)
	}
	if atServer, _ := connect(t, one.Server, two.Client); atServer.err == nil {
		t.Error("a revoked certificate passes a handshake")
	}
}

// After a change of the CA, a connection is renewed at once, and closes within a minute.
func TestConnectionsOfReplacedCAClose(t *testing.T) {
	t.Parallel()
	a, _ := newCA(t)
	next, nextKey := newCA(t)
	n1 := identity(certs.Node, "n1")
	n2 := identity(certs.Node, "n2")
	dir1 := newDir(t, a, n1)
	dir2 := newDir(t, a, n2)
	one := open(t, dir1, n1)
	two := open(t, dir2, n2)

	atServer, atClient := connect(t, one.Server, two.Client)
	must(t, atServer.err, atClient.err)
	server := watch(atServer.conn)
	client := watch(atClient.conn)

	old, err := os.ReadFile(filepath.Join(dir1, certs.CAFile))
	must(t, err)
	added, err := os.ReadFile(filepath.Join(filepath.Dir(nextKey), certs.CAFile))
	must(t, err)
	for _, dir := range []string{dir1, dir2} {
		must(t, os.WriteFile(filepath.Join(dir, certs.CAFile), append(old, added...), 0o600))
	}
	must(t, one.Reload(), two.Reload())
	atServer.conn.Recheck(10 * time.Second)
	atClient.conn.Recheck(10 * time.Second)
	if server.end != nil {
		t.Errorf("two CAs: the server ended the connection with %v, want it open", server.end)
	}
	if client.end != nil {
		t.Errorf("two CAs: the client ended the connection with %v, want it open", client.end)
	}
	if client.renewals > 0 {
		t.Errorf("two CAs: got %d renewals, want none", client.renewals)
	}

	_, err = next.Write(dir1, n1, nil, time.Hour, true)
	must(t, err)
	_, err = next.Write(dir2, n2, nil, time.Hour, true)
	must(t, err, one.Reload(), two.Reload())
	atClient.conn.Recheck(0) // plans the renewal
	atClient.conn.Recheck(6 * time.Second)
	if client.renewals != 1 || client.end != nil {
		t.Errorf("new certificate: got %+v, want a renewal", client)
	}

	for _, dir := range []string{dir1, dir2} {
		must(t, os.WriteFile(filepath.Join(dir, certs.CAFile), added, 0o600))
	}
	must(t, one.Reload(), two.Reload())
	atServer.conn.Recheck(0)
	if server.end != nil || atServer.conn.Err() == nil {
		t.Errorf("old CA gone: got %v, want that the connection stays open, and an error for new requests", server.end)
	}

	atServer.conn.Recheck(45 * time.Second)
	if server.end == nil {
		t.Error("old CA gone for 45 s: the connection stays open")
	}

	atServer, atClient = connect(t, one.Server, two.Client)
	must(t, atServer.err, atClient.err)
}

// An operator sees when no connection uses a replaced certificate any more.
func TestConnectionsOfReplacedCertificateAreCounted(t *testing.T) {
	t.Parallel()
	a, _ := newCA(t)
	n1 := identity(certs.Node, "n1")
	n2 := identity(certs.Node, "n2")

	dir := newDir(t, a, n1)
	registry := prometheus.NewRegistry()
	log := new(bytes.Buffer)
	one, err := certs.Open(certs.Config{Dir: dir, Cluster: "shop", Role: certs.Node, Logger: slog.New(slog.NewTextHandler(log, nil))})
	must(t, err)
	defer one.Close()
	registry.MustRegister(certmetrics.Collector(one))
	two := open(t, newDir(t, a, n2), n2)

	connection := func() *certs.Conn {
		atServer, atClient := connect(t, one.Server, two.Client)
		must(t, atServer.err, atClient.err)
		atServer.conn.Watch(nil, func(error) {})
		return atServer.conn
	}
	serial := func() string {
		all, err := certs.List(dir)
		must(t, err)
		return all[1].Serial
	}

	want := func(counts map[string]float64) {
		t.Helper()
		if got := gauges(t, registry, "holdfast_certificate_connections", "serial"); !maps.Equal(got, counts) {
			t.Errorf("got the connections %v, want %v", got, counts)
		}
	}

	old := serial()
	first := connection()
	second := connection()
	want(map[string]float64{old: 2})

	_, err = a.Write(dir, n1, nil, time.Hour, true)
	must(t, err, one.Reload())
	want(map[string]float64{old: 2, serial(): 0})

	connection()
	first.Abort() // its owner has not noticed yet
	want(map[string]float64{old: 1, serial(): 1})
	one.CheckConns()
	if got := log.String(); strings.Contains(got, "has closed") {
		t.Errorf("one connection is left: got the log %s", got)
	}

	second.Close()
	want(map[string]float64{serial(): 1})
	one.CheckConns()
	one.CheckConns() // this check logs nothing more
	one.Close()
	if got := log.String(); strings.Count(got, "has closed") != 1 || !strings.Contains(got, "has closed\" serial="+old+" after=") {
		t.Errorf("got the log %s, want one line about closing the last connection with %s", got, old)
	}
}

func TestHTTPClients(t *testing.T) {
	t.Parallel()
	a, _ := newCA(t)
	n1 := identity(certs.Node, "n1")
	admin := identity(certs.Client, "admin")
	server := open(t, newDir(t, a, n1), n1)
	client := func(s *certs.Store) func(context.Context, net.Conn) (*certs.Conn, error) {
		return func(ctx context.Context, raw net.Conn) (*certs.Conn, error) {
			_, err := s.ClientHTTP(ctx, raw, raw.RemoteAddr().String())
			return nil, err
		}
	}

	anonymous, err := certs.Open(certs.Config{Dir: newDir(t, a, n1), Role: certs.Client})
	must(t, err)
	defer anonymous.Close()
	atServer, atClient := connect(t, server.ServerHTTP, client(anonymous))
	must(t, atServer.err, atClient.err)
	if atServer.conn.Peer() != nil || atServer.conn.Err() != nil {
		t.Errorf("without a certificate: got %+v", atServer.conn.Peer())
	}

	atServer, atClient = connect(t, server.ServerHTTP, client(open(t, newDir(t, a, admin), admin)))
	must(t, atServer.err, atClient.err)
	if p := atServer.conn.Peer(); p == nil || p.Identity != admin {
		t.Errorf("with a certificate: got %+v, want %s", p, admin)
	}

	_, atClient = connect(t, server.ServerHTTP, func(ctx context.Context, raw net.Conn) (*certs.Conn, error) {
		_, err := anonymous.ClientHTTP(ctx, raw, "n2.example:7070")
		return nil, err
	})
	if _, ok := errors.AsType[x509.HostnameError](atClient.err); !ok {
		t.Errorf("server with another host: got %v, want that the client rejects it", atClient.err)
	}

	other, _ := newCA(t)
	stranger, err := certs.Open(certs.Config{Dir: newDir(t, other, admin), Role: certs.Client})
	must(t, err)
	defer stranger.Close()
	_, atClient = connect(t, server.ServerHTTP, client(stranger))
	if _, ok := errors.AsType[x509.UnknownAuthorityError](atClient.err); !ok {
		t.Errorf("client with another CA: got %v, want that it rejects the server", atClient.err)
	}
}

// Clients on other machines may lack TLS 1.3. Peer connections have only Holdfast processes as clients.
func TestOldVersionsOfTLSAreRejected(t *testing.T) {
	t.Parallel()
	a, _ := newCA(t)
	n1 := identity(certs.Node, "n1")
	dir := newDir(t, a, n1)
	server := open(t, dir, n1)
	pair, err := tls.LoadX509KeyPair(filepath.Join(dir, certs.NodeFile), filepath.Join(dir, certs.NodeKeyFile))
	must(t, err)

	for _, c := range []struct {
		port    string
		accept  func(context.Context, net.Conn) (*certs.Conn, error)
		version uint16
		want    bool
	}{
		{"peer", server.Server, tls.VersionTLS12, false}, {"peer", server.Server, tls.VersionTLS13, true},
		{"HTTP", server.ServerHTTP, tls.VersionTLS11, false}, {"HTTP", server.ServerHTTP, tls.VersionTLS12, true},
	} {
		atServer, _ := connect(t, c.accept, func(ctx context.Context, raw net.Conn) (*certs.Conn, error) {
			config := &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{pair}, MinVersion: tls.VersionTLS10, MaxVersion: c.version}
			return nil, tls.Client(raw, config).HandshakeContext(ctx)
		})
		if got := atServer.err == nil; got != c.want {
			t.Errorf("%s port with %s: got %v, want success %v", c.port, tls.VersionName(c.version), atServer.err, c.want)
		}
	}
}

// A resumed session would skip the checks, so there are no tickets.
func TestNoSessionTickets(t *testing.T) {
	t.Parallel()
	a, _ := newCA(t)
	n1 := identity(certs.Node, "n1")
	dir := newDir(t, a, n1)
	server := open(t, dir, n1)
	pair, err := tls.LoadX509KeyPair(filepath.Join(dir, certs.NodeFile), filepath.Join(dir, certs.NodeKeyFile))
	must(t, err)

	for name, accept := range map[string]func(context.Context, net.Conn) (*certs.Conn, error){"peer": server.Server, "HTTP": server.ServerHTTP} {
		config := &tls.Config{
			InsecureSkipVerify: true,
			Certificates:       []tls.Certificate{pair},
			ClientSessionCache: tls.NewLRUClientSessionCache(4),
			ServerName:         "n1",
		}
		for range 2 {
			atServer, _ := connect(t, accept, func(ctx context.Context, raw net.Conn) (*certs.Conn, error) {
				c := tls.Client(raw, config)
				if err := c.HandshakeContext(ctx); err != nil {
					return nil, err
				}
				must(t, raw.SetReadDeadline(time.Now().Add(50*time.Millisecond)))
				_, _ = c.Read(make([]byte, 1)) // this read would receive a ticket
				return nil, nil
			})
			must(t, atServer.err)
			if atServer.conn.ConnectionState().DidResume {
				t.Errorf("%s: a session was resumed", name)
			}
		}
	}
}

// A certificate is rejected if one of those between it and the CA in ca.crt is revoked.
func TestRevokedIntermediateCA(t *testing.T) {
	t.Parallel()
	a, key := newCA(t)
	n1 := identity(certs.Node, "n1")
	n2 := identity(certs.Node, "n2")
	one := open(t, newDir(t, a, n1), n1)
	dir := newDir(t, a, n2)
	intermediate := insertIntermediate(t, dir, key)
	two := open(t, dir, n2)

	if !two.HasIssuer(intermediate) || one.HasIssuer(intermediate) {
		t.Error("the owner of the certificate does not know the CA, or another one does")
	}

	atServer, atClient := connect(t, one.Server, two.Client)
	must(t, atServer.err, atClient.err)
	w := watch(atServer.conn)

	one.SetRevocations(revokedSerial(intermediate))
	atServer.conn.Recheck(0)
	if w.end == nil {
		t.Error("the connection stays open")
	}
	if atServer, _ := connect(t, one.Server, two.Client); atServer.err == nil {
		t.Error("the certificate passes a handshake")
	}
}

// A node's certificate has the host of its machine. It does not pass for a coordinator on that machine.
func TestServerRoleIsChecked(t *testing.T) {
	t.Parallel()
	a, _ := newCA(t)
	admin := identity(certs.Client, "admin")
	client := open(t, newDir(t, a, admin), admin)
	for role, want := range map[certs.Role]error{certs.Coordinator: nil, certs.Node: certs.ErrWrongServer} {
		server := identity(role, "x1")
		_, atClient := connect(t, open(t, newDir(t, a, server), server).ServerHTTP, func(ctx context.Context, raw net.Conn) (*certs.Conn, error) {
			_, err := client.ClientHTTP(certs.WithServerRole(ctx, certs.Coordinator), raw, raw.RemoteAddr().String())
			return nil, err
		})
		if !errors.Is(atClient.err, want) {
			t.Errorf("a %s responds as a coordinator: got %v, want %v", role, atClient.err, want)
		}
	}
}
