package gateway

import (
	"bytes"
	"errors"
	"io"
	"net/http"
)

// StandbyTransport lets the node of a standby send batches and lists to its own gateway, without a connection or a
// credential. They use the same memory budgets as those of a restore command, and the same check of the restore's ID.
type StandbyTransport struct{ Gateway *Gateway }

// RoundTrip implements http.RoundTripper.
func (t StandbyTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	if r.Body == nil {
		r.Body = http.NoBody
	}
	defer r.Body.Close()

	g := t.Gateway
	response := &bufferedResponse{status: http.StatusOK, header: http.Header{}}
	response.header[headerNode] = g.nodeHeader
	w := newResponseWriter(response, r, g.limits.WriteStallTimeout)
	w.isOwn = true

	switch route := r.Method + " " + r.URL.Path; {
	case r.Header.Get(headerRestore) == "":
		return nil, errors.New("a standby's request lacks the ID of its restore")
	case route == "POST /v1/batch":
		g.batch(w, r)
	case route == "GET /v1/kv":
		g.list(w, r)
	default:
		return nil, errors.New("a standby sends only batches and lists")
	}

	return &http.Response{
		Request:       r,
		StatusCode:    response.status,
		Header:        response.header,
		ContentLength: int64(response.Len()),
		Body:          io.NopCloser(response),
	}, nil
}

// bufferedResponse is an http.ResponseWriter that keeps the response in memory.
type bufferedResponse struct {
	bytes.Buffer
	status int
	header http.Header
}

// Header implements http.ResponseWriter.
func (b *bufferedResponse) Header() http.Header { return b.header }

// WriteHeader implements http.ResponseWriter.
func (b *bufferedResponse) WriteHeader(status int) { b.status = status }

// Flush implements http.Flusher.
func (*bufferedResponse) Flush() {}
