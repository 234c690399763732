package gateway

import (
	"fmt"
	"net/http"
	"strings"
	"unicode/utf8"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/transport/httpguard"
	"github.com/holdfast-io/holdfast/transport/problemcode"
)

// problem is the error of a request, and its response (RFC 9457). Clients rely on the code, which never changes.
// The detail explains what was wrong and how to correct it. A problem is immutable.
//
// Functions return *problem and not error, so that the compiler rejects an error without a status.
type problem struct {
	status     int
	code       string
	detail     string
	retryable  bool   // the request was not applied and may succeed soon, so the response includes Retry-After
	retryAfter string // the value of that header, if it is not one second
}

func newProblem(status int, code, detail string) *problem {
	return &problem{status: status, code: code, detail: detail}
}

func newRetryableProblem(status int, code, detail string) *problem {
	return &problem{status: status, code: code, detail: detail, retryable: true}
}

// These are the problems of the HTTP interface, with their default details. docs/reference/http-api.md describes them.
var (
	// The request is malformed.
	emptyKey = newProblem(400, "empty-key",
		"the path has no key; append one of 1 to 1024 bytes")
	keyTooLong = newProblem(400, "key-too-long",
		"the key is too long; the limit is 1024 bytes after percent-decoding")
	badTimeout = newProblem(400, "bad-timeout",
		"the timeout is not valid; use a duration such as 500ms or 5s")
	badConsistency = newProblem(400, "bad-consistency",
		"the consistency is not valid; use linearizable or, for GET and HEAD, stale")
	badParameter = newProblem(400, "bad-parameter",
		"the query is not valid; use timeout, consistency and ttl")
	badDelimiter = newProblem(400, "bad-delimiter",
		"the delimiter is not valid; use 1 to 64 bytes")
	badLimit = newProblem(400, "bad-limit",
		"the limit is not valid; use 1 to 10000")
	badCursor = newProblem(400, "bad-cursor",
		"this is not the cursor of a watch; leave it out to begin again")
	badOperation = newProblem(400, "bad-operation",
		"an operation is not valid. Nothing was applied")
	tooManyOperations = newProblem(400, "too-many-operations",
		"the request has too many operations; the limit is 1000 for a batch, and 4096 for each list of a transaction. "+
			"Nothing was applied")
	duplicateKey = newProblem(400, "duplicate-key",
		"two operations have the same key. Nothing was applied")
	getInWritingBranch = newProblem(400, "get-in-writing-branch",
		"a branch of a transaction either reads or writes, "+
			"because results of writes are remembered and must be small. Nothing was applied")
	confirmationNeeded = newProblem(400, "confirmation-needed",
		"without a prefix, this deletes all keys; add confirm=all if you mean that. Nothing was applied")
	badETag = newProblem(400, "bad-etag",
		`the condition is not valid; use * or ETags in quotes, as in If-Match: "0badcafe-17"`)
	badTTL = newProblem(400, "bad-ttl",
		"the ttl is not valid; use a duration from 1ms to 3660d in whole milliseconds, with PUT and PATCH only")
	badFormat = newProblem(400, "bad-format",
		"the Content-Type or Content-Encoding is not valid. Nothing was applied")
	badIdempotencyKey = newProblem(400, "bad-idempotency-key",
		"the Idempotency-Key is not valid; send one key of 1 to 255 printable ASCII characters")
	badPartition = newProblem(400, "bad-partition",
		"the partition is not valid; use a number, or a name such as partition-5")
	badBody = newProblem(400, "bad-body",
		"the body is incomplete or not valid chunked encoding; send the whole value. Nothing was applied")

	// The request was rejected for another reason.
	unauthenticated = newProblem(401, "unauthenticated",
		"this needs a token or a client certificate")
	permissionDenied = newProblem(403, "permission-denied",
		"the caller lacks a permission")
	notLocal = newProblem(403, "local-only",
		"this command is accepted only from the node's own machine; run it there")
	keyNotFound = newProblem(404, problemcode.KeyNotFound,
		"the key has no value")
	routeNotFound = newProblem(404, problemcode.NoSuchRoute,
		"there is no such path; keys are at /v1/kv/{key}")
	noSuchPartition = newProblem(404, "no-such-partition",
		"the cluster has no such partition")
	bodyTimeout = newProblem(408, "request-timeout",
		"the body arrived too slowly or not at all; retry the request. Nothing was applied")
	inProgress = newRetryableProblem(409, "in-progress",
		"another request with this Idempotency-Key is in progress and may be applied; "+
			"retry this one to get the result")
	lengthRequired = newProblem(411, "length-required",
		"the value has no length; send Content-Length, 0 for an empty value, or Transfer-Encoding: chunked. "+
			"Nothing was applied")
	preconditionFailed = newProblem(412, "precondition-failed",
		"the key's current state does not meet the condition; nothing was applied")
	valueTooLarge = newProblem(413, "value-too-large",
		"the value is too large; nothing was applied")
	responseTooLarge = newProblem(413, "response-too-large",
		"the values do not fit into one response; read them one by one")
	keyReused = newProblem(422, problemcode.IdempotencyKeyReused,
		"this Idempotency-Key belongs to a request with another method, key, body, format, condition or ttl; "+
			"use a new one. Nothing was applied")
	notAnInteger = newProblem(422, "not-an-integer",
		"the value is not a decimal number. Nothing was applied")
	integerOverflow = newProblem(422, "integer-overflow",
		"the sum does not fit into 64 bits. Nothing was applied")

	// The node or the cluster cannot serve the request now.
	overloaded = newRetryableProblem(429, "overloaded",
		"this node has no memory left for the request; retry after Retry-After. Nothing was applied")
	rateLimited = newRetryableProblem(429, "rate-limited",
		"you exceed a rate limit of your role; retry after Retry-After. Nothing was applied")
	tooManyWatchers = newRetryableProblem(429, "too-many-watchers",
		"this node has reached its limit of watches, or you have used up your share of them, "+
			"which is at most 32 with a signed token; end some, or use another node")
	diskFailed = newProblem(500, "disk-failed",
		"the node cannot read or change its data directory")
	unavailable = newRetryableProblem(503, problemcode.Unavailable,
		"the request could not be served in time; it was not applied, and never will be")
	notReady = newRetryableProblem(503, problemcode.NotReady,
		"this node is not ready")
	notInSync = newRetryableProblem(503, "not-in-sync",
		"another node must not be stopped now")
	outcomeUnknown = newProblem(504, "outcome-unknown",
		request.ErrOutcomeUnknown.Detail)
	diskFull = newRetryableProblem(507, "disk-full",
		request.ErrDiskFull.Detail)
)

