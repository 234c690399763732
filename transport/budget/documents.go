package budget

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/semaphore"

	"github.com/holdfast-io/holdfast/transport/httpguard"
)

const (
	// maxBuilders is how many requests of one route build their response at a time.
	maxBuilders = 4
	// builderTimeout is how long a request waits for its turn. A builder may itself wait 1.5 s for other servers.
	builderTimeout = 5 * time.Second
	// documentChunk is how many bytes are written at a time, so that the budget sees the client's progress.
	documentChunk = 32 << 10
)

var (
	overloaded = httpguard.ErrorResponse{Status: http.StatusTooManyRequests, Code: "overloaded",
		Detail: "this server is sending too many large responses; retry after Retry-After. Nothing was applied"}
	errNoMemory = errors.New("no memory for the response")
)

// Documents bounds the memory of HTTP responses whose size is known only after they are built, such as the events or
// the RBAC policy. A few requests of each route build their response at a time, and each keeps its turn until the
// result has a reservation. It is safe for concurrent use.
type Documents struct{ budget *Budget }

// NewDocuments returns a limit of size bytes for the responses that clients are reading. A larger response is sent alone.
func NewDocuments(size int64) *Documents {
	unregistered := prometheus.NewGauge(prometheus.GaugeOpts{Name: "unregistered"})
	return &Documents{NewMemory(size, 0, 0, unregistered, unregistered)}
}

// Limit returns a handler that responds with 429 if there is no memory. next must change nothing, because its response
// may be discarded.
func (d *Documents) Limit(next http.HandlerFunc) http.HandlerFunc {
	turns := semaphore.NewWeighted(maxBuilders)
	return func(w http.ResponseWriter, r *http.Request) {
		waiting, cancel := context.WithTimeout(r.Context(), builderTimeout)
		defer cancel()
		if turns.Acquire(waiting, 1) != nil {
			reject(w)
			return
		}

		endTurn := sync.OnceFunc(func() { turns.Release(1) })
		defer endTurn()
		next(&documentWriter{ResponseWriter: w, ctx: r.Context(), budget: d.budget, endTurn: endTurn}, r)
	}
}

func reject(w http.ResponseWriter) {
	w.Header().Del("ETag")
	w.Header().Del("Content-Encoding")
	w.Header().Set("Retry-After", "1")
	overloaded.Write(w)
}

// documentWriter reserves memory for each large write until the client has read it.
type documentWriter struct {
	http.ResponseWriter
	ctx      context.Context
	budget   *Budget
	endTurn  func()
	hasBegun bool  // the status cannot change any more
	err      error // a write has failed, so all later ones fail
}

// Unwrap makes the other methods of the response available to http.ResponseController.
func (w *documentWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// WriteHeader implements http.ResponseWriter.
func (w *documentWriter) WriteHeader(status int) {
	w.hasBegun = true
	w.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (w *documentWriter) Write(b []byte) (written int, _ error) {
	if w.err != nil {
		return 0, w.err
	}
	memory := w.budget.NewReservation()
	defer memory.Release()
	hasMemory := len(b) <= SmallBodySize || memory.Grow(w.ctx, len(b), MemoryTimeout)
	w.endTurn()

	switch {
	case !hasMemory && w.hasBegun:
		panic(http.ErrAbortHandler) // the client must not take a part for the whole response
	case !hasMemory:
		reject(w.ResponseWriter)
		w.err = errNoMemory
	}

	w.hasBegun = true
	stop := func() { _ = http.NewResponseController(w.ResponseWriter).SetWriteDeadline(time.Unix(1, 0)) }
	for n := 0; w.err == nil && written < len(b); written += n {
		memory.BeginClientWait(stop)
		n, w.err = w.ResponseWriter.Write(b[written:min(len(b), written+documentChunk)])
		memory.EndClientWait(n)
	}
	return written, w.err
}
