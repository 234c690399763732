package httpguard

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
)

// Refusal says why a request is rejected.
type Refusal struct {
	Status int    // is an HTTP status
	Code   string // programs decide by the code, which never changes
	Detail string // people read the detail
}

// WrongPort refuses an HTTP request at a peer port: see transport.Options.HTTPResponse.
var WrongPort = Refusal{http.StatusBadRequest, "wrong-port",
	"this is a peer port, which only nodes and coordinators use; use the HTTP port of the same process: by default 7070 for a node, and 7080 for a coordinator. Nothing was applied"}

// Response returns the refusal as an HTTP/1.1 response (RFC 9112, RFC 9457), for a connection without an
// http.Server. header is one more header field, as in "Holdfast-Node: n1".
func (r Refusal) Response(header string) []byte {
	body, _ := json.Marshal(map[string]any{ // such values always marshal
		"type": "about:blank", "title": http.StatusText(r.Status), "status": r.Status, "code": r.Code, "detail": r.Detail,
	})
	return fmt.Appendf(nil, "HTTP/1.1 %d %s\r\n%s\r\nContent-Type: application/problem+json\r\nContent-Length: %d\r\nConnection: close\r\n\r\n%s",
		r.Status, http.StatusText(r.Status), header, len(body), body)
}

// AllowHeader returns the value of an Allow header: the methods for which hasRoute is true,
// and HEAD if GET is one of them.
func AllowHeader(hasRoute func(method string) bool) string {
	var methods []string
	for _, method := range []string{http.MethodGet, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete} {
		if !hasRoute(method) {
			continue
		}
		methods = append(methods, method)
		if method == http.MethodGet {
			methods = append(methods, http.MethodHead)
		}
	}
	return strings.Join(methods, ", ")
}
