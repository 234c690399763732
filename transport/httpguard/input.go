package httpguard

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// Input declares which parts of a request a handler reads. The zero value describes a handler that reads only the path.
type Input struct {
	Parameters  []string // query parameters; only a name that ends with [] may be repeated
	ParsesQuery bool     // the handler itself rejects unknown and repeated parameters
	Headers     []string // header fields that the handler honours and checkField must accept, in canonical form
	HasBody     bool     // the handler reads the body
	// Reject, if set, sends the response to a request with undeclared input. The default is ErrorResponse.Write.
	Reject func(http.ResponseWriter, *http.Request, *ErrorResponse)
}

// Restrict returns a handler that rejects a request if next would ignore a part of it.
func (in Input) Restrict(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		switch rejection := in.check(r); {
		case rejection == nil:
			next(w, r)
		case in.Reject != nil:
			in.Reject(w, r, rejection)
		default:
			rejection.Write(w)
		}
	}
}

// check returns the rejection of a request with an undeclared header field, body or parameter, and nil otherwise.
func (in Input) check(r *http.Request) *ErrorResponse {
	for name, lines := range r.Header { // one iteration is a third faster than a lookup of each field
		if rejection := in.checkField(r, name, lines); rejection != nil {
			return rejection
		}
	}

	if !in.HasBody && probeBody(r) {
		return badBody.withDetail("a " + r.Method + " of this path takes no body; leave it out")
	}
	if in.ParsesQuery || r.URL.RawQuery == "" {
		return nil
	}
	return in.checkQuery(r.URL.RawQuery)
}

var (
	badParameter      = ErrorResponse{Status: http.StatusBadRequest, Code: "bad-parameter"}
	badBody           = ErrorResponse{Status: http.StatusBadRequest, Code: "bad-body"}
	badHeader         = ErrorResponse{Status: http.StatusBadRequest, Code: "bad-header"}
	badCondition      = ErrorResponse{Status: http.StatusBadRequest, Code: "unsupported-condition"}
	badIdempotencyKey = ErrorResponse{Status: http.StatusBadRequest, Code: "bad-idempotency-key"}
	badCursor         = ErrorResponse{Status: http.StatusBadRequest, Code: "bad-cursor"}
	partialValue      = ErrorResponse{Status: http.StatusBadRequest, Code: "partial-value"}
)

// withDetail returns a copy of the rejection with a detail, to which it adds that nothing was applied.
func (e ErrorResponse) withDetail(detail string) *ErrorResponse {
	return &ErrorResponse{Status: e.Status, Code: e.Code, Detail: detail + ". Nothing was applied"}
}

func (in Input) checkQuery(text string) *ErrorResponse {
	query, err := url.ParseQuery(text)
	if err != nil {
		return badParameter.withDetail("the query is not valid: " + err.Error())
	}

	for name, values := range query {
		switch {
		case len(in.Parameters) == 0:
			return badParameter.withDetail(fmt.Sprintf("unknown query parameter %.40q; this path takes none", name))
		case !slices.Contains(in.Parameters, name):
			known := strings.Join(in.Parameters, ", ")
			detail := fmt.Sprintf("unknown query parameter %.40q; this path takes %s", name, known)
			return badParameter.withDetail(detail)
		case len(values) > 1 && !strings.HasSuffix(name, "[]"):
			return badParameter.withDetail(fmt.Sprintf("the query has %q more than once; send it once", name))
		}
	}
	return nil
}

// probeBody reports whether a request's body is non-empty. If the length is unknown, it consumes one byte, because some
// clients and proxies send an empty body that way. The server's ReadTimeout limits the wait.
func probeBody(r *http.Request) (hasBody bool) {
	if r.ContentLength >= 0 {
		return r.ContentLength > 0
	}
	_, err := io.ReadFull(r.Body, make([]byte, 1))
	return !errors.Is(err, io.EOF)
}

const (
	conditionAdvice = "send If-Match or If-None-Match with a request for one key, " +
		"or conditions in the body of a batch or a transaction"
	retryAdvice = "a write of one key and a transaction take Idempotency-Key, " +
		"and an admin command takes Holdfast-Operation-Id"
	cursorAdvice = "it applies only to the GET of a watch; with POST, send the cursor in the body"
)

// checkField rejects a header field that asks for something that the handler does not do. Other fields pass, because
// proxies and libraries add their own.
func (in Input) checkField(r *http.Request, name string, lines []string) *ErrorResponse {
	switch name {
	case "If-Match":
		return in.requireHonoured(name, badCondition, conditionAdvice)
	case "Last-Event-Id":
		return in.requireHonoured(name, badCursor, cursorAdvice)
	case "Holdfast-Operation-Id", "Holdfast-Restore":
		if len(lines) > 1 || lines[0] == "" {
			return badHeader.withDetail(name + " is repeated or empty; send one ID")
		}
	}

	if r.Method == http.MethodGet || r.Method == http.MethodHead {
		// A read may ignore the remaining fields. It is safe to retry without an idempotency key, and the whole
		// current value is a correct response to a range or a cache validation.
		return nil
	}
	return in.checkWriteField(r.Header, name, lines)
}

// checkWriteField rejects a header field that a write would ignore, although RFC 9110 allows a server to ignore most of
// them. Otherwise a part of a value could replace the whole, or a write could be applied unconditionally or twice.
func (in Input) checkWriteField(h http.Header, name string, lines []string) *ErrorResponse {
	switch name {
	case "If-None-Match", "If-Range", "If":
		return in.requireHonoured(name, badCondition, conditionAdvice)
	case "If-Unmodified-Since":
		if h["If-Match"] == nil { // an ETag replaces the time (RFC 9110, section 13.2.2)
			return in.requireHonoured(name, badCondition, conditionAdvice)
		}
	case "If-Modified-Since":
		if h["If-None-Match"] == nil {
			return in.requireHonoured(name, badCondition, conditionAdvice)
		}

	case "Idempotency-Key":
		return in.requireHonoured(name, badIdempotencyKey, retryAdvice)
	case "Holdfast-Operation-Id":
		return in.requireHonoured(name, badHeader, retryAdvice)

	case "Content-Encoding":
		if !isOnly(lines, "identity") {
			return in.requireHonoured(name, badHeader, "only the PUT of a value takes it")
		}
	case "Content-Range", "Range":
		return rejectPart(name)
	case "Upload-Complete":
		if !isOnly(lines, "?1") { // "?1" means true in a structured field (RFC 8941)
			return rejectPart(name)
		}
	case "Content-Type":
		if slices.ContainsFunc(lines, isByteRanges) {
			return rejectPart("multipart/byteranges")
		}
	}
	return nil
}

// requireHonoured returns the rejection, with the advice, unless the handler has declared the named header field.
func (in Input) requireHonoured(name string, rejection ErrorResponse, advice string) *ErrorResponse {
	if slices.Contains(in.Headers, name) {
		return nil
	}
	return rejection.withDetail(name + " is not supported for this request; " + advice)
}

func rejectPart(field string) *ErrorResponse {
	return partialValue.withDetail(field + " is not supported, because a write replaces or deletes the whole value; " +
		"send the whole value without it")
}

// isOnly reports whether a header field occurs once and has the given value, ignoring case and surrounding space.
func isOnly(lines []string, value string) bool {
	return len(lines) == 1 && strings.EqualFold(strings.TrimSpace(lines[0]), value)
}

func isByteRanges(contentType string) bool {
	kind, _, _ := strings.Cut(contentType, ";")
	return strings.EqualFold(strings.TrimSpace(kind), "multipart/byteranges")
}
