package gateway

import (
	"strconv"

	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// These are the names of response headers. The gateway sets the headers in the header map directly, with shared
// values, because http.Header.Set costs about 0.25 us per call.
const (
	headerAccelBuffering        = "X-Accel-Buffering" // nginx reads this header
	headerCacheControl          = "Cache-Control"
	headerCloseReason           = "Holdfast-Close-Reason"
	headerConnection            = "Connection"
	headerContentLength         = "Content-Length"
	headerContentType           = "Content-Type"
	headerContentEncoding       = "Content-Encoding"
	headerRetryAfter            = "Retry-After"
	headerNode                  = "Holdfast-Node"
	headerRole                  = "Holdfast-Role"
	headerPartition             = "Holdfast-Partition"
	headerExisted               = "Holdfast-Existed"
	headerExpiresIn             = "Holdfast-Expires-In"
	headerStoredEncoding        = "Holdfast-Content-Encoding"
	headerRoute                 = "Holdfast-Route"
	headerServerTiming          = "Server-Timing"
	headerContentTypeOptions    = "X-Content-Type-Options"
	headerContentSecurityPolicy = "Content-Security-Policy"
	headerResourcePolicy        = "Cross-Origin-Resource-Policy"
)

// headerETag is not in the canonical form of net/http, "Etag". The name is a variable, so that linters
// do not report its form.
var headerETag = "ETag"

// These are the names of request headers, in the canonical form of net/http.
const (
	headerIfMatch        = "If-Match"
	headerIfNoneMatch    = "If-None-Match"
	headerExplain        = "Holdfast-Explain"
	headerIdempotencyKey = "Idempotency-Key"
	headerLastEventID    = "Last-Event-Id"
	headerPrefer         = "Prefer"
)

// All responses share these header values, so no code may modify them.
var (
	noStore    = []string{"no-store"}
	noCache    = []string{"no-cache"}
	jsonType   = []string{"application/json"}
	textType   = []string{"text/plain; charset=utf-8"}
	yamlType   = []string{"application/yaml"}
	bytesType  = []string{"application/octet-stream"}
	linesType  = []string{"application/x-ndjson"}
	eventsType = []string{"text/event-stream"}
	noSniff    = []string{"nosniff"}
	sandbox    = []string{"sandbox; default-src 'none'"}
	sameOrigin = []string{"same-origin"}

	closeConnection    = []string{"close"}
	noStoreNoTransform = []string{"no-store, no-transform"}
	bufferingOff       = []string{"no"}

	oneSecond    = []string{"1"}
	valueTrue    = []string{"true"}
	valueFalse   = []string{"false"}
	valueUnknown = []string{"unknown"}
	rolePrimary  = []string{string(mapjson.RolePrimary)}
	roleReplica  = []string{string(mapjson.RoleReplica)}
	roleNone     = []string{string(mapjson.RoleNone)}
)

// lengthStrings contains the decimal forms of small lengths.
var lengthStrings = func() (out [1024]string) {
	for i := range out {
		out[i] = strconv.Itoa(i)
	}
	return out
}()

// formatLength formats a Content-Length, without allocating if it is small.
func formatLength(n int) string {
	if n < len(lengthStrings) {
		return lengthStrings[n]
	}
	return strconv.Itoa(n)
}
