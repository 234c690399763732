package gateway

import (
	"context"
	"net/http"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/dataplane/routing"
	"github.com/holdfast-io/holdfast/dataplane/transaction"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/access"
	"github.com/holdfast-io/holdfast/transport/httpaccess"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// kvRequest is a request for a key. Its handler's goroutine owns it.
type kvRequest struct {
	gateway   *Gateway
	w         *responseWriter
	r         *http.Request
	action    replica.Action
	startedAt time.Time

	key            string
	partition      keyPartition
	query          query
	condition      replica.Condition
	format         entry.Format             // of the value of a PUT
	idempotencyKey string                   // "" if there is none
	role           string                   // of the caller; "" without authorization
	hidesExistence bool                     // the caller must not learn whether the key exists
	transaction    *transaction.Transaction // nil unless the request is one
	deadline       replica.Time             // of each attempt of a GET that waits for a change; 0: query.timeout decides
	mapWait        time.Duration            // how long the request waited for the node's first map
	body           bodyReader               // until the forwarder has its memory

	// valuesRight judges a caller for the values in the response to a batch or a transaction; nil: there are none.
	valuesRight func(*access.Caller) error

	trace            *trace // nil unless the client asked for it
	route            servedRoute
	outcome          outcome
	responseTransfer *transfer // nil unless the value is large
}

// keyPartition is a key's partition when the request arrived. A request does not keep the whole
// map, because a slow client may take long.
type keyPartition struct {
	id    partition.ID
	count int // of partitions in the cluster; 0: the partition is not known yet
	epoch partition.Epoch
	role  []string // of this node, as a header value
}

func (g *Gateway) get(w http.ResponseWriter, r *http.Request) {
	req := kvRequest{gateway: g, w: w.(*responseWriter), r: r, action: replica.Get}
	defer req.finish()
	switch {
	case !req.parse():
	case req.query.wait > 0:
		req.serveWait()
	case req.awaitPartition():
		req.read(false)
	}
}

func (g *Gateway) put(w http.ResponseWriter, r *http.Request) {
	req := kvRequest{gateway: g, w: w.(*responseWriter), r: r, action: replica.Put}
	defer req.finish()
	if !req.prepare() {
		return
	}
	if req.readBody(g.limits.MaxValueBytes) {
		req.serveWrite()
	}
}

// readBody reads the request body. If it returns false, it has sent the response.
func (req *kvRequest) readBody(limit int64) bool {
	req.body = bodyReader{gateway: req.gateway, w: req.w, r: req.r, limit: limit}
	if err := req.body.read(); err != nil {
		req.rejectBody(err)
		return false
	}
	if p, detail := req.authorizeAfterBody(); p != nil {
		req.reject(p, detail)
		return false
	}
	return true
}

// patch changes when a value expires.
func (g *Gateway) patch(w http.ResponseWriter, r *http.Request) {
	req := kvRequest{gateway: g, w: w.(*responseWriter), r: r, action: replica.Touch}
	defer req.finish()
	if !req.prepare() {
		return
	}
	if r.ContentLength != 0 {
		req.reject(&badBody, "a PATCH only changes the ttl and takes no body; use PUT for a new value. Nothing was applied")
		return
	}
	req.serveWrite()
}

func (g *Gateway) delete(w http.ResponseWriter, r *http.Request) {
	req := kvRequest{gateway: g, w: w.(*responseWriter), r: r, action: replica.Delete}
	defer req.finish()
	if req.prepare() {
		req.serveWrite()
	}
}

// finish counts the request and releases its memory. If the handler panicked, the outcome is
// still outcomeFailed.
func (req *kvRequest) finish() {
	req.gateway.requestMemory.release(req.body.reserved)
	req.releaseResponse()
	m, action := req.gateway.metrics, req.action
	if req.query.wait > 0 {
		action = actionWait
	}
	m.requests[action][req.outcome].Inc()
	m.duration[action].Observe(time.Since(req.startedAt).Seconds())
}

// prepare parses the request header and finds the key's partition. If it returns false, it has
// sent the response.
func (req *kvRequest) prepare() bool { return req.parse() && req.awaitPartition() }

// parse parses the request header. If it returns false, it has sent the response.
func (req *kvRequest) parse() bool {
	req.startedAt = time.Now()
	req.trace = newTrace(req.r)
	if p, detail := req.parseHeader(); p != nil {
		req.reject(p, detail)
		return false
	}
	return true
}

// awaitPartition finds the partition of the request's key. It waits for the node's first map. If it
// returns false, it has sent the response.
func (req *kvRequest) awaitPartition() bool {
	if req.partition.count == 0 && req.gateway.backend.Fenced() == nil {
		req.awaitFirstMap()
		if req.hasLostRight() {
			return false
		}
	}
	if err := req.gateway.backend.Fenced(); err != nil {
		req.partition = keyPartition{} // a fenced node has no role
		req.fail(&unavailable, err.Error()+"; the request was not served: send it to another node")
		return false
	}
	if req.partition.count == 0 {
		req.fail(&unavailable, req.gateway.notPlacedReason())
		return false
	}
	return true
}

// parseHeader parses the path, the query and the header fields.
func (req *kvRequest) parseHeader() (p *problem, detail string) {
	if req.key, p = parseKey(req.r, kvPrefix); p != nil {
		return p, ""
	}
	req.findPartition(req.gateway.backend.Map()) // for the headers of an error response too
	if p, detail = req.authorize(); p != nil {
		return p, detail
	}
	if req.query, p, detail = req.gateway.parseQuery(req.r, req.action); p != nil {
		return p, detail
	}
	var ok bool
	if req.condition, ok = parseConditions(req.r); !ok {
		return &badETag, ""
	}
	if req.action == replica.Get {
		return nil, ""
	}
	if p, detail = unsupportedField(req.r, req.action); p != nil {
		return p, detail
	}
	if req.action == replica.Put {
		if req.format, detail = parseFormat(req.r.Header); detail != "" {
			return &badFormat, detail
		}
	}
	if req.idempotencyKey, ok = parseIdempotencyKey(req.r.Header[headerIdempotencyKey]); !ok {
		return &badIdempotencyKey, ""
	}
	return nil, ""
}

// parseJSONHeader parses the query and the header of a request with a JSON body.
func (req *kvRequest) parseJSONHeader() (p *problem, detail string) {
	if req.query, p, detail = req.gateway.parseQuery(req.r, req.action); p != nil {
		return p, detail
	}
	if len(req.r.Header[headerIfMatch])+len(req.r.Header[headerIfNoneMatch]) > 0 {
		return &badCondition, "conditions belong into the body here; leave out If-Match and If-None-Match. Nothing was applied"
	}
	if p, detail = unsupportedField(req.r, req.action); p != nil {
		return p, detail
	}
	var ok bool
	if req.idempotencyKey, ok = parseIdempotencyKey(req.r.Header[headerIdempotencyKey]); !ok {
		return &badIdempotencyKey, ""
	}
	if err := req.gateway.session(req.r).Check((*access.Caller).CheckAnyKey); err != nil { // before the body takes memory
		return denied(err)
	}
	return checkJSONType(req.r)
}

// isRead reports whether the request cannot change anything.
func (req *kvRequest) isRead() bool {
	return req.action == replica.Get || req.transaction != nil && req.transaction.IsReadOnly()
}

// findPartition sets the key's partition if the map has partitions. m may be nil.
func (req *kvRequest) findPartition(m *partition.Map) {
	if m == nil || len(m.Partitions) == 0 {
		return
	}
	id := partition.Of([]byte(req.key), len(m.Partitions))
	c := &m.Partitions[id]
	req.partition = keyPartition{id: id, count: len(m.Partitions), epoch: c.Epoch, role: roleOf(c, req.gateway.backend.Self())}
}

// awaitFirstMap waits for the node's first map, until the request's deadline. A node that has
// just started usually gets it within a moment.
func (req *kvRequest) awaitFirstMap() {
	if req.gateway.backend.Map() == nil {
		req.w.expectLongWait()
		if req.action == replica.Put && req.r.ContentLength != 0 {
			defer pauseBody(req.w, &req.gateway.limits)()
		}
		req.gateway.awaitFirstMap(req.r.Context(), req.query.timeout)
		req.mapWait = time.Since(req.startedAt)
	}
	req.findPartition(req.gateway.backend.Map())
}

// awaitFirstMap waits for the node's first map. After a timeout there is none.
func (g *Gateway) awaitFirstMap(ctx context.Context, timeout time.Duration) {
	if g.backend.Map() != nil || g.backend.Fenced() != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_ = g.backend.WaitMap(ctx, 0) // after an error there may still be a map: it may have arrived in the same moment
}

// read serves a GET or HEAD. It reads a large value in two steps: the first one returns only the size.
// After memory is reserved for the value, the second one returns the value. If mayWait is true and there is
// no change that the client waits for, read returns false without a response.
func (req *kvRequest) read(mayWait bool) (hasResponded bool) {
	f := req.gateway.acquireForwarder(0)
	defer f.finish()
	f.keyBuffer = append(f.keyBuffer[:0], req.key...)
	o := f.add(replica.Operation{
		Action: replica.Get, Partition: req.partition.id, Epoch: req.partition.epoch, Key: f.keyBuffer, MaxValueSize: req.unreservedSize(),
		Deadline: req.deadline,
	})
	req.trace.endPhase(phaseBody)
	for {
		a, ok := req.readLocal(&o.op)
		if ok {
			req.route = routeLocal
		} else if d := req.forward(f); req.hasLostRight() {
			return true
		} else if d.Verdict != routing.Answered {
			req.respondVerdict(d)
			return true
		} else {
			a = d.Answer
		}
		if mayWait && req.mustWait(&a) {
			req.releaseResponse()
			return false
		}
		if !req.needsValue(&a) {
			req.respond(&a)
			return true
		}
		if !req.reserveResponse(a.OmittedSize) {
			req.reject(&overloaded, "")
			return true
		}
		o.op.MaxValueSize = a.OmittedSize
	}
}

// readLocal reads from this node's replica. It returns false if that is not possible at once.
func (req *kvRequest) readLocal(op *replica.Operation) (replica.Answer, bool) {
	if req.query.stale {
		return req.gateway.backend.ReadStale(op)
	}
	return req.gateway.backend.Read(op)
}

// serveWrite serves a PUT, PATCH or DELETE after its body has arrived.
func (req *kvRequest) serveWrite() {
	f := req.gateway.acquireForwarder(req.body.reserved)
	defer f.finish()
	o := f.add(replica.Operation{
		Action: req.action, Partition: req.partition.id, Key: []byte(req.key), Value: req.body.bytes, Condition: req.condition, TTL: req.query.ttl,
		Format: req.format,
	})
	req.body.body = body{} // the forwarder releases its memory
	switch {
	case req.idempotencyKey != "":
		o.op.Idempotency = newIdempotency(req.role, req.idempotencyKey, &o.op)
	case req.hidesExistence:
		hideAbsence(&o.op)
	}
	req.trace.endPhase(phaseBody)
	d := req.forward(f)
	req.respondVerdict(d)
}

// forward sends the operation to the nodes that can serve it, until there is a verdict.
func (req *kvRequest) forward(f *forwarder) *routing.Decision {
	o, now := &f.operations[0], req.gateway.backend.Now()
	if o.op.Deadline == 0 {
		o.op.Deadline = now.Add(req.query.timeout - req.mapWait)
		httpguard.AbortIfPaused(req.r.Context())
	}
	req.w.expectWait(o.op.Deadline.Sub(now) + routing.DeadlineGrace)
	f.trace = req.trace
	f.run(req.r.Context(), now)
	if n := o.request.Attempts(); n > 1 {
		req.gateway.metrics.retries.Add(float64(n - 1))
	}
	if o.target == req.gateway.backend.Self() {
		req.route = routePrimary
	} else {
		req.route = routeForwarded
	}
	if req.r.Context().Err() != nil && httpaccess.LostRight(req.r.Context()) == nil {
		req.gateway.metrics.disconnects.Inc()
	}
	return &o.decision
}
