package gateway

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// acceptsLines reports whether the client asks for one JSON value on each line.
func acceptsLines(r *http.Request) bool {
	return strings.Contains(strings.Join(r.Header["Accept"], ","), linesType[0])
}

// hasConditionFields reports whether a request carries If-Match or If-None-Match.
func hasConditionFields(r *http.Request) bool {
	return len(r.Header[headerIfMatch])+len(r.Header[headerIfNoneMatch]) > 0
}

// parseConditions parses If-Match and If-None-Match.
func parseConditions(r *http.Request) (c replica.Condition, p *problem) {
	var ok bool
	if lines := r.Header[headerIfMatch]; len(lines) > 0 {
		if c.IfMatch, c.IfMatchAny, ok = parseETags(lines, compareStrong); !ok {
			return c, badETag
		}
	}
	if lines := r.Header[headerIfNoneMatch]; len(lines) > 0 {
		if c.IfNoneMatch, c.IfNoneMatchAny, ok = parseETags(lines, compareWeak); !ok {
			return c, badETag
		}
	}
	return c, nil
}

// hasLength reports whether a request declares where its body ends. If it does not, net/http treats the body as empty.
func hasLength(r *http.Request) bool {
	return r.ContentLength != 0 || r.ProtoMajor != 1 || r.Header[headerContentLength] != nil
}

// parseFormat returns the Content-Type and the Content-Encoding of a value.
func parseFormat(h http.Header) (f entry.Format, p *problem) {
	types := h[headerContentType]
	encodings := h[headerContentEncoding]
	if len(types)+len(encodings) == 0 {
		return f, nil
	}
	if len(types) > 1 {
		return f, badFormat.with("the value has several Content-Types; send one. Nothing was applied")
	}

	f, err := newFormat(h.Get(headerContentType), strings.Join(encodings, ", "))
	if err != nil {
		return f, badFormat.with(err.Error() + ". Nothing was applied")
	}
	return f, nil
}

// newFormat returns the format of a value. The encoding "identity" means that there is no encoding.
func newFormat(contentType, contentEncoding string) (f entry.Format, err error) {
	if strings.EqualFold(contentEncoding, "identity") {
		contentEncoding = ""
	}

	for name, value := range map[string]string{headerContentType: contentType, headerContentEncoding: contentEncoding} {
		if len(value) > entry.MaxFormatField || !isPrintable(value) {
			return f, fmt.Errorf("%s %s is not valid; use up to %d printable ASCII characters",
				name, quoteInput(value), entry.MaxFormatField)
		}
	}
	return entry.NewFormat(contentType, contentEncoding), nil
}

const (
	// maxIdempotencyKey is the longest Idempotency-Key, in bytes.
	maxIdempotencyKey = 255
	// noIdempotencyKey stands for a request without an Idempotency-Key.
	noIdempotencyKey = ""
)

// parseIdempotencyKey returns the Idempotency-Key of a request.
func parseIdempotencyKey(h http.Header) (string, *problem) {
	lines := h[headerIdempotencyKey]
	if len(lines) == 0 {
		return noIdempotencyKey, nil
	}

	key := lines[0]
	isValid := key != "" && len(key) <= maxIdempotencyKey && isPrintable(key)
	if len(lines) > 1 || !isValid {
		return noIdempotencyKey, badIdempotencyKey
	}
	return key, nil
}

// isPrintable reports whether s consists only of printable ASCII characters.
func isPrintable(s string) bool {
	return !strings.ContainsFunc(s, func(c rune) bool { return c < ' ' || c > '~' })
}
