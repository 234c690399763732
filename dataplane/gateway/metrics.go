package gateway

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/dataplane/metrics"
	"github.com/holdfast-io/holdfast/dataplane/replica"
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

var actionNames = map[replica.Action]string{actionList: "list", replica.Get: "get", replica.Put: "put", replica.Delete: "delete", replica.Touch: "patch", replica.Transact: "txn", actionBatch: "batch", actionWatch: "watch", actionWait: "wait"}

// Indices of requests in the metrics that are no action of a replica.
const (
	actionList  replica.Action = 0
	actionBatch                = replica.LastAction + 1
	actionWatch                = actionBatch + 1
	actionWait                 = actionBatch + 2 // a GET that waits for a change
	actionCount                = actionBatch + 3
)

// servedRoute says which node served a request.
type servedRoute uint8

const (
	routeLocal     servedRoute = iota // this node's replica, without its executor
	routePrimary                      // this node's replica as the primary
	routeForwarded                    // another node
	routeCount
)

var routeNames = [routeCount]string{"local", "primary", "forwarded"}

// gatewayMetrics has a counter for each combination of labels. Finding it for each request would
// cost more than counting.
type gatewayMetrics struct {
	registry          *metrics.Registry
	requests          [actionCount][outcomeCount]prometheus.Counter // by action
	duration          [actionCount]prometheus.Observer
	served            [routeCount]prometheus.Counter
	retries           prometheus.Counter
	disconnects       prometheus.Counter
	refused           *prometheus.CounterVec // by code
	auditErrors       prometheus.Counter
	requestMemory     prometheus.Gauge
	bodiesRejected    prometheus.Counter
	responseMemory    prometheus.Gauge
	responsesRejected prometheus.Counter
	watches           prometheus.Gauge
	watchMessages     prometheus.Counter
	watchBytes        prometheus.Counter
	slowWatches       prometheus.Counter
	initialReads      prometheus.Gauge
	readsRejected     prometheus.Counter
}

// newMetrics registers the metrics. to may be nil.
func newMetrics(to prometheus.Registerer) (*gatewayMetrics, error) {
	r := metrics.NewRegistry(to)
	m := &gatewayMetrics{
		registry:          r,
		retries:           r.Counter("gateway_retries_total", "Repeated attempts to serve client requests."),
		disconnects:       r.Counter("gateway_client_disconnects_total", "Requests whose client disconnected before the response."),
		refused:           r.CounterVec("gateway_requests_refused_total", "Requests refused because of their caller's rights, by error code.", "code"),
		auditErrors:       r.Counter("gateway_audit_errors_total", "Lines that could not be written to the audit log."),
		requestMemory:     r.Gauge("gateway_request_memory_bytes", "Memory of request bodies."),
		bodiesRejected:    r.Counter("gateway_requests_rejected_total", "Requests rejected because there was no memory for their bodies."),
		responseMemory:    r.Gauge("gateway_response_memory_bytes", "Memory of large values while clients read them."),
		responsesRejected: r.Counter("gateway_responses_rejected_total", "Reads rejected because there was no memory for their large values."),
		watches:           r.Gauge("gateway_watches", "Open watches, and GETs that wait for a change."),
		watchMessages:     r.Counter("gateway_watch_messages_total", "Messages sent to watches."),
		watchBytes:        r.Counter("gateway_watch_bytes_total", "Bytes of messages sent to watches."),
		slowWatches:       r.Counter("gateway_slow_watches_total", "Watches ended because their clients read too slowly."),
		initialReads:      r.Gauge("gateway_watch_initial_reads", "Watches that read their initial contents, or many changes that they have missed."),
		readsRejected:     r.Counter("gateway_watch_initial_reads_rejected_total", "Watches ended because too many others read their initial contents or missed changes."),
	}
	requests := r.CounterVec("gateway_requests_total", "Client requests for keys, by method and outcome.", "method", "outcome")
	duration := r.HistogramVec("gateway_request_duration_seconds", "Time from a request's header to its response, body included.",
		prometheus.ExponentialBuckets(50e-6, 2.5, 16), "method")
	served := r.CounterVec("gateway_served_total", "Client requests that got an answer, by the node that served them.", "route")
	for action, name := range actionNames {
		for o, label := range outcomeNames {
			m.requests[action][o] = requests.WithLabelValues(name, label)
		}
		m.duration[action] = duration.WithLabelValues(name)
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
