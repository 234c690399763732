package gateway

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
)

// kindProblems maps each kind of error to its problem, and thus to an HTTP status.
var kindProblems = map[request.Kind]*problem{
	request.KindUnavailable:      unavailable,
	request.KindOutcomeUnknown:   outcomeUnknown,
	request.KindOverloaded:       overloaded,
	request.KindDiskFull:         diskFull,
	request.KindUnauthenticated:  unauthenticated,
	request.KindPermissionDenied: permissionDenied,
	request.KindRateLimited:      rateLimited,
}

// problemOf returns the problem for an error, or nil if err is nil.
func problemOf(err *request.Error) *problem {
	if err == nil {
		return nil
	}
	p := kindProblems[err.Kind]
	if p == overloaded { // keep the default detail, which mentions Retry-After
		return p
	}
	return p.with(err.Detail)
}

// responseProblem returns the problem for a response that is not a success.
func responseProblem(resp *replica.Response) *problem {
	switch resp.Outcome {
	case replica.NotFound:
		return keyNotFound
	case replica.PreconditionFailed:
		return preconditionFailed
	case replica.InProgress:
		return inProgress
	case replica.KeyReused:
		return keyReused
	case replica.Overloaded:
		return overloaded
	case replica.DiskFull:
		return diskFull
	default: // routing returns no other outcome
		return unavailable
	}
}

// explainFailure returns the result of responseProblem, with details of the request. It also counts the request as
// served, unless it was rejected for lack of memory or disk space.
func (req *keyRequest) explainFailure(resp *replica.Response) *problem {
	p := responseProblem(resp)
	switch p {
	case overloaded:
		return p.withf("a node with a replica of %s is short of memory, or its disk is overloaded; "+
			"retry after Retry-After. Nothing was applied", req.partition.id)
	case diskFull:
		return p
	case preconditionFailed:
		p = req.conditionProblem(resp)
	}

	req.countServed()
	return p
}

// conditionProblem returns the problem for a condition that does not hold, and sets the ETag of the current value.
func (req *keyRequest) conditionProblem(resp *replica.Response) *problem {
	if resp.Result.Sequence != 0 { // the key has a value
		req.w.Header()[headerETag] = []string{etagOf(resp).String()}
	}
	if hasWeakTag(req.r.Header[headerIfMatch]) {
		return preconditionFailed.with(`If-Match has a weak ETag (W/"..."), which never matches ` +
			"(RFC 9110, section 13.1.1); send the ETag without W/. Nothing was applied")
	}
	return preconditionFailed
}

// verdictProblem returns the problem for an operation to which no replica has responded. The verdict of package
// routing tells whether the operation was certainly not applied, or its outcome is unknown.
func (req *keyRequest) verdictProblem(o *request.Forwarded) *problem {
	if o.Decision.Verdict == routing.Unavailable {
		detail := req.gateway.requests.UnavailableReason(o, req.timeout)
		if !request.IsRead(&o.Op) {
			detail += "; the write was not applied, and never will be"
		}
		if o.Decision.Reason == routing.Contended {
			return overloaded.with(detail)
		}
		return unavailable.with(detail)
	}

	detail := o.Blame(outcomeUnknown.detail)
	if len(req.r.Header[headerIdempotencyKey]) > 0 {
		detail += ", or retry the request with its Idempotency-Key"
	}
	if o.Decision.Reason == routing.Abandoned {
		detail = req.gateway.requests.AbandonReason() + "; " + detail
	}
	return outcomeUnknown.with(detail)
}
