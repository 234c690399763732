package httpaccess

import (
	"context"
	"errors"
	"strings"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// Client is the other side of a connection whose protocol is not HTTP.
type Client struct {
	Addr        string // the remote address, HOST:PORT
	Protocol    string // the protocol's name in the audit log, such as "redis"
	Token       string
	HasToken    bool        // an empty token is a wrong token, not a missing one
	Certificate *certs.Peer // nil if the client has presented none
}

// Open returns the session of a connection. Open identifies the client by its token, or else by its certificate. A nil
// Authorizer returns nil, nil.
//
// After an error the session is nil too, and must not be used. The error is ErrNoCredential, or
// ErrorResponseOf classifies it.
// Open counts and audits each error. If the address has sent many wrong tokens, Open waits for
// a second, or until ctx is done.
//
// Call Renew before each command. Renew and SetCommand must not run concurrently with other methods of the session.
func (a *Authorizer) Open(ctx context.Context, c Client) (*Session, error) {
	if a == nil {
		return nil, nil
	}
	// The token is not kept.
	s := &Session{authorizer: a, client: &Client{Addr: c.Addr, Protocol: c.Protocol, Certificate: c.Certificate}}
	if err := s.identify(c.Token, c.HasToken); err != nil {
		return nil, s.noteAndDelay(ctx, err)
	}
	return s, nil
}

// identifyRequest finds the caller of an HTTP request. The certificate of a relayed request belongs to the
// relaying server, and never counts. Neither does a browser's certificate count for a page of another origin: the
// browser presents it whichever page asks.
func (s *Session) identifyRequest() error {
	if lines := s.request.Header["Authorization"]; len(lines) > 0 {
		scheme, token, _ := strings.Cut(strings.TrimSpace(lines[0]), " ")
		if len(lines) > 1 || !strings.EqualFold(scheme, "Bearer") {
			return errBadHeader
		}
		return s.identify(token, true)
	}
	if httpguard.IsCrossOrigin(s.request) {
		return errPageWithoutToken
	}
	if IsRelayed(s.request) || s.permission.needsToken {
		return errTokenRequired
	}
	return s.identify("", false)
}

// identify finds the caller by its token, or else by its certificate.
func (s *Session) identify(token string, hasToken bool) (err error) {
	p := s.authorizer.policy.Load()
	now := s.authorizer.now()
	if hasToken {
		if err := s.authorizer.checkPolicyAge(); err != nil {
			return err
		}
		s.hasToken = true
		token = strings.TrimSpace(token)
		if s.caller, err = p.AuthenticateToken(token, now); err != nil {
			s.claim = access.TokenSubject(token)
		}
		s.authorizer.noteUse(&s.caller, err, now)
		if errors.Is(err, access.ErrExpired) { // there is no caller in this case
			s.authorizer.noteTokenUse(access.TokenID(token), true, now)
		}
		return err
	}
	if i, has := s.identity(); has {
		if s.caller, err = p.Authenticate(i, now); err != nil {
			s.claim = i.Name
		}
		s.authorizer.noteUse(&s.caller, err, now)
		return err
	}
	return ErrNoCredential
}

// identity returns what the caller's certificate says. ok is false if the caller has presented none.
func (s *Session) identity() (i access.Identity, ok bool) {
	switch {
	case s.request != nil:
		return identityOf(s.request)
	case s.client.Certificate != nil:
		return identityOfPeer(s.client.Certificate), true
	}
	return i, false
}

func identityOfPeer(p *certs.Peer) access.Identity {
	return access.Identity{
		Name: p.Subject, Serial: p.Serial, ValidFrom: access.TimeOf(p.ValidFrom), ExpiresAt: access.TimeOf(p.ExpiresAt),
	}
}

// address returns the address by which the caller's denials are counted and logged.
func (s *Session) address() string {
	if s.request != nil {
		return transport.SourceNetwork(s.authorizer.callerAddr(s.request))
	}
	return transport.SourceNetwork(s.client.Addr)
}
