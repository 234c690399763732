package gateway

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
)

// outcome is the result of a request, as a label of the metrics.
type outcome uint8

const (
	outcomeFailed outcome = iota // the handler panicked; all others are set explicitly
	outcomeOK
	outcomeNotFound
	outcomeNotModified
	outcomePrecondition
	outcomeRejected // the request is not valid
	outcomeOverloaded
	outcomeDiskFull
	outcomeUnavailable
	outcomeIndeterminate
	outcomeTruncated // the client received only a part of the value
	outcomeCount
)

// outcomeNames are the labels. If a problem has the same meaning, the label is its code.
var outcomeNames = [outcomeCount]string{
	"failed", "ok", "key-not-found", "not-modified", "precondition-failed", "rejected", "overloaded", "disk-full", "unavailable", "outcome-unknown", "truncated",
}

// requestKind is what a client asks for. The metrics have it as the label "method".
type requestKind uint8

const (
	kindGet  requestKind = iota
	kindWait             // a GET waits for a change
	kindPut
	kindPatch
	kindDelete
	kindTransaction
	kindReadTransaction // neither branch writes
	kindBatch
	kindReadBatch // no operation writes
	kindList
	kindDeletePrefix
	kindWatch
	kindCount
)

var kindNames = [kindCount]string{"get", "wait", "put", "patch", "delete", "txn", "read-txn", "batch", "read-batch", "list", "delete-prefix", "watch"}

// servedRoute says which node served a request.
type servedRoute uint8

const (
	routeLocal     servedRoute = iota // this node's replica answered without its executor
	routePrimary                      // this node's replica answered as the primary
	routeForwarded                    // another node answered
	routeCount
)

var routeNames = [routeCount]string{"local", "primary", "forwarded"}

// gatewayMetrics has a counter for each combination of labels. Finding the counter for each request would
// cost more than counting.
type gatewayMetrics struct {
	registry                *metrics.Registry
	requests                [kindCount][outcomeCount]prometheus.Counter
	duration                [kindCount]prometheus.Histogram
	batchReads, batchWrites [outcomeCount]prometheus.Counter // count operations
	connectionsRefused      prometheus.Counter
	served                  [routeCount]prometheus.Counter
	retries                 prometheus.Counter
	disconnects             prometheus.Counter
	refused                 *prometheus.CounterVec // has the code as its label
	auditErrors             prometheus.Counter
	requestMemory           prometheus.Gauge
	bodiesRejected          prometheus.Counter
	responseMemory          prometheus.Gauge
	responsesRejected       prometheus.Counter
	watches                 prometheus.Gauge
	watchMessages           prometheus.Counter
	watchBytes              prometheus.Counter
	slowWatches             prometheus.Counter
	runningOperations       prometheus.Gauge
	batchesRejected         prometheus.Counter
	initialReads            prometheus.Gauge
	readsRejected           prometheus.Counter
}

// newMetrics registers the metrics. to may be nil.
func newMetrics(to prometheus.Registerer) (*gatewayMetrics, error) {
	r := metrics.NewRegistry(to)
	m := &gatewayMetrics{
		registry:           r,
		retries:            r.Counter("gateway_retries_total", "Repeated attempts to serve client requests."),
		disconnects:        r.Counter("gateway_client_disconnects_total", "Requests whose client disconnected before the response."),
		refused:            r.CounterVec("gateway_requests_refused_total", "Requests refused because of their caller's rights, by error code.", "code"),
		connectionsRefused: r.Counter("gateway_connections_refused_total", "HTTP connections that were beyond the limit."),
		auditErrors:        r.Counter("gateway_audit_errors_total", "Lines that could not be written to the audit log."),
		requestMemory:      r.Gauge("gateway_request_memory_bytes", "Memory of request bodies."),
		bodiesRejected:     r.Counter("gateway_requests_rejected_total", "Requests rejected because there was no memory for their bodies."),
		responseMemory:     r.Gauge("gateway_response_memory_bytes", "Memory of large values while clients read them."),
		responsesRejected:  r.Counter("gateway_responses_rejected_total", "Reads rejected because there was no memory for their large values."),
		watches:            r.Gauge("gateway_watches", "Open watches, and GETs that wait for a change."),
		watchMessages:      r.Counter("gateway_watch_messages_total", "Messages sent to watches."),
		watchBytes:         r.Counter("gateway_watch_bytes_total", "Bytes of messages sent to watches."),
		slowWatches:        r.Counter("gateway_slow_watches_total", "Watches ended because their clients read too slowly."),
		runningOperations:  r.Gauge("gateway_batch_operations_running", "Operations of the batches that this node runs."),
		batchesRejected:    r.Counter("gateway_batches_rejected_total", "Batches rejected because too many operations of other batches were running."),
		initialReads:       r.Gauge("gateway_watch_initial_reads", "Watches that read their initial contents, or many changes that they have missed."),
		readsRejected:      r.Counter("gateway_watch_initial_reads_rejected_total", "Watches ended because too many others read their initial contents or missed changes."),
	}
	requests := r.CounterVec("gateway_requests_total", "Client requests for keys, by method and outcome.", "method", "outcome")
	duration := r.HistogramVec("gateway_request_duration_seconds", "Time from a request's header to its response, body included.",
		prometheus.ExponentialBuckets(status.FirstLatencyBound, status.LatencyFactor, status.LatencyBounds), "method")
	served := r.CounterVec("gateway_served_total", "Client requests that got an answer, by the node that served them.", "route")
	for kind, name := range kindNames {
		for o, label := range outcomeNames {
			m.requests[kind][o] = requests.WithLabelValues(name, label)
		}
		m.duration[kind] = duration.WithLabelValues(name).(prometheus.Histogram)
	}
	operations := r.CounterVec("gateway_batch_operations_total", "Operations of batches that got a result, by access (read, write) and outcome.", "access", "outcome")
	for o, label := range outcomeNames {
		m.batchReads[o] = operations.WithLabelValues("read", label)
		m.batchWrites[o] = operations.WithLabelValues("write", label)
	}
	for route, label := range routeNames {
		m.served[route] = served.WithLabelValues(label)
	}
	if err := r.Err(); err != nil {
		r.Close()
		return nil, err
	}
	return m, nil
}
