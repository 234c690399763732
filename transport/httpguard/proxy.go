package httpguard

import "net/http"

// proxyWeight is how many clients a trusted proxy counts as. It leaves a sixteenth of the connections to operators and
// to other servers.
const proxyWeight = 15

// proxyShare returns how many connections one proxy can get.
func proxyShare(maxConns int) int { return maxConns - maxConns/(proxyWeight+1) }

var tooManyRequests = ErrorResponse{http.StatusTooManyRequests, tooManyConnections.Code,
	"your requests in progress have used up your share of the connections; " +
		"send fewer at a time, or retry after Retry-After. Nothing was applied"}

// IsProxy reports whether the connection comes from a trusted proxy.
func (c Conn) IsProxy() bool { return c.limited != nil && c.limited.isProxy }

// AdmitCaller counts a request on a proxy's connection against its caller, so that callers share the proxy's
// connections in the way that addresses share those of the server. If the caller has used up its share, AdmitCaller
// responds with 429 and returns false. Otherwise, call ReleaseCaller at the end of the request. For weight, see
// transport.Limiter.AcquireWeighted.
func (c Conn) AdmitCaller(w http.ResponseWriter, caller string, weight int) bool {
	l := c.limited.listener
	if l.proxied.AcquireWeighted(caller, weight) == nil {
		return true
	}

	if l.OnRejected != nil {
		l.OnRejected()
	}
	w.Header().Set("Retry-After", "1")
	tooManyRequests.Write(w)
	return false
}

// ReleaseCaller undoes AdmitCaller.
func (c Conn) ReleaseCaller(caller string) { c.limited.listener.proxied.Release(caller) }
