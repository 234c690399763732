package httpguard

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"sync"
)

// ErrorResponse describes why a request failed.
type ErrorResponse struct {
	Status int    // an HTTP status code
	Code   string // machine-readable; never changes
	Detail string // human-readable explanation
}

// WrongPort rejects an HTTP request at a peer port: see transport.Options.HTTPResponse.
var WrongPort = ErrorResponse{http.StatusBadRequest, "wrong-port",
	"this is a peer port, which only nodes and coordinators use; use the HTTP port of the same process: " +
		"by default 7070 for a node, and 7080 for a coordinator. Nothing was applied"}

// Problem is the body of an error response (RFC 9457).
type Problem struct {
	Type   string `json:"type"`
	Title  string `json:"title"`
	Status int    `json:"status"`
	Code   string `json:"code"`
	Detail string `json:"detail"`
}

// Problem returns the error as the body of a response.
func (r ErrorResponse) Problem() *Problem {
	return &Problem{
		Type:   "about:blank",
		Title:  http.StatusText(r.Status),
		Status: r.Status,
		Code:   r.Code,
		Detail: r.Detail,
	}
}

// Write responds with the error. Nodes and coordinators use this format for all errors.
func (r ErrorResponse) Write(w http.ResponseWriter) {
	body := MarshalJSON(r.Problem())
	h := w.Header()
	h["Cache-Control"] = []string{"no-store"}
	h["Content-Type"] = []string{"application/problem+json"}
	h["Content-Length"] = []string{strconv.Itoa(len(body))}
	if r.Status == http.StatusUnauthorized {
		h["Www-Authenticate"] = []string{`Bearer realm="holdfast"`}
	}

	w.WriteHeader(r.Status)
	_, _ = w.Write(body) // if the write fails, the client has disconnected
}

// Response returns the error as an HTTP/1.1 response (RFC 9112), for a connection without an
// http.Server. header is one more header field, as in "Holdfast-Node: n1".
func (r ErrorResponse) Response(header string) []byte {
	const format = "HTTP/1.1 %d %s\r\n%s\r\n" +
		"Content-Type: application/problem+json\r\nContent-Length: %d\r\nConnection: close\r\n\r\n%s"
	body := MarshalJSON(r.Problem())
	return fmt.Appendf(nil, format, r.Status, http.StatusText(r.Status), header, len(body), body)
}

// MarshalJSON returns the body of a response: a line of JSON. It panics if the value's type cannot be encoded.
func MarshalJSON(value any) []byte {
	var line bytes.Buffer
	encoder := json.NewEncoder(&line)
	encoder.SetEscapeHTML(false) // otherwise some values would grow to six times their size
	if err := encoder.Encode(value); err != nil {
		panic(err)
	}
	return line.Bytes()
}

// ResponseCache keeps a response body that is expensive to encode. The body is encoded once for
// each state, by one request at a time. All readers share the body's memory.
type ResponseCache[State comparable] struct {
	mu    sync.Mutex
	state State
	body  []byte
}

// Get returns the body for a state, calling encode if the cached body belongs to a different one.
// The caller must not modify the body.
func (c *ResponseCache[State]) Get(state State, encode func() []byte) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.body == nil || c.state != state {
		c.body = encode() // encode runs first: if it panics, the old body keeps the old state
		c.state = state
	}
	return c.body
}
