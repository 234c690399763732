package gateway

import (
	"strconv"

	"github.com/holdfast-io/holdfast/partition"
)

// Names of response headers. The gateway sets them in the header map directly, with shared
// values, because http.Header.Set costs about 0.25 us per call.
const (
	headerAccelBuffering        = "X-Accel-Buffering" // of nginx
	headerAllow                 = "Allow"
	headerAuthenticate          = "Www-Authenticate"
	headerCacheControl          = "Cache-Control"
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

// headerETag is not in the canonical form of net/http, "Etag". It is a variable so that linters
// do not report that.
var headerETag = "ETag"

// Names of request headers, in the canonical form of net/http.
const (
	headerIfMatch        = "If-Match"
	headerIfNoneMatch    = "If-None-Match"
	headerExplain        = "Holdfast-Explain"
	headerIdempotencyKey = "Idempotency-Key"
	headerLastEventID    = "Last-Event-Id"
)

// Shared header values. They must not be modified.
var (
	noStore     = []string{"no-store"}
	noCache     = []string{"no-cache"}
	problemType = []string{"application/problem+json"}
	jsonType    = []string{"application/json"}
	textType    = []string{"text/plain; charset=utf-8"}
	yamlType    = []string{"application/yaml"}
	bytesType   = []string{"application/octet-stream"}
	linesType   = []string{"application/x-ndjson"}
	eventsType  = []string{"text/event-stream"}
	noSniff     = []string{"nosniff"}
	sandbox     = []string{"sandbox; default-src 'none'"}
	sameOrigin  = []string{"same-origin"}

	closeConnection    = []string{"close"}
	noStoreNoTransform = []string{"no-store, no-transform"}
	bufferingOff       = []string{"no"}

	oneSecond     = []string{"1"}
	valueTrue     = []string{"true"}
	valueFalse    = []string{"false"}
	valueUnknown  = []string{"unknown"}
	rolePrimary   = []string{"primary"}
	roleReplica   = []string{"replica"}
	roleNone      = []string{"none"}
	lengthStrings = func() (out [1024]string) {
		for i := range out {
			out[i] = strconv.Itoa(i)
		}
		return out
	}()
)

// formatLength formats a Content-Length. Small ones need no allocation.
func formatLength(n int) string {
	if n < len(lengthStrings) {
		return lengthStrings[n]
	}
	return strconv.Itoa(n)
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

// partitionHeader returns the Holdfast-Partition header of a partition.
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
