package request

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/activity"
	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/twophase"
)

// Metrics counts the requests of all protocols. It resolves each combination of labels in advance, because looking
// up a counter costs more than incrementing it.
type Metrics struct {
	activity *activity.Recorder // records failed requests for "holdfast status"
	scripts  scriptMetrics

	unsupported       *prometheus.CounterVec
	recentUnsupported recentUnsupported

	requests                [methodCount][outcomeCount]prometheus.Counter
	duration                [methodCount]prometheus.Histogram
	batchReads, batchWrites [outcomeCount]prometheus.Counter // these count operations instead of requests
	connectionsRejected     prometheus.Counter
	served                  [routeCount]prometheus.Counter
	retries                 prometheus.Counter
	denied                  *prometheus.CounterVec // labelled by error code
	auditErrors             prometheus.Counter
	requestMemory           prometheus.Gauge
	bodiesRejected          prometheus.Counter
	responseMemory          prometheus.Gauge
	responsesRejected       prometheus.Counter
	runningOperations       prometheus.Gauge
	batchesRejected         prometheus.Counter

	// These metrics are about transactions across partitions.
	transactionOutcomes  struct{ committed, unwritten, failed, unknown prometheus.Counter }
	transactionRetries   prometheus.Counter
	transactionsRejected prometheus.Counter
	recoveries           prometheus.Counter
	transactionParts     prometheus.Gauge
}

func newMetrics(r *metrics.Registry) *Metrics {
	m := &Metrics{
		scripts: newScriptMetrics(r),
		unsupported: r.CounterVec("redis_unsupported_commands_total",
			"Redis commands that got the error UNSUPPORTED, by command and reason.", "command", "reason"),
		retries: r.Counter("gateway_retries_total", "Retries of client requests."),
		denied: r.CounterVec("gateway_requests_denied_total",
			"Requests denied because of their caller's permissions, by error code.", "code"),
		connectionsRejected: r.Counter("gateway_connections_rejected_total",
			"HTTP connections that were beyond the limit."),
		auditErrors: r.Counter("gateway_audit_errors_total", "Lines that could not be written to the audit log."),

		requestMemory: r.Gauge("gateway_request_memory_bytes", "Memory of request bodies."),
		bodiesRejected: r.Counter("gateway_requests_rejected_total",
			"Requests rejected because there was no memory for their bodies."),
		responseMemory: r.Gauge("gateway_response_memory_bytes", "Memory of large values while clients read them."),
		responsesRejected: r.Counter("gateway_responses_rejected_total",
			"Reads rejected because there was no memory for their large values."),
		runningOperations: r.Gauge("gateway_batch_operations_running",
			"Operations of the batches and large transactions that this node runs."),
		batchesRejected: r.Counter("gateway_batches_rejected_total",
			"Batches and large transactions rejected because too many operations were running."),
	}
	m.registerRequests(r)
	m.registerTransactions(r)
	return m
}

// registerRequests registers the metrics of requests, with every combination of their labels.
func (m *Metrics) registerRequests(r *metrics.Registry) {
	requests := r.CounterVec("gateway_requests_total",
		"Client requests for keys, by method and outcome.", "method", "outcome")
	duration := r.HistogramVec("gateway_request_duration_seconds",
		"Time from a request's header to its response, body included.",
		prometheus.ExponentialBuckets(status.FirstLatencyBound, status.LatencyFactor, status.LatencyBounds), "method")
	for method, name := range methodNames {
		for o, label := range outcomeNames {
			m.requests[method][o] = requests.WithLabelValues(name, label)
		}
		m.duration[method] = duration.WithLabelValues(name).(prometheus.Histogram)
	}

	operations := r.CounterVec("gateway_batch_operations_total",
		"Operations of batches that got a result, by access (read, write) and outcome.", "access", "outcome")
	for o, label := range outcomeNames {
		m.batchReads[o] = operations.WithLabelValues("read", label)
		m.batchWrites[o] = operations.WithLabelValues("write", label)
	}

	served := r.CounterVec("gateway_served_total",
		"Client requests that got a response, by the node that served them.", "route")
	for route, label := range routeNames {
		m.served[route] = served.WithLabelValues(label)
	}
}

