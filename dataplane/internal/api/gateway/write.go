package gateway

import (
	"net/http"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/activity"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// writeRequest is a PUT, a PATCH or a DELETE. A PATCH changes when a value expires.
type writeRequest struct {
	keyRequest
	key            string
	op             replica.Operation
	idempotencyKey string // noIdempotencyKey if the client has sent none
	hidesExistence bool   // the caller must not learn whether the key exists
}

// write returns the handler for a kind of write.
func (g *Gateway) write(method request.Method, action replica.Action) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		req := writeRequest{keyRequest: g.newKeyRequest(w, r, method)}
		req.op.Action = action
		defer req.finish()
		req.fail(req.serve())
	}
}

// serve sends the response, or returns the problem that prevented it.
func (req *writeRequest) serve() *problem {
	if p := req.parseHeader(); p != nil {
		return p
	}
	if p := req.awaitPartitionBeforeBody(); p != nil {
		return p
	}
	if p := req.readValue(); p != nil {
		return p
	}
	if p := req.admitWrite(req.loggedBytes); p != nil {
		return p
	}

	const isRead = false
	activity.Count(req.gateway.requests.Activity, req.key, req.operation(isRead, len(req.op.Value)))

	f := req.gateway.requests.AcquireForwarder(req.handOverBody())
	defer f.Finish()
	op := &f.Add(req.op).Op
	op.Partition = req.partition.id
	op.Key = []byte(req.key)
	switch {
	case req.idempotencyKey != noIdempotencyKey:
		op.Idempotency = newIdempotency(req.session().Principal(), req.idempotencyKey, op)
	case req.hidesExistence:
		alwaysLogDelete(op)
	}

	req.trace.endPhase(phaseBody)
	resp, p := req.forward(f)
	if p != nil {
		return p
	}
	if resp.Outcome != replica.Done {
		return req.explainFailure(resp)
	}

	req.respond(resp)
	return nil
}

// parseHeader parses the path, the query and the header fields, and authorizes the caller.
func (req *writeRequest) parseHeader() (p *problem) {
	if req.key, p = parseKey(req.r, kvPrefix); p != nil {
		return p
	}
	req.lines.setKey(req.key)
	req.findPartition(req.gateway.backend.Map(), req.key) // even an error response names the partition
	if p = req.authorize(); p != nil {
		return p
	}

	q, p := req.gateway.parseQuery(req.r, req.method)
	if p != nil {
		return p
	}
	req.timeout = q.timeout
	req.op.TTL = q.ttl
	req.op.KeepTTL = q.keepTTL

	if req.op.Condition, p = parseConditions(req.r); p != nil {
		return p
	}
	if req.method == request.MethodPut {
		if !hasLength(req.r) {
			return lengthRequired
		}
		if req.op.Format, p = parseFormat(req.r.Header); p != nil {
			return p
		}
	}

	req.idempotencyKey, p = parseIdempotencyKey(req.r.Header)
	return p
}

// authorize checks the caller's permissions. If the caller may not read the key, the response must not reveal
// whether the key exists.
func (req *writeRequest) authorize() *problem {
	if !req.gateway.requiresAuthorization() {
		return nil
	}

	s := req.session()
	verbs := verbsFor(req.op.Action, hasConditionFields(req.r))
	if p := denied(s.CheckKey(verbs, req.key)); p != nil {
		return p
	}

	if !s.MayRead(req.key) {
		req.hidesExistence = true
		req.trace = nil // the trace lists replicas only if a DELETE was stored, which could reveal that the key existed
	}
	return nil
}

// awaitPartitionBeforeBody finds the key's partition. If the node has to wait for its first map, that time does not
// count against the deadline of the unread body.
func (req *writeRequest) awaitPartitionBeforeBody() *problem {
	if !req.partition.isKnown() && req.r.ContentLength != 0 {
		resume := req.pauseBody()
		defer resume()
	}
	return req.awaitPartition(req.key)
}

// readValue reads the body of a PUT.
func (req *writeRequest) readValue() *problem {
	if req.method != request.MethodPut {
		return nil
	}
	if p := req.readBody(req.gateway.limits.MaxValueBytes); p != nil {
		return p
	}
	req.op.Value = req.body.bytes
	if err := checkCollection(req.op.Format, req.op.Value); err != nil {
		return badFormat.withf("%v. Nothing was applied", err)
	}
	return req.authorize() // readBody has renewed the permissions if the body was slow
}

// respond sends the response to a write that was applied.
func (req *writeRequest) respond(resp *replica.Response) {
	req.countServed()
	req.outcome = request.OutcomeOK
	h := req.setHeaders(resp)

	if req.method == request.MethodDelete {
		switch {
		case req.hidesExistence:
			h[headerExisted] = valueUnknown
		case resp.Result.Existed:
			h[headerExisted] = valueTrue
		default:
			h[headerExisted] = valueFalse
		}
		req.w.WriteHeader(http.StatusNoContent)
		return
	}

	h[headerETag] = []string{etagOf(resp).String()}
	if resp.Result.Existed || req.hidesExistence { // status 201 would reveal that the key did not exist
		req.w.WriteHeader(http.StatusOK)
		return
	}
	req.w.WriteHeader(http.StatusCreated)
}
