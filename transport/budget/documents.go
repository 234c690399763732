package budget

import (
	"bytes"
	"context"
	"net/http"
	"time"

	"github.com/holdfast-io/holdfast/transport/httpguard"
)

const (
	// minTurns is the number of requests per route that may always build their responses concurrently. A larger
	// budget allows one such turn for every bytesPerTurn.
	minTurns     = 4
	bytesPerTurn = 2 << 20
	// turnTimeout is how long a request waits for a turn. The requests ahead of it may wait 1.5 s for other servers.
	turnTimeout = 5 * time.Second
	// documentChunk is how many bytes are written at a time, so that the budget sees the client's progress.
	documentChunk = 32 << 10
)

var overloaded = httpguard.ErrorResponse{
	Status: http.StatusTooManyRequests,
	Code:   "overloaded",
	Detail: "this server is sending too many large responses; retry after Retry-After. Nothing was applied",
}

// Documents bounds the memory of HTTP responses whose size is known only after they are built, such as the events or
// the RBAC policy. Only a few requests of each route may build their response at a time. This permission, a turn,
// lasts until the memory for the result is reserved. Documents is safe for concurrent use.
type Documents struct{ budget *Budget }

// NewDocuments limits the responses that clients are reading to size bytes in total. A response that is larger than
// that is sent alone. Both functions may be nil; see Budget.IsCongested and Budget.CallerOf.
func NewDocuments(size int64, isCongested func() bool, callerOf func(context.Context) string) *Documents {
	memory := NewMemory(size, 0 /* forSmall */, 0 /* oldestExtra */, unregistered, unregistered)
	memory.IsCongested = isCongested
	memory.CallerOf = callerOf
	return &Documents{memory}
}

// Limit returns a handler that responds with 429 instead of calling next if a request gets no turn in time.
func (d *Documents) Limit(next http.HandlerFunc) http.HandlerFunc {
	turns := NewSlots(max(minTurns, d.budget.size/bytesPerTurn), d.budget.CallerOf)
	return func(w http.ResponseWriter, r *http.Request) {
		endTurn, ok := turns.Acquire(r.Context(), turnTimeout)
		if !ok {
			w.Header().Set("Retry-After", "1")
			overloaded.Write(w)
			return
		}

		defer endTurn()
		next(&documentWriter{ResponseWriter: w, ctx: r.Context(), budget: d.budget, endTurn: endTurn}, r)
	}
}

// documentWriter reserves memory for each large write until the client has read it.
type documentWriter struct {
	http.ResponseWriter
	ctx     context.Context
	budget  *Budget
	endTurn func()
}

// Unwrap makes the other methods of the response available to http.ResponseController.
func (w *documentWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// Write implements http.ResponseWriter. It waits for memory without a time limit. That memory becomes free eventually,
// because the other clients either read their responses, or are stopped for being slow.
func (w *documentWriter) Write(b []byte) (int, error) {
	memory := w.budget.NewReservation()
	defer memory.Release()
	if len(b) > SmallBodySize {
		w.waitForMemory(memory, len(b))
	}
	w.endTurn()

	// A deadline in the past interrupts a blocked write.
	stop := func() { _ = http.NewResponseController(w.ResponseWriter).SetWriteDeadline(time.Unix(1, 0)) }
	client := Client{Clock: httpguard.RequestConn(w.ctx).ClientClock(), Stop: stop}
	written := 0
	for written < len(b) {
		chunk := b[written:min(len(b), written+documentChunk)]
		memory.BeginClientWait(client)
		n, err := w.ResponseWriter.Write(chunk)
		memory.EndClientWait(n)
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

// waitForMemory grows a reservation to size bytes, or aborts the handler if its request ends first.
func (w *documentWriter) waitForMemory(memory *Reservation, size int) {
	for !memory.Grow(w.ctx, size, MemoryTimeout) {
		if w.ctx.Err() != nil {
			panic(http.ErrAbortHandler) // the client must not mistake a partial response for a complete one
		}
	}
}

// Buffered returns a handler that writes the response of next in one piece. Because Limit ends a turn at the first
// write, use it for handlers that hold on to their data while they write, such as the one for Prometheus.
func Buffered(next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		buffered := &bufferedWriter{ResponseWriter: w}
		next.ServeHTTP(buffered, r)
		_, _ = w.Write(buffered.body.Bytes()) // an error means that the client has left
	}
}

// bufferedWriter collects the body of a response, and passes the status and the headers through.
type bufferedWriter struct {
	http.ResponseWriter
	body bytes.Buffer
}

// Write implements http.ResponseWriter.
func (w *bufferedWriter) Write(b []byte) (int, error) { return w.body.Write(b) }
