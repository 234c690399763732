package httpguard

import (
	"net/http"
	"time"
)

var tooManyRequests = ErrorResponse{http.StatusTooManyRequests, tooManyConnections.Code,
	"your requests in progress have used up your share of the connections; " +
		"send fewer at a time, or retry after Retry-After. Nothing was applied"}

// IsProxy reports whether the connection comes from a trusted proxy.
func (c Conn) IsProxy() bool { return c.limited != nil && c.limited.isProxy }

// AdmitCaller counts a request of a proxy or an end user against its caller, so that a single caller cannot occupy all
// the connections that its address may have. If the caller has used up its share, AdmitCaller responds with 429 and
// returns false. Otherwise, call ReleaseCaller at the end of the request. For weight, see
// transport.Limiter.AcquireWeighted.
func (c Conn) AdmitCaller(w http.ResponseWriter, r *http.Request, caller string, weight int) bool {
	if c.limited == nil {
		return true
	}
	l := c.limited.listener
	if l.acquireForCaller(r, caller, weight) {
		return true
	}

	if l.OnRejected != nil {
		l.OnRejected()
	}
	if mayAwaitBody(r) { // the request counts against nobody, so it must not keep the connection
		_ = http.NewResponseController(w).SetReadDeadline(time.Now())
		w.Header().Set("Connection", "close")
	}
	w.Header().Set("Retry-After", "1")
	tooManyRequests.Write(w)
	return false
}

func (s *ConnLimiter) acquireForCaller(r *http.Request, caller string, weight int) bool {
	if s.callers.AcquireWeighted(caller, weight) != nil {
		return false
	}
	if r.ProtoMajor == 1 && s.socketCallers.AcquireWeighted(caller, weight) != nil {
		s.callers.Release(caller)
		return false
	}
	return true
}

// ReleaseCaller undoes AdmitCaller.
func (c Conn) ReleaseCaller(r *http.Request, caller string) {
	if c.limited == nil {
		return
	}
	l := c.limited.listener
	l.callers.Release(caller)
	if r.ProtoMajor == 1 {
		l.socketCallers.Release(caller)
	}
}

// FinishDenial sends a response that the handler has completed, and discards the request's body. net/http would wait
// for that body only after ReleaseCaller, so a caller could occupy all connections of a proxy by withholding bodies.
func (c Conn) FinishDenial(w http.ResponseWriter, r *http.Request) {
	if c.IsProxy() && mayAwaitBody(r) {
		_ = http.NewResponseController(w).Flush() // errors mean that the client has left
		_ = r.Body.Close()
	}
}

// mayAwaitBody reports whether net/http may wait for the request's body although the handler does not read it.
func mayAwaitBody(r *http.Request) bool { return r.ProtoMajor == 1 && r.ContentLength != 0 }
