package gateway

import (
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
)

// captureHandler returns the handler for the requests that backups send. These do not count as requests for keys.
func (g *Gateway) captureHandler(call capture.Call) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		e := exchange{gateway: g, w: ownWriter(w), r: r, startedAt: time.Now()}
		defer e.releaseBody()

		e.setConnectionHeader()
		if p := e.readBody(capture.MaxRequestBytes); p != nil {
			p.write(w)
			return
		}

		switch reply, err := call(r.Context(), e.body.bytes); {
		case errors.Is(err, capture.ErrRejected):
			badBody.with(strings.TrimPrefix(err.Error(), capture.ErrRejected.Error()+": ")).write(w) // the caller adds that
		case err != nil:
			notReady.with(err.Error()).write(w)
		default:
			writeBody(w, []string{"application/octet-stream"}, reply)
		}
	}
}

// ownWriter unwraps the writers of the audit log and the memory limit, and returns the gateway's own. The response
// must still be written to the outermost writer.
func ownWriter(w http.ResponseWriter) *responseWriter {
	for {
		if own, ok := w.(*responseWriter); ok {
			return own
		}
		w = w.(interface{ Unwrap() http.ResponseWriter }).Unwrap()
	}
}
