// Package load sends requests to HTTP key-value servers and measures them. scripts/bench/measure
// runs the package on the machine of the servers, so the load must use little CPU time.
//
// The package writes requests itself, and parses responses with net/http. A small request at 64
// connections costs 27 µs of CPU time. net/http's client would need 54 µs, fasthttp's
// messages 23 µs, and an epoll loop 18 µs. A Holdfast cluster spends 30 µs on a GET and
// 120 µs on a PUT.
package load

import (
	"errors"
	"io"
	"os"
	"strings"
)

// Result is what a run measured.
type Result struct {
	Round
	Errors map[string]uint64 // failed requests by reason: "status 503", "timeout"
}

// Failed returns how many requests failed.
func (r *Result) Failed() (n uint64) {
	for _, count := range r.Errors {
		n += count
	}
	return n
}

// reason shortens an error, so that equal ones are counted together.
func reason(err error) string {
	text := err.Error()
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return "timeout"
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return "connection closed"
	}
	return strings.TrimSpace(text[strings.LastIndex(text, ": ")+1:])
}
