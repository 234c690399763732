package httpguard

import (
	"net/http"
	"slices"
)

// probes are the paths that a client reaches at the limit of connections. Otherwise an orchestrator would
// restart a process for being busy.
var probes = []string{"/livez", "/readyz", "/startupz", "/syncz", "/metrics"}

var tooManyConnections = Refusal{http.StatusTooManyRequests, "too-many-connections",
	"this server has as many connections as it may have, or your address has as many as are still free; " +
		"use fewer, or try again after Retry-After. Nothing was applied"}

// Admit calls serve unless the request is beyond the limit of its Listener. Then it responds with 429, by
// refuse. Over HTTP/2, a connection's slot covers one request. Each further request in progress takes a slot
// of its own, because it takes as much memory as a connection.
func Admit(w http.ResponseWriter, r *http.Request, refuse func(http.ResponseWriter, *Refusal), serve func()) {
	c, isHTTP2 := connOf(r.Context()), r.ProtoMajor >= 2
	switch {
	case c == nil, !c.isSpare && !isHTTP2:
		serve()
		return
	case c.isSpare:
		w.Header().Set("Connection", "close")
		if c.requests.Add(1) == 1 && slices.Contains(probes, r.URL.Path) {
			serve()
			return
		}
	case c.requests.CompareAndSwap(0, 1):
		defer c.requests.Store(0)
		serve()
		return
	case c.l.acquire(c.from):
		defer c.l.slots.Release(c.from)
		serve()
		return
	}
	w.Header().Set("Retry-After", "1")
	if isHTTP2 {
		w = withoutBody{w}
	}
	refuse(w, &tooManyConnections)
}

// withoutBody sends only the header of a response. Over HTTP/2, a body waits in memory until the client asks
// for it, and a header does not.
type withoutBody struct{ http.ResponseWriter }

func (w withoutBody) WriteHeader(status int) {
	w.Header().Del("Content-Length")
	w.Header().Del("Content-Type")
	w.ResponseWriter.WriteHeader(status)
}

func (withoutBody) Write(b []byte) (int, error) { return len(b), nil }
