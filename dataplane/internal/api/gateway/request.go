package gateway

import (
	"context"
	"net/http"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/activity"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/budget"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// exchange is the state common to all kinds of requests for keys: the request, its response, and the memory
// reserved for both. It is owned by the handler's goroutine.
type exchange struct {
	gateway   *Gateway
	w         *responseWriter
	r         *http.Request
	method    request.Method
	startedAt time.Time
	outcome   request.Outcome
	lines     *requestLines // nil while the request log is off

	timeout time.Duration // how long the request may wait for the cluster
	mapWait time.Duration // how long the request has waited for the node's first map

	body     body             // the exchange holds the body's memory until a forwarder takes it
	transfer *budget.Transfer // the memory reserved for the response; see hasResponseMemory

	hasUnreadBody   bool   // a long body was rejected for lack of memory
	leaveTouchQueue func() // nil unless awaitEarlierTouches has succeeded
}

// newExchange begins a request. The caller must defer finish, and w must be the writer that serveHTTP received.
func (g *Gateway) newExchange(w http.ResponseWriter, r *http.Request, method request.Method) exchange {
	return exchange{
		gateway:   g,
		w:         w.(*responseWriter),
		r:         r,
		method:    method,
		startedAt: time.Now(),
		lines:     g.newRequestLines(),
		timeout:   g.limits.DefaultTimeout,
	}
}

// finish counts the request and releases its memory. If the handler has panicked, the outcome still has its zero
// value, request.OutcomeFailed.
func (e *exchange) finish() {
	if e.leaveTouchQueue != nil {
		e.leaveTouchQueue()
	}
	defer e.discardBody() // this runs last, because it may wait for the client
	e.releaseBody()
	e.releaseResponse()
	e.writeLog()

	if e.outcome.IsFailure() && e.isCancelled() {
		e.gateway.requests.Metrics.CountCancelled(e.method, e.outcome, time.Since(e.startedAt))
		return
	}
	e.gateway.requests.Metrics.CountRequest(e.method, e.outcome, time.Since(e.startedAt))
}

// minClientTimeout is the shortest wait after which a client that disconnects is taken to have timed out.
const minClientTimeout = 500 * time.Millisecond

// isCancelled reports whether the client has disconnected because it does not need the response any more, rather than
// because it has timed out. Watches and GETs that wait are expected to take long, so they never count as timed out.
func (e *exchange) isCancelled() bool {
	isOpenEnded := e.method == request.MethodWait || e.method == request.MethodWatch
	hasDisconnected := e.r.Context().Err() != nil
	return hasDisconnected && (isOpenEnded || time.Since(e.startedAt) < minClientTimeout)
}

// fail responds with a problem, unless p is nil.
func (e *exchange) fail(p *problem) {
	if p == nil {
		return
	}
	if detail := e.visibleDetail(p.code, p.detail); detail != p.detail {
		p = p.with(detail)
	}

	e.outcome = p.outcome()
	e.setConnectionHeader()
	p.write(e.w)
}

// setConnectionHeader asks to close the connection after the response if the client should choose a node again: this
// node is about to stop, it cannot serve any key, or the connection is too old.
func (e *exchange) setConnectionHeader() {
	lifetime, _ := e.r.Context().Value(lifetimeKey{}).(request.Lifetime)
	switch h := e.w.Header(); {
	case e.gateway.keepAlivesDisabled.Load() || e.gateway.requests.ServesNoKey():
		h[headerConnection] = closeConnection
	case lifetime.IsOver():
		h[headerConnection] = closeConnection
		h.Set(headerCloseReason, endMaxAge.reason) // otherwise the Go client would avoid this node
	}
}

// respondJSON responds with the JSON that write produces from about size bytes of data. Only a short response
// carries a Content-Length, because a long one is sent while it is being encoded.
func (e *exchange) respondJSON(size int, write func(*jsonWriter)) {
	e.setConnectionHeader()
	h := e.w.Header()
	h[headerCacheControl] = noStore
	h[headerContentType] = jsonType
	e.beginSending()

	hasSent := false
	w := newJSONWriter(size, func(part []byte) error {
		hasSent = true
		return e.send(part)
	})
	write(w)
	if !hasSent {
		h[headerContentLength] = []string{formatLength(len(w.buffer))}
	}
	w.flush()
	e.setOutcome(w.err)
}

// sendBody sends the whole body of a successful response, and records the outcome.
func (e *exchange) sendBody(body []byte) {
	e.beginSending()
	e.setOutcome(e.send(body))
}

// setOutcome records the result of writing a successful response. After an error, the client sees a truncated body
// and a closed connection.
func (e *exchange) setOutcome(err error) {
	e.outcome = request.OutcomeOK
	if err != nil {
		e.outcome = request.OutcomeTruncated
	}
}

// awaitMap returns the newest map, provided that its partitions have been assigned to nodes. A node that has just
// started usually receives its first map within a moment, so awaitMap waits for it until the request times out. A
// fenced node, which another process has replaced, must not serve with any map, so it does not wait.
func (e *exchange) awaitMap() (*partition.Map, *problem) {
	backend := e.gateway.backend
	if backend.Map() == nil && backend.Fenced() == nil {
		e.w.expectLongWait()
		ctx, cancel := context.WithTimeout(e.r.Context(), e.timeout)
		defer cancel()

		began := time.Now()
		const anyVersion = 0
		_ = backend.WaitMap(ctx, anyVersion) // servingMap decides, because a map may arrive along with an error
		e.mapWait = time.Since(began)
		if p := lostPermission(ctx); p != nil {
			return nil, p
		}
	}
	return e.servingMap()
}

// newDeadline returns the deadline for operations that begin now. It aborts the handler if the process has been
// paused, because the request may then be arbitrarily old.
func (e *exchange) newDeadline(now replica.Time) replica.Time {
	httpguard.AbortIfPaused(e.r.Context())
	return now.Add(e.timeout - e.mapWait)
}

// keyRequest is a request that one partition serves: a read, a write or a transaction.
type keyRequest struct {
	exchange
	partition keyPartition
	deadline  replica.Time // deadlineNotSet until the first attempt
	route     request.Route
	trace     *trace // nil unless the client asked for one
}

// deadlineNotSet is the zero value of keyRequest.deadline.
const deadlineNotSet replica.Time = 0

// keyPartition describes a key's partition at the time the request arrived. The request does not refer to the map
// itself, which a slow client would keep in memory for a long time.
type keyPartition struct {
	id    partition.ID
	count int // the number of partitions in the cluster
	epoch partition.Epoch
	role  []string // this node's role, as a header value
}

// isKnown reports whether findPartition has found the partition.
func (p *keyPartition) isKnown() bool { return p.count > 0 }

func (g *Gateway) newKeyRequest(w http.ResponseWriter, r *http.Request, method request.Method) keyRequest {
	return keyRequest{exchange: g.newExchange(w, r, method), trace: newTrace(r)}
}

// findPartition looks up the key's partition in m. It leaves the partition unknown if m is nil or empty, or if a
// restore blocks the request.
func (req *keyRequest) findPartition(m *partition.Map, key string) {
	if m == nil || len(m.Partitions) == 0 {
		return
	}
	if m.BlocksClients() && req.checkRestore(m) != nil {
		return
	}

	id := partition.OfString(key, len(m.Partitions))
	config := &m.Partitions[id]
	req.partition = keyPartition{
		id:    id,
		count: len(m.Partitions),
		epoch: config.Epoch,
		role:  roleOf(config, req.gateway.backend.Self()),
	}
}

// awaitPartition finds a key's partition, unless the request knows it already. A fenced node serves nothing.
func (req *keyRequest) awaitPartition(key string) *problem {
	if req.partition.isKnown() && req.gateway.backend.Fenced() == nil {
		return nil
	}

	req.partition = keyPartition{} // a fenced node has no role
	m, p := req.awaitMap()
	if p != nil {
		return p
	}
	req.findPartition(m, key)
	return nil
}

// forward sends the forwarder's only operation to the nodes that can serve it, and retries until one responds or the
// forwarder gives up. The response is valid only until f.Finish.
func (req *keyRequest) forward(f *request.Forwarder) (*replica.Response, *problem) {
	g := req.gateway
	ctx := req.r.Context()
	o := &f.Operations[0]
	now := g.backend.Now()
	o.Op.Deadline = req.prepareToWait(now)
	if req.trace != nil {
		f.Tracer = req.trace
	}

	f.Run(ctx, now)
	g.requests.Metrics.CountRetries(o)
	req.route = g.requests.RouteOf(o)
	req.lines.setServer(o.Target())
	if ctx.Err() != nil && lostPermission(ctx) == nil {
		g.metrics.disconnects.Inc()
	}

	if o.Decision.Verdict != routing.Responded {
		return nil, req.verdictProblem(o)
	}
	return &o.Decision.Response, nil
}

// prepareToWait returns the request's deadline, which the first call sets. It also keeps the connection's write
// deadline from passing before then.
func (req *keyRequest) prepareToWait(now replica.Time) replica.Time {
	if req.deadline == deadlineNotSet {
		req.deadline = req.newDeadline(now)
	}
	req.w.expectWait(req.deadline.Sub(now) + routing.DeadlineGrace)
	return req.deadline
}

// operation describes an operation of the request for the load statistics.
func (req *keyRequest) operation(isRead bool, valueBytes int) activity.Operation {
	return activity.Operation{
		Partition:  req.partition.id,
		Partitions: req.partition.count,
		IsRead:     isRead,
		ValueBytes: valueBytes,
		From:       req.r.RemoteAddr,
	}
}

// countServed counts a request that a replica has responded to.
func (req *keyRequest) countServed() { req.gateway.requests.Metrics.CountServed(req.route) }

// fail responds with a problem and the headers of a response for a key, unless p is nil.
func (req *keyRequest) fail(p *problem) {
	if p != nil {
		req.setHeaders(&replica.Response{})
		req.exchange.fail(p)
	}
}

// setHeaders sets the headers of every response for a key.
func (req *keyRequest) setHeaders(resp *replica.Response) http.Header {
	h := req.w.Header()
	h[headerCacheControl] = noStore
	req.setConnectionHeader()
	if !req.partition.isKnown() {
		h[headerRole] = roleNone
		return h
	}

	h[headerRole] = req.partition.role
	h[headerPartition] = req.gateway.partitionHeader(req.partition.id, req.partition.count)
	req.trace.setHeaders(h, req.gateway.backend.Self(), req.partition.role, resp)
	return h
}

// etagOf returns the ETag of the value that a response is about.
func etagOf(resp *replica.Response) entry.ETag {
	return entry.ETag{Lineage: resp.Lineage, Sequence: resp.Result.Sequence}
}

// roleOf returns the Holdfast-Role header of a node for a partition.
func roleOf(c *partition.Configuration, node partition.NodeID) []string {
	switch {
	case c.Primary == node:
		return rolePrimary
	case c.InSync(node):
		return roleReplica
	}
	return roleNone
}

// partitionHeader returns the Holdfast-Partition header of a partition. The first call builds the headers of all
// partitions, so that later requests allocate nothing.
func (g *Gateway) partitionHeader(id partition.ID, partitions int) []string {
	if names := g.partitionHeaders.Load(); names != nil && int(id) < len(*names) {
		return (*names)[id]
	}

	names := make([][]string, partitions)
	for i := range names {
		names[i] = []string{partition.ID(i).String()}
	}
	g.partitionHeaders.Store(&names)
	return names[id]
}
