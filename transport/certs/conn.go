package certs

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// renewSpread is the time over which the connections of a process are renewed after its
	// certificate has changed. Including the wait for the next check, renewal takes at most 5 s.
	renewSpread = 3 * time.Second
	// renewBefore is how long before a certificate expires its connections are renewed. For a
	// short-lived certificate, it is capped at a tenth of the remaining lifetime.
	renewBefore = time.Minute
	// untrustedTimeout is how long a connection stays open after its peer's CA is removed from
	// ca.crt. This gives the peer time to open another connection with its new certificate.
	untrustedTimeout = 40 * time.Second
)

// FirstByte is the first byte of every TLS connection. Neither Holdfast's protocols nor HTTP requests start with
// it, so a server can tell whether a peer uses TLS.
const FirstByte = 0x16

// Peer is the other side of a connection, as identified by its certificate.
type Peer struct {
	Identity  Identity
	Subject   string    // role and name, as in "client/ci"
	Serial    string    // the certificate's serial number, in lower-case hexadecimal digits
	ValidFrom time.Time // when the certificate became valid
	ExpiresAt time.Time // when the certificate expires
	issuers   []*Peer   // the intermediate certificates, with their serial numbers only
}

// Check returns an error unless the peer has this role and this name. An empty name means any.
// Without certificates, p is nil, and every peer is accepted.
func (p *Peer) Check(role Role, name string) error {
	if p == nil {
		return nil
	}
	if p.Identity.Role == role && (name == "" || p.Identity.Name == name) {
		return nil
	}

	want := string(role)
	if name != "" {
		want += " " + name
	}
	return fmt.Errorf("the certificate belongs to %s, not to %s", p.Identity, want)
}

// Conn is a TLS connection with the certificates of both sides.
type Conn struct {
	*tls.Conn
	store  *Store
	set    *set // the certificate that this side presented
	usage  x509.ExtKeyUsage
	remote string

	undelivered atomic.Int64 // bytes received since the last application data

	chain []*x509.Certificate // the peer's chain; empty for an HTTP client without a certificate
	peer  *Peer               // nil if the certificate names no identity in this cluster

	mu        sync.Mutex // guards the fields below
	verified  *set       // the set that last verified the chain
	expires   time.Time  // when the chain expires
	invalid   error      // why the chain is not valid
	untrusted time.Time  // when the chain's CA was first found missing
	renewAt   time.Time  // zero if the connection needs no renewal
	renew     func()     // may be nil
	end       func(error)
}

// Server runs the TLS handshake of the accepting side of a connection between processes. The other
// side must present a certificate of this cluster. The caller must check its role and name.
func (s *Store) Server(ctx context.Context, raw net.Conn) (*Conn, error) {
	c := s.newConn(raw, x509.ExtKeyUsageClientAuth)
	return c.handshake(ctx, tls.Server(meteredConn{raw, c}, &tls.Config{
		MinVersion:             tls.VersionTLS13,
		SessionTicketsDisabled: true,
		Certificates:           []tls.Certificate{*c.set.own},
		ClientAuth:             tls.RequestClientCert, // verifyProcess requires a certificate
		VerifyConnection:       c.verifyProcess,
	}))
}

// Client runs the TLS handshake of the dialing side of a connection between processes. It does not
// check the host: the caller checks the peer's role and name.
func (s *Store) Client(ctx context.Context, raw net.Conn) (*Conn, error) {
	c := s.newConn(raw, x509.ExtKeyUsageServerAuth)
	return c.handshake(ctx, tls.Client(raw, &tls.Config{
		MinVersion:         tls.VersionTLS13,
		Certificates:       []tls.Certificate{*c.set.own},
		InsecureSkipVerify: true, //nolint:gosec // verifyProcess checks the chain
		VerifyConnection:   c.verifyProcess,
	}))
}

func (s *Store) newConn(raw net.Conn, usage x509.ExtKeyUsage) *Conn {
	return &Conn{store: s, set: s.current.Load(), usage: usage, remote: raw.RemoteAddr().String()}
}

func (c *Conn) handshake(ctx context.Context, secured *tls.Conn) (*Conn, error) {
	c.Conn = secured
	if err := secured.HandshakeContext(ctx); err != nil {
		return nil, fmt.Errorf("TLS: %w", err)
	}
	c.undelivered.Store(0)
	return c, nil
}

// verifyProcess checks the certificate of another process. Package tls calls the method before the handshake ends.
func (c *Conn) verifyProcess(state tls.ConnectionState) error {
	if err := c.verifyChain(state.PeerCertificates); err != nil {
		return c.logRejection(err)
	}
	if err := c.identify(); err != nil {
		return c.logRejection(err)
	}

	if cluster := c.peer.Identity.Cluster; cluster != c.set.identity.Cluster {
		return c.logRejection(fmt.Errorf("the certificate belongs to another cluster, %q", cluster))
	}
	return nil
}

// verifyChain checks the peer's certificates.
func (c *Conn) verifyChain(chain []*x509.Certificate) (err error) {
	if len(chain) == 0 {
		return errors.New("the other side has no certificate: start both processes with --certs-dir")
	}

	c.chain = chain
	c.verified = c.store.current.Load()
	c.expires, err = c.verified.verifyChain(chain, c.usage, time.Now())
	return err
}