func (m *Metrics) registerTransactions(r *metrics.Registry) {
	results := r.CounterVec("transactions_total",
		"Transactions across partitions that this node has driven, by outcome.", "outcome")
	m.transactionOutcomes.committed = results.WithLabelValues("committed")
	m.transactionOutcomes.unwritten = results.WithLabelValues("no-write")
	m.transactionOutcomes.failed = results.WithLabelValues("failed")
	m.transactionOutcomes.unknown = results.WithLabelValues("outcome-unknown")

	m.transactionRetries = r.Counter("transaction_retries_total",
		"Aborted tries of transactions across partitions that this node has repeated.")
	m.transactionsRejected = r.Counter("transactions_rejected_total",
		"Transactions across partitions rejected because too many others were running.")
	m.recoveries = r.Counter("transaction_recoveries_total", "Attempts to end an overdue lock or commit record.")
	m.transactionParts = r.Gauge("transaction_parts_running",
		"Partitions of the transactions that this node drives, summed over the transactions.")
}

// countTransaction counts the result of a transaction across partitions. The outcome replica.Decided means that the
// transaction was evaluated, and wrote nothing.
func (m *Metrics) countTransaction(r *twophase.Result) {
	m.transactionRetries.Add(float64(max(0, r.Tries-1)))
	switch d := &r.Decision; {
	case d.Verdict == routing.OutcomeUnknown:
		m.transactionOutcomes.unknown.Inc()
	case d.Response.Outcome == replica.Done:
		m.transactionOutcomes.committed.Inc()
	case d.Response.Outcome != replica.Decided:
		m.transactionOutcomes.failed.Inc()
	case d.Response.OmittedSize == 0: // if the result was omitted for its size, the handler's next run is counted
		m.transactionOutcomes.unwritten.Inc()
	}
}

// CountRequest counts a request that has ended.
func (m *Metrics) CountRequest(method Method, o Outcome, took time.Duration) {
	m.observe(method, o, took)
	if o.IsFailure() {
		if method == MethodWait || method == MethodWatch { // a wait that the client has asked for is not latency
			took = 0
		}
		m.activity.CountFailures(failureStatuses[o], 1, took)
	}
}

// CountCancelled counts a request that its client has cancelled. Unlike CountRequest, it never leads to a finding in
// "holdfast status".
func (m *Metrics) CountCancelled(method Method, o Outcome, took time.Duration) {
	m.observe(method, o, took)
}

// observe adds a request to the Prometheus metrics.
func (m *Metrics) observe(method Method, o Outcome, took time.Duration) {
	m.requests[method][o].Inc()
	if method != MethodWatch { // the client chooses the duration of a watch
		m.duration[method].Observe(took.Seconds())
	}
}

// OutcomeCounts counts operations by Outcome.
type OutcomeCounts [outcomeCount]float64

// CountBatch counts the operations of a batch.
func (m *Metrics) CountBatch(reads, writes *OutcomeCounts) {
	for o := range outcomeCount {
		if reads[o]+writes[o] > 0 {
			m.batchReads[o].Add(reads[o])
			m.batchWrites[o].Add(writes[o])
		}
	}
}

// CountBatchFailures records the failed operations of a batch, so that "holdfast status" can report them.
func (m *Metrics) CountBatchFailures(reads, writes *OutcomeCounts, took time.Duration) {
	for o := range outcomeCount {
		if count := int(reads[o] + writes[o]); count > 0 && o.IsFailure() {
			m.activity.CountFailures(failureStatuses[o], count, took)
		}
	}
}

// CountServed counts a request that got a replica's response.
func (m *Metrics) CountServed(route Route) { m.served[route].Inc() }

// CountRetries counts the attempts at an operation after the first one.
func (m *Metrics) CountRetries(o *Forwarded) {
	if n := o.request.Attempts(); n > 1 {
		m.retries.Add(float64(n - 1))
	}
}

// RejectedConnections returns how many connections were beyond the limit.
func (m *Metrics) RejectedConnections() int64 { return valueOf(m.connectionsRejected) }

// ReadsWithoutExecutor returns the number of local reads and list pages. These bypass the executors, the goroutines
// that own the replicas, and so are missing from their counts.
func (m *Metrics) ReadsWithoutExecutor() uint64 {
	return uint64(valueOf(m.served[RouteLocal]) + valueOf(m.requests[MethodList][OutcomeOK]))
}
