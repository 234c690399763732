package gateway

import (
	"errors"
	"net/http"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
)

// captureHandler returns the handler of the requests of backups. They do not count as requests for keys.
func (g *Gateway) captureHandler(call capture.Call) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		own, ok := w.(*responseWriter)
		if !ok { // the audit log records the status, so the response goes to w
			own = w.(interface{ Unwrap() http.ResponseWriter }).Unwrap().(*responseWriter)
		}
		e := exchange{gateway: g, w: own, r: r, startedAt: time.Now()}
		defer e.releaseBody()
		e.setConnection()
		if p := e.readBody(capture.MaxRequestBytes); p != nil {
			p.write(w)
			return
		}
		switch reply, err := call(r.Context(), e.body.bytes); {
		case errors.Is(err, capture.ErrRejected):
			badBody.with(err.Error()).write(w)
		case err != nil:
			notReady.with(err.Error()).write(w)
		default:
			writeBody(w, []string{"application/octet-stream"}, reply)
		}
	}
}
