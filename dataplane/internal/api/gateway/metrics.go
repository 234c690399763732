package gateway

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
)

// gatewayMetrics contains the metrics that are specific to HTTP. The others are in request.Metrics.
type gatewayMetrics struct {
	registry      *metrics.Registry
	disconnects   prometheus.Counter
	watches       prometheus.Gauge
	watchMessages prometheus.Counter
	watchBytes    prometheus.Counter
	slowWatches   prometheus.Counter
	initialReads  prometheus.Gauge
	readsRejected prometheus.Counter
}

// newMetrics registers the metrics. to may be nil.
func newMetrics(to prometheus.Registerer) (*gatewayMetrics, error) {
	r := metrics.NewRegistry(to)
	m := &gatewayMetrics{
		registry: r,
		disconnects: r.Counter("gateway_client_disconnects_total",
			"Requests whose client disconnected before the response."),
		watches:       r.Gauge("gateway_watches", "Open watches, and GETs that wait for a change."),
		watchMessages: r.Counter("gateway_watch_messages_total", "Messages sent to watches."),
		watchBytes:    r.Counter("gateway_watch_bytes_total", "Bytes of messages sent to watches."),
		slowWatches:   r.Counter("gateway_slow_watches_total", "Watches ended because their clients read too slowly."),
		initialReads: r.Gauge("gateway_watch_initial_reads",
			"Watches that read their initial contents, or many changes that they have missed."),
		readsRejected: r.Counter("gateway_watch_initial_reads_rejected_total",
			"Watches ended because too many others read their initial contents or missed changes."),
	}

	if err := r.Err(); err != nil {
		r.Close()
		return nil, err
	}
	return m, nil
}
