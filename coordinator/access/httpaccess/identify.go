package httpaccess

import (
	"context"
	"errors"
	"net/http"
	"strings"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/access/signedtoken"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// Client is the other side of a connection whose protocol is not HTTP.
type Client struct {
	Addr        string // the remote address, HOST:PORT
	Protocol    string // the protocol's name in the audit log, such as "redis"
	Token       string
	HasToken    bool        // an empty token counts as invalid rather than missing
	Certificate *certs.Peer // nil if the client presented none
}

// Open returns the session of a connection. It identifies the client by its token or, if there is none, by its
// certificate. A nil Authorizer returns nil, nil.
//
// After an error the session is also nil, and must not be used because it would allow everything. The error is
// either ErrNoCredential or one that ErrorResponseOf classifies. Open counts and audits every error. If the address
// has sent many invalid tokens, Open also waits for a second, or until ctx is done.
//
// Call Renew before each command. Renew and SetCommand must not run concurrently with other methods of the session.
func (a *Authorizer) Open(ctx context.Context, c Client) (*Session, error) {
	if a == nil {
		return nil, nil
	}

	// Copy the client without its token, so that the session does not retain the secret.
	s := &Session{authorizer: a, client: &Client{Addr: c.Addr, Protocol: c.Protocol, Certificate: c.Certificate}}
	if err := s.identify(ctx, c.Token, c.HasToken); err != nil {
		return nil, s.noteAndDelay(ctx, err)
	}
	return s, nil
}

// identifyRequest authenticates the caller of an HTTP request.
func (s *Session) identifyRequest() error {
	if lines := s.request.Header["Authorization"]; len(lines) > 0 {
		token, err := tokenOf(s.request, lines)
		if err != nil {
			return err
		}
		return s.identifyByToken(s.request.Context(), token)
	}

	// A browser presents its certificate no matter which page sends the request.
	if httpguard.IsCrossOrigin(s.request) {
		return errPageWithoutToken
	}
	// The certificate of a relayed request belongs to the relaying server, not to the caller.
	if IsRelayed(s.request) || s.permission.needsToken {
		return errTokenRequired
	}
	return s.identifyByCertificate()
}

// tokenOf returns the token in the lines of a request's Authorization header. Programs that cannot send a bearer token
// may send it as a Basic password, with any user name. No response offers that scheme, so browsers never prompt for it.
func tokenOf(r *http.Request, lines []string) (string, error) {
	if len(lines) > 1 {
		return "", errBadHeader
	}
	if scheme, token, _ := strings.Cut(strings.TrimSpace(lines[0]), " "); strings.EqualFold(scheme, "Bearer") {
		return token, nil
	}

	_, password, isBasic := r.BasicAuth()
	switch {
	case !isBasic:
		return "", errBadHeader
	case httpguard.IsCrossOrigin(r): // a browser may attach a remembered password to the requests of any page
		return "", errPageWithoutToken
	}
	return password, nil
}

// identify authenticates the caller by its token or, if there is none, by its certificate.
func (s *Session) identify(ctx context.Context, token string, hasToken bool) error {
	if hasToken {
		return s.identifyByToken(ctx, token)
	}
	return s.identifyByCertificate()
}

// identifyByToken authenticates the caller by a bearer token.
func (s *Session) identifyByToken(ctx context.Context, token string) (err error) {
	s.authorizer.awaitClock(ctx)
	policy := s.authorizer.policy.Load()
	now := s.authorizer.now()
	if err := s.authorizer.checkPolicyAge(); err != nil {
		return err
	}

	s.hasToken = true
	token = strings.TrimSpace(token)
	if signedtoken.IsSigned(token) {
		return s.identifySubject(ctx, token)
	}
	if s.caller, err = policy.AuthenticateToken(token, now); err != nil {
		s.claim = access.TokenSubject(token)

		// Operators are warned about an expired token that clients still send.
		if errors.Is(err, access.ErrExpired) {
			s.authorizer.noteTokenUse(access.TokenID(token), true /* isExpired */, now)
		}
		return err
	}

	s.authorizer.noteUse(&s.caller, nil, now)
	return nil
}

// identifyByCertificate authenticates the caller by the certificate of its connection.
func (s *Session) identifyByCertificate() (err error) {
	policy := s.authorizer.policy.Load()
	now := s.authorizer.now()
	identity, ok := s.identity()
	if !ok {
		return ErrNoCredential
	}

	if s.caller, err = policy.Authenticate(identity, now); err != nil {
		s.claim = identity.Name
		return err
	}

	s.authorizer.noteUse(&s.caller, nil, now)
	return nil
}

// identity returns the identity in the caller's certificate. ok is false if the caller presented none.
func (s *Session) identity() (i access.Identity, ok bool) {
	switch {
	case s.isHTTP():
		return identityOf(s.request)
	case s.client.Certificate != nil:
		return identityOfPeer(s.client.Certificate), true
	}
	return i, false
}

func identityOfPeer(p *certs.Peer) access.Identity {
	return access.Identity{
		Name:      p.Subject,
		Serial:    p.Serial,
		ValidFrom: access.TimeOf(p.ValidFrom),
		ExpiresAt: access.TimeOf(p.ExpiresAt),
	}
}

// address returns the address by which the caller's denials are counted and logged.
func (s *Session) address() string {
	if s.isHTTP() {
		return transport.SourceNetwork(s.authorizer.callerAddr(s.request))
	}
	return transport.SourceNetwork(s.client.Addr)
}
