package httpaccess

import (
	"context"
	"net/http"
)

// ShareKey returns the name under which a request counts against limits that callers share. This is the authenticated
// identity if there is one, and otherwise the client's address.
func (a *Authorizer) ShareKey(r *http.Request) string {
	if a == nil {
		return a.ClientAddress(r)
	}
	return a.Session(r).shareKey()
}

// ShareKeyOf returns the ShareKey of the HTTP request that a context belongs to. It returns "" for any other context,
// and when authorization is off.
func ShareKeyOf(ctx context.Context) string {
	if s, ok := ctx.Value(sessionKey{}).(*Session); ok {
		return s.shareKey()
	}
	return ""
}

func (s *Session) shareKey() string {
	if id := s.caller.TokenID(); id != "" {
		return id // unlike the token's full name, its ID needs no allocation
	}
	if name := s.caller.String(); name != "" {
		return name
	}
	return s.address()
}

// IsProxy reports whether HOST:PORT belongs to a trusted proxy. When authorization is off, no proxy is trusted.
func (a *Authorizer) IsProxy(address string) bool { return a != nil && a.isTrustedProxy(address) }
