package httpaccess

import (
	"errors"
	"net/http"
	"net/netip"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// relayHeader marks a request that a server relays for a caller, and has the caller's address. The
// certificate of such a request is not a credential. So a client that sends the header gains nothing.
const relayHeader = "Holdfast-Relayed-For"

var (
	errTokenRequired = errors.New("another server must serve this request, and a client certificate cannot be passed on to it: " +
		"send Authorization: Bearer TOKEN, or send commands to a coordinator and requests for keys to a data node")
	tokenRequired = httpguard.ErrorResponse{Status: http.StatusUnauthorized, Code: "token-required", Detail: errTokenRequired.Error() + ". Nothing was applied"}
)

// IsRelayed reports whether a request says that a server has relayed it.
func IsRelayed(r *http.Request) bool { return r.Header[relayHeader] != nil }

// MarkRelayed marks the outgoing request out as the relayed copy of the incoming request in.
func (a *Authorizer) MarkRelayed(in, out *http.Request) {
	address := in.RemoteAddr
	if a != nil {
		address = a.callerAddr(in)
	}
	out.Header.Set(relayHeader, address)
}

// relayedFor returns the address of the caller for which a server of the cluster has relayed a request.
func relayedFor(r *http.Request) (address string, ok bool) {
	if i, has := identityOf(r); !has || !i.IsServer() {
		return "", false
	}
	address = r.Header.Get(relayHeader)
	_, err := netip.ParseAddrPort(address)
	return address, err == nil
}

// MayList reports whether the response may have the name of a key. A server of the cluster may see all names: it
// shows them only to its own callers with this permission.
func (s *Session) MayList(key string) bool {
	return s == nil || s.caller.IsServer() || s.caller.CheckKey(access.List, key) == nil
}
