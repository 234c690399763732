package gateway

import (
	"errors"
	"net/http"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/capture"
)

// captureHandler returns the handler of the requests of backups. They do not count as requests for keys.
func (g *Gateway) captureHandler(call capture.Call) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		e := exchange{gateway: g, w: w.(*responseWriter), r: r, startedAt: time.Now()}
		defer e.releaseBody()
		if p := e.readBody(capture.MaxRequestBytes); p != nil {
			e.fail(p)
			return
		}
		switch reply, err := call(r.Context(), e.body.bytes); {
		case errors.Is(err, capture.ErrRefused):
			e.fail(badBody.with(err.Error()))
		case err != nil:
			e.fail(notReady.with(err.Error()))
		default:
			e.setConnection()
			writeBody(w, []string{"application/octet-stream"}, reply)
		}
	}
}
