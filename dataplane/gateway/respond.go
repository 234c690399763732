package gateway

import (
	"fmt"
	"net/http"
	"strconv"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/dataplane/routing"
)

// autoLengthSize is the length up to which net/http sets Content-Length itself.
const autoLengthSize = 1 << 10

// respondVerdict sends the response for a verdict of routing.
func (req *kvRequest) respondVerdict(d *routing.Decision) {
	switch d.Verdict {
	case routing.Answered:
		req.respond(&d.Answer)
	case routing.OutcomeUnknown:
		req.fail(&outcomeUnknown, req.outcomeUnknownDetail(d.Reason))
	default:
		req.fail(&unavailable, req.unavailableDetail(d.Reason))
	}
}

// respond sends the response for a replica's answer.
func (req *kvRequest) respond(a *replica.Answer) {
	if a.Outcome != replica.Overloaded && a.Outcome != replica.DiskFull {
		req.gateway.metrics.served[req.route].Inc()
	}
	if req.transaction != nil && (a.Outcome == replica.Done || a.Outcome == replica.Decided) {
		req.respondTransaction(a)
		return
	}
	switch a.Outcome {
	case replica.Found:
		req.respondFound(a)
	case replica.NotFound:
		req.outcome = outcomeNotFound
		req.respondProblem(&keyNotFound, a, "")
	case replica.PreconditionFailed:
		req.outcome = outcomePrecondition
		req.respondProblem(&preconditionFailed, a, "")
	case replica.Done:
		req.respondWritten(a)
	case replica.InProgress:
		req.reject(&inProgress, "")
	case replica.KeyReused:
		req.reject(&keyReused, "")
	case replica.Overloaded:
		req.reject(&overloaded, "a node with a replica of "+req.partition.id.String()+" is short of memory; try again after Retry-After. Nothing was applied")
	case replica.DiskFull:
		req.reject(&diskFull, "")
	default: // routing returns no other outcome
		req.fail(&unavailable, "")
	}
}

// respondFound responds with the value, or with the result of the request's conditions.
func (req *kvRequest) respondFound(a *replica.Answer) {
	tag := etagOf(a)
	switch status := readStatus(&req.condition, tag); status {
	case http.StatusPreconditionFailed:
		req.outcome = outcomePrecondition
		req.respondProblem(&preconditionFailed, a, "")
		return
	case http.StatusNotModified:
		req.outcome = outcomeNotModified
		h := req.setHeaders(a)
		h[headerETag] = []string{tag.String()}
		req.w.WriteHeader(status)
		return
	}
	req.outcome = outcomeOK
	h := req.setHeaders(a)
	h[headerETag] = []string{tag.String()}
	// For short responses net/http sets the length. A ninth header would make the map grow.
	if size := max(len(a.Value), a.OmittedSize); size > autoLengthSize || req.r.Method == http.MethodHead || req.r.ProtoMajor >= 2 {
		h[headerContentLength] = []string{formatLength(size)}
	}
	setFormat(h, a.Format)
	if a.ExpiresIn > 0 {
		h[headerExpiresIn] = []string{strconv.FormatFloat(a.ExpiresIn.Seconds(), 'f', 3, 64)}
	}
	req.w.WriteHeader(http.StatusOK)
	if req.r.Method != http.MethodHead && !req.writeValue(a.Value) {
		req.outcome = outcomeTruncated
	}
}

// etagOf returns the ETag of the value that an answer is about.
func etagOf(a *replica.Answer) entry.ETag {
	return entry.ETag{Lineage: a.Lineage, Sequence: a.Result.Sequence}
}

// respondWritten responds to an applied write.
func (req *kvRequest) respondWritten(a *replica.Answer) {
	req.outcome = outcomeOK
	h := req.setHeaders(a)
	if req.action == replica.Delete {
		switch h[headerExisted] = valueFalse; {
		case req.hidesExistence:
			h[headerExisted] = valueUnknown
		case a.Result.Existed:
			h[headerExisted] = valueTrue
		}
		req.w.WriteHeader(http.StatusNoContent)
		return
	}
	h[headerETag] = []string{etagOf(a).String()}
	if a.Result.Existed || req.hidesExistence {
		req.w.WriteHeader(http.StatusOK)
		return
	}
	req.w.WriteHeader(http.StatusCreated)
}

// respondJSON responds with a value as JSON.
func (req *kvRequest) respondJSON(value any) {
	req.outcome = outcomeOK
	req.gateway.setConnection(req.w.Header())
	body, h := marshalJSON(value), req.w.Header()
	h[headerCacheControl], h[headerContentType], h[headerContentLength] = noStore, jsonType, []string{formatLength(len(body))}
	if !req.writeValue(body) {
		req.outcome = outcomeTruncated
	}
}