// identify sets the peer from its certificate.
func (c *Conn) identify() error {
	identity, err := IdentityOf(c.chain[0])
	if err != nil {
		return err
	}

	c.peer = &Peer{
		Identity:  identity,
		Subject:   identity.Subject(),
		Serial:    serialOf(c.chain[0]),
		ValidFrom: c.chain[0].NotBefore,
		ExpiresAt: c.chain[0].NotAfter,
	}
	for _, issuer := range c.chain[1:] {
		c.peer.issuers = append(c.peer.issuers, &Peer{Serial: serialOf(issuer)})
	}
	return c.store.checkRevoked(c.peer)
}

func serialOf(c *x509.Certificate) string { return fmt.Sprintf("%x", c.SerialNumber) }

// ownerOf returns the identity of a certificate, or else its subject.
func ownerOf(c *x509.Certificate) string {
	if identity, err := IdentityOf(c); err == nil {
		return identity.String()
	}
	return c.Subject.String()
}

// logRejection logs why a peer's certificate was rejected, and returns err. The peer is not told the reason.
func (c *Conn) logRejection(err error) error {
	if err == nil {
		return nil
	}

	c.store.rejected.Add(1)
	r := Rejection{Addr: c.remote, Err: err}
	if len(c.chain) > 0 {
		r.Identity = ownerOf(c.chain[0])
		r.Serial = serialOf(c.chain[0])
	}

	if report := c.store.onRejection.Load(); report == nil || (*report)(r) {
		c.store.log.Warn("TLS handshake rejected because of the other side's certificate",
			"addr", r.Addr, "identity", r.Identity, "serial", r.Serial, "reason", err.Error())
	}
	return err
}

// Peer returns the other side, or nil for an HTTP client that has not proved an identity.
func (c *Conn) Peer() *Peer { return c.peer }

// Err returns an error if the peer's certificate is no longer valid.
func (c *Conn) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.check(time.Now())
}

// check verifies the peer's certificate again if the CAs have changed. The caller holds mu.
func (c *Conn) check(now time.Time) error {
	if len(c.chain) == 0 {
		return nil
	}
	if c.peer != nil {
		if err := c.store.checkRevoked(c.peer); err != nil {
			return err
		}
	}

	if latest := c.store.current.Load(); latest != c.verified {
		c.verified = latest
		c.expires, c.invalid = latest.verifyChain(c.chain, c.usage, now)
	}
	if c.invalid == nil && now.After(c.expires) {
		expiry := c.expires.UTC().Format(time.RFC3339)
		c.invalid = fmt.Errorf("the certificate, or that of its CA, expired at %s", expiry)
	}
	return c.invalid
}

// Watch checks the certificates of both sides every second until stop is called. It calls end when
// the connection must close, and renew when another connection should replace this one. renew may be nil,
// and is called again every few seconds. Neither function may block.
func (c *Conn) Watch(renew func(), end func(reason error)) (stop func()) {
	c.mu.Lock()
	c.renew = renew
	c.end = end
	if expires := c.earliestExpiry(); !expires.IsZero() {
		c.renewAt = expires.Add(-min(renewBefore, time.Until(expires)/10))
	}
	c.mu.Unlock()

	c.store.mu.Lock()
	defer c.store.mu.Unlock()
	c.store.conns[c] = struct{}{}
	return c.unwatch
}

func (c *Conn) unwatch() {
	c.store.mu.Lock()
	defer c.store.mu.Unlock()
	delete(c.store.conns, c)
}

// earliestExpiry returns when the first certificate of the two sides expires.
func (c *Conn) earliestExpiry() time.Time {
	if c.set.own == nil || (len(c.chain) > 0 && c.expires.Before(c.set.expires)) {
		return c.expires
	}
	return c.set.expires
}

// recheck calls end if a certificate is no longer valid, or renew if a renewal is due.
func (c *Conn) recheck(now time.Time) {
	c.mu.Lock()
	err := c.check(now)
	switch {
	case errors.Is(err, errUnknownCA):
		if c.untrusted.IsZero() {
			c.untrusted = now
		}
		c.renewSoon(now)
		if now.Sub(c.untrusted) < untrustedTimeout {
			err = nil
		}
	case err == nil && c.set.own != nil && now.After(c.set.expires):
		err = errors.New("the certificate of this process expired")
	}

	latest := c.store.current.Load()
	isOwnReplaced := latest != c.set && !bytes.Equal(latest.files.certificate, c.set.files.certificate)
	if isOwnReplaced {
		c.renewSoon(now)
	}

	renew := c.renew
	end := c.end
	if c.renewAt.IsZero() || now.Before(c.renewAt) {
		renew = nil
	} else {
		c.renewAt = now.Add(c.renewWithin(now)) // schedule another attempt in case this one fails
	}
	c.mu.Unlock()

	switch {
	case err != nil:
		end(err)
	case renew != nil:
		renew()
	}
}

// renewSoon schedules a renewal, unless one is due in the next few seconds. The caller holds mu.
func (c *Conn) renewSoon(now time.Time) {
	if within := c.renewWithin(now); c.renewAt.IsZero() || c.renewAt.After(now.Add(within)) {
		c.renewAt = now.Add(rand.N(within))
	}
}

// renewWithin returns the time within which a renewal should happen: renewSpread, or half of the
// time that is left. The caller holds mu.
func (c *Conn) renewWithin(now time.Time) time.Duration {
	return max(min(renewSpread, c.earliestExpiry().Sub(now)/2), time.Millisecond)
}

// Abort closes the underlying connection without blocking. The Store stops tracking the connection at once, even
// if its owner calls Close much later.
func (c *Conn) Abort() {
	c.unwatch()
	_ = c.NetConn().Close()
}

// Close implements net.Conn.
func (c *Conn) Close() error {
	c.unwatch()
	return c.Conn.Close()
}
