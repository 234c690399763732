package httpaccess

import (
	"context"
	"net/http"
)

// storedCredentialWeight is the Share.Weight of a stored token or a certificate. All clients of an application may use
// the same one, so it must get nearly everything if nobody else is there.
const storedCredentialWeight = 15

// A Share identifies the caller against which a request counts in the limits of a server.
type Share struct {
	// Key is the authenticated identity if there is one, and otherwise the client's address.
	Key string
	// Weight is the argument for transport.Limiter.AcquireWeighted.
	Weight int
}

// Share returns the share of a request's caller.
func (a *Authorizer) Share(r *http.Request) Share {
	if a == nil {
		return Share{Key: a.ClientAddress(r), Weight: 1}
	}
	return a.Session(r).share()
}

func (s *Session) share() Share {
	name := s.caller.TokenID() // unlike a token's full name, its ID needs no allocation
	if name == "" {
		name = s.caller.String()
	}

	switch {
	case name == "":
		return Share{Key: s.address(), Weight: 1}
	case s.IsSubject():
		return Share{Key: name, Weight: 1}
	}
	return Share{Key: name, Weight: storedCredentialWeight}
}

// shareKey is the context key under which WithShare stores a Share.Key.
type shareKey struct{}

// WithShare returns a context for which ShareKeyOf names the caller of a connection's session.
func (s *Session) WithShare(ctx context.Context) context.Context {
	if s == nil {
		return ctx
	}
	return context.WithValue(ctx, shareKey{}, s.share().Key)
}

// ShareKeyOf returns the Share.Key for the context of an HTTP request, or for a result of WithShare. It returns "" for
// any other context, and when authorization is off.
func ShareKeyOf(ctx context.Context) string {
	if s, ok := ctx.Value(sessionKey{}).(*Session); ok {
		return s.share().Key
	}
	key, _ := ctx.Value(shareKey{}).(string)
	return key
}

// IsProxy reports whether HOST:PORT belongs to a trusted proxy. When authorization is off, no proxy is trusted.
func (a *Authorizer) IsProxy(address string) bool { return a != nil && a.isTrustedProxy(address) }
