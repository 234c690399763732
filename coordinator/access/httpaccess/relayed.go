package httpaccess

import (
	"errors"
	"net/http"
	"net/netip"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// relayHeader marks a request that a server relays, and carries the original caller's address. A client gains
// nothing by forging the header, because the certificate of a relayed request does not count as a credential.
const relayHeader = "Holdfast-Relayed-For"

var (
	errTokenRequired = errors.New("another server must serve this request, " +
		"and a client certificate cannot be passed on to it: " +
		"send Authorization: Bearer TOKEN, or send commands to a coordinator and requests for keys to a data node")

	tokenRequired = httpguard.ErrorResponse{
		Status: http.StatusUnauthorized,
		Code:   "token-required",
		Detail: errTokenRequired.Error() + ". Nothing was applied",
	}
)

// IsRelayed reports whether a request is marked as relayed by a server.
func IsRelayed(r *http.Request) bool { return r.Header[relayHeader] != nil }

// MarkRelayed marks the outgoing request out as the relayed copy of the incoming request in.
func (a *Authorizer) MarkRelayed(in, out *http.Request) {
	address := in.RemoteAddr
	if a != nil { // a server without authorization has no Authorizer
		address = a.callerAddr(in)
	}
	out.Header.Set(relayHeader, address)
}

// relayedFor returns the original caller's address if a server of the cluster relayed the request.
func relayedFor(r *http.Request) (address string, ok bool) {
	if identity, found := identityOf(r); !found || !identity.IsServer() {
		return "", false
	}

	address = r.Header.Get(relayHeader)
	_, err := netip.ParseAddrPort(address)
	return address, err == nil
}

// MayList reports whether the response may reveal the name of a key. Servers of the cluster may see all names,
// because they apply the same check to their own callers.
func (s *Session) MayList(key string) bool {
	return s == nil || s.caller.IsServer() || s.caller.CheckKey(access.List, key) == nil
}