// setHeaders sets the headers of every response for a key.
func (req *kvRequest) setHeaders(a *replica.Answer) http.Header {
	h := req.w.Header()
	h[headerCacheControl] = noStore
	// Caches may keep a value, and ask whether its ETag still holds. They must not answer a wait by themselves.
	if req.action == replica.Get && req.query.wait == 0 {
		h[headerCacheControl] = noCache
	}
	req.gateway.setConnection(h)
	if req.partition.count == 0 {
		h[headerRole] = roleNone
		return h
	}
	h[headerRole] = req.partition.role
	h[headerPartition] = req.gateway.partitionHeader(req.partition.id, req.partition.count)
	if req.trace != nil {
		req.trace.setHeaders(h, req.gateway.backend.Self(), req.partition.role, a)
	}
	return h
}

// setConnection closes the connection after the response if the node is about to stop.
func (g *Gateway) setConnection(h http.Header) {
	if g.keepAlivesDisabled.Load() {
		h[headerConnection] = closeConnection
	}
}

// reject responds to a request that is not valid, or that a node has no room for.
func (req *kvRequest) reject(p *problem, detail string) {
	req.outcome = outcomeRejected
	switch p {
	case &overloaded, &tooManyWatchers:
		req.outcome = outcomeOverloaded
	case &diskFull:
		req.outcome = outcomeDiskFull
	}
	req.respondProblem(p, &replica.Answer{}, detail)
}

// rejectBody responds to a request whose body could not be read.
func (req *kvRequest) rejectBody(err error) {
	p, detail := bodyProblem(err), ""
	if p == &valueTooLarge {
		detail = "the body is too large; the limit is " + strconv.FormatInt(req.body.limit, 10) + " bytes. Nothing was applied"
	}
	req.reject(p, detail)
}

// fail responds to a valid request that got no answer.
func (req *kvRequest) fail(p *problem, detail string) {
	req.outcome = outcomeUnavailable
	if p == &outcomeUnknown {
		req.outcome = outcomeIndeterminate
	}
	req.respondProblem(p, &replica.Answer{}, detail)
}

// respondProblem sends a problem with the headers of a response for a key.
func (req *kvRequest) respondProblem(p *problem, a *replica.Answer, detail string) {
	h := req.setHeaders(a)
	if p == &preconditionFailed && a.Result.Sequence != 0 {
		h[headerETag] = []string{etagOf(a).String()}
	}
	if p == &preconditionFailed && hasWeakTag(req.r.Header[headerIfMatch]) {
		detail = `If-Match has a weak ETag (W/"..."), which never matches (RFC 9110, section 13.1.1); send the ETag without W/. Nothing was applied`
	}
	p.write(req.w, detail)
}

func (req *kvRequest) unavailableDetail(reason routing.Reason) string {
	detail := req.unavailableReason(reason)
	if !req.isRead() {
		detail += "; the write was not applied, and never will be"
	}
	return detail
}

func (req *kvRequest) unavailableReason(reason routing.Reason) string {
	name, timeout := req.partition.id.String(), req.query.timeout.String()
	switch reason {
	case routing.NoMap, routing.NotPlaced:
		return req.gateway.notPlacedReason()
	case routing.NoSuchPartition:
		return "the partition map has no " + name
	case routing.NoPrimary:
		return name + " had no primary within " + timeout
	case routing.Unreachable:
		return "the primary of " + name + " could not be reached within " + timeout
	case routing.ReplicaFailed:
		return "the primary of " + name + " cannot read its storage"
	case routing.Abandoned:
		return req.gateway.abandonReason()
	default:
		return req.primaryFailedReason(name, timeout)
	}
}

// primaryFailedReason says why a reachable primary has not served the request.
func (req *kvRequest) primaryFailedReason(name, timeout string) string {
	if m := req.gateway.backend.Map(); m != nil && !req.isRead() && int(req.partition.id) < len(m.Partitions) {
		if inSync := len(m.Partitions[req.partition.id].Replicas); inSync < m.Settings.MinInSync {
			return fmt.Sprintf("%s accepts no writes: it has %d in-sync replicas and needs %d", name, inSync, m.Settings.MinInSync)
		}
	}
	return "the primary of " + name + " could not serve the request within " + timeout
}

func (req *kvRequest) outcomeUnknownDetail(reason routing.Reason) string {
	detail := outcomeUnknown.detail
	if req.idempotencyKey != "" {
		detail += ", or send the request again with its Idempotency-Key"
	}
	if reason == routing.Abandoned {
		return req.gateway.abandonReason() + "; " + detail
	}
	return detail
}

// abandonReason says why this node gave up a request.
func (g *Gateway) abandonReason() string {
	if err := g.backend.Fenced(); err != nil {
		return err.Error()
	}
	return "this node is shutting down"
}
