package gateway

import (
	"net/http"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// problem is the error of a request, and its response (RFC 9457). Clients decide by the code, which never
// changes. The detail says what was wrong and what would be right. A problem is immutable.
//
// Functions return *problem and not error, so that the compiler rejects an error without a status.
type problem struct {
	status    int
	code      string
	detail    string
	retryable bool // the response has Retry-After: the request was not applied, and may succeed in a moment
}

// These are all problems of the HTTP interface, with their default details. docs/reference/http-api.md describes them.
var (
	emptyKey           = &problem{400, "empty-key", "the path has no key; append one of 1 to 1024 bytes", false}
	keyTooLong         = &problem{400, "key-too-long", "the key is too long; it may have 1024 bytes after percent-decoding", false}
	badTimeout         = &problem{400, "bad-timeout", "the timeout is not valid; use a duration such as 500ms or 5s", false}
	badConsistency     = &problem{400, "bad-consistency", "the consistency is not valid; use linearizable or, for GET and HEAD, stale", false}
	badParameter       = &problem{400, "bad-parameter", "the query is not valid; use timeout, consistency and ttl", false}
	badDelimiter       = &problem{400, "bad-delimiter", "the delimiter is not valid; use 1 to 64 bytes", false}
	badLimit           = &problem{400, "bad-limit", "the limit is not valid; use 1 to 10000", false}
	badCursor          = &problem{400, "bad-cursor", "this is not the cursor of a watch; leave it out to begin again", false}
	badOperation       = &problem{400, "bad-operation", "an operation is not valid. Nothing was applied", false}
	tooManyOperations  = &problem{400, "too-many-operations", "the request has too many operations; a batch may have 1000, and each list of a transaction 4096. Nothing was applied", false}
	duplicateKey       = &problem{400, "duplicate-key", "two operations have the same key. Nothing was applied", false}
	getInWritingBranch = &problem{400, "get-in-writing-branch", "a branch of a transaction either reads or writes, because results of writes are remembered and must be small. Nothing was applied", false}
	confirmationNeeded = &problem{400, "confirmation-needed", "without a prefix, this deletes all keys; add confirm=all if you mean that. Nothing was applied", false}
	badETag            = &problem{400, "bad-etag", `the condition is not valid; use * or ETags in quotes, as in If-Match: "0badcafe-17"`, false}
	badTTL             = &problem{400, "bad-ttl", "the ttl is not valid; use a duration from 1ms to 3660d in whole milliseconds, with PUT and PATCH only", false}
	badFormat          = &problem{400, "bad-format", "the Content-Type or Content-Encoding is not valid. Nothing was applied", false}
	badIdempotencyKey  = &problem{400, "bad-idempotency-key", "the Idempotency-Key is not valid; send one key of 1 to 255 printable ASCII characters", false}
	unauthenticated    = &problem{401, "unauthenticated", "this needs a token or a client certificate", false}
	permissionDenied   = &problem{403, "permission-denied", "the caller lacks a permission", false}
	inProgress         = &problem{409, "in-progress", "another request with this Idempotency-Key is in progress and may be applied; retry this one to get the result", true}
	keyReused          = &problem{422, "idempotency-key-reused", "this Idempotency-Key belongs to a request with another method, key, body, format, condition or ttl; use a new one. Nothing was applied", false}
	notAnInteger       = &problem{422, "not-an-integer", "the value is not a decimal number. Nothing was applied", false}
	integerOverflow    = &problem{422, "integer-overflow", "the sum does not fit into 64 bits. Nothing was applied", false}
	badPartition       = &problem{400, "bad-partition", "the partition is not valid; use a number, or a name such as partition-5", false}
	notLocal           = &problem{403, "local-only", "this command is accepted only from the node's own machine; run it there", false}
	keyNotFound        = &problem{404, "key-not-found", "the key has no value", false}
	routeNotFound      = &problem{404, "no-such-route", "there is no such path; keys are at /v1/kv/{key}", false}
	noSuchPartition    = &problem{404, "no-such-partition", "the cluster has no such partition", false}
	bodyTimeout        = &problem{408, "request-timeout", "the body arrived too slowly or not at all; retry the request. Nothing was applied", false}
	badBody            = &problem{400, "bad-body", "the body is incomplete or not valid chunked encoding; send the whole value. Nothing was applied", false}
	lengthRequired     = &problem{411, "length-required", "the value has no length; send Content-Length, 0 for an empty value, or Transfer-Encoding: chunked. Nothing was applied", false}
	preconditionFailed = &problem{412, "precondition-failed", "the key's current state does not meet the condition; nothing was applied", false}
	valueTooLarge      = &problem{413, "value-too-large", "the value is too large; nothing was applied", false}
	responseTooLarge   = &problem{413, "response-too-large", "the values do not fit into one response; read them one by one", false}
	overloaded         = &problem{429, "overloaded", "this node has no memory left for the request; retry after Retry-After. Nothing was applied", true}
	tooManyWatchers    = &problem{429, "too-many-watchers", "this node has as many watches as it may have, or your address has as many as are still free; use another node", true}
	diskFailed         = &problem{500, "disk-failed", "the node cannot read or change its data directory", false}
	unavailable        = &problem{503, "unavailable", "the request could not be served in time; it was not applied, and never will be", true}
	notReady           = &problem{503, "not-ready", "this node is not ready", true}
	notInSync          = &problem{503, "not-in-sync", "another node must not be stopped now", true}
	diskFull           = &problem{507, "disk-full", request.ErrDiskFull.Detail, true}
	outcomeUnknown     = &problem{504, "outcome-unknown", request.ErrOutcomeUnknown.Detail, false}
)

// Error implements error.
func (p *problem) Error() string { return p.code + ": " + p.detail }

// with returns the same problem with a more specific detail.
func (p *problem) with(detail string) *problem {
	specific := *p
	specific.detail = detail
	return &specific
}

// outcome returns the label of the metrics for a request that ends with the problem.
func (p *problem) outcome() request.Outcome { return outcomeOf(p.status) }

// outcomeOf returns the label of the metrics for a problem's status, or for the status of an operation of a batch.
func outcomeOf(status int) request.Outcome {
	switch status {
	case http.StatusOK:
		return request.OutcomeOK
	case http.StatusNotModified:
		return request.OutcomeNotModified
	case http.StatusNotFound:
		return request.OutcomeNotFound
	case http.StatusPreconditionFailed:
		return request.OutcomePrecondition
	case http.StatusTooManyRequests:
		return request.OutcomeOverloaded
	case http.StatusServiceUnavailable:
		return request.OutcomeUnavailable
	case http.StatusGatewayTimeout:
		return request.OutcomeUnknown
	case http.StatusInsufficientStorage:
		return request.OutcomeDiskFull
	}
	return request.OutcomeRejected
}

// errorResponse returns the problem in the format that nodes and coordinators share.
func (p *problem) errorResponse() httpguard.ErrorResponse {
	return httpguard.ErrorResponse{Status: p.status, Code: p.code, Detail: p.detail}
}

// write sends the response.
func (p *problem) write(w http.ResponseWriter) {
	if p.retryable {
		w.Header()[headerRetryAfter] = oneSecond
	}
	p.errorResponse().Write(w)
}

// quoteInput quotes client input for an error message. quoteInput shortens the input and replaces
// characters that are not safe in a terminal.
func quoteInput(s string) string {
	const maxLength = 64
	cut := len(s) > maxLength
	if cut {
		s = s[:maxLength]
	}
	s = strings.Map(func(c rune) rune {
		if c < ' ' || c == 0x7f || c == '"' || c == '\ufffd' {
			return '?'
		}
		return c
	}, s)
	if cut {
		s += "..."
	}
	return `"` + s + `"`
}