// Error implements error.
func (p *problem) Error() string { return p.code + ": " + p.detail }

// with returns the same problem with a more specific detail.
func (p *problem) with(detail string) *problem {
	specific := *p
	specific.detail = detail
	return &specific
}

// withf is like with, but formats the detail.
func (p *problem) withf(format string, args ...any) *problem {
	return p.with(fmt.Sprintf(format, args...))
}

// outcome returns the metric label for a request that ends with the problem.
func (p *problem) outcome() request.Outcome {
	if p.code == rateLimited.code { // one eager caller must not make the node look overloaded
		return request.OutcomeRejected
	}
	return outcomeOf(p.status)
}

// outcomeOf returns the metric label for the status of a problem, or of an operation in a batch.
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
	switch {
	case p.retryAfter != "":
		w.Header().Set(headerRetryAfter, p.retryAfter)
	case p.retryable:
		w.Header()[headerRetryAfter] = oneSecond
	}
	p.errorResponse().Write(w)
}

// quoteInput quotes client input for an error message. It truncates long input, and replaces characters that are
// not safe in a terminal.
func quoteInput(s string) string {
	const maxLength = 64
	isTruncated := len(s) > maxLength
	if isTruncated {
		s = s[:maxLength]
	}

	s = strings.Map(func(c rune) rune {
		isControl := c < ' ' || c == 0x7f
		if isControl || c == '"' || c == utf8.RuneError {
			return '?'
		}
		return c
	}, s)
	if isTruncated {
		s += "..."
	}
	return `"` + s + `"`
}
