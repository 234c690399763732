package request

import (
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
)

// methodTraits says how each method counts for the last hour. The latency of a method without isTimed depends on
// what the client asks for: how long to wait, or how many keys.
var methodTraits = [methodCount]struct{ isWrite, isTimed bool }{
	MethodGet: {false, true}, MethodReadTransaction: {false, true}, MethodReadBatch: {false, true},
	MethodPut: {true, true}, MethodPatch: {true, true}, MethodDelete: {true, true}, MethodTransaction: {true, true}, MethodBatch: {true, true},
	MethodDeletePrefix: {true, false},
}

// totals reads the counters and histograms of requests. Only the node that has received a request counts it.
func (m *Metrics) totals() status.Counts {
	t := status.Counts{RejectedConnections: valueOf(m.connectionsRejected)}
	for method := range methodCount {
		served := &t.Reads
		latency := &t.ReadLatency
		if methodTraits[method].isWrite {
			served = &t.Writes
			latency = &t.WriteLatency
		}
		if method == MethodBatch || method == MethodReadBatch {
			served = new(int64) // the operations of a served batch count instead
		}
		addOutcomes(&t, served, &m.requests[method])
		if methodTraits[method].isTimed {
			addBuckets(latency, m.duration[method])
		}
	}
	addOutcomes(&t, &t.Reads, &m.batchReads)
	addOutcomes(&t, &t.Writes, &m.batchWrites)
	return t
}

// addOutcomes adds counters to c, and the requests that got a response to served. Invalid requests do not count.
func addOutcomes(c *status.Counts, served *int64, counters *[outcomeCount]prometheus.Counter) {
	for o, sum := range [outcomeCount]*int64{
		OutcomeOK: served, OutcomeNotFound: served, OutcomeNotModified: served, OutcomePrecondition: served, OutcomeTruncated: served,
		OutcomeOverloaded: &c.Overloaded, OutcomeUnavailable: &c.Unavailable, OutcomeUnknown: &c.Unknown, OutcomeDiskFull: &c.DiskFull,
	} {
		if sum != nil {
			*sum += valueOf(counters[o])
		}
	}
}

func addBuckets(sum *status.Buckets, h prometheus.Histogram) {
	histogram := readMetric(h).GetHistogram()
	below := uint64(0)
	for i, bucket := range histogram.GetBucket() {
		sum[i] += int64(bucket.GetCumulativeCount() - below)
		below = bucket.GetCumulativeCount()
	}
	sum[status.LatencyBounds] += int64(histogram.GetSampleCount() - below)
}

func valueOf(c prometheus.Counter) int64 { return int64(readMetric(c).GetCounter().GetValue()) }

func readMetric(m prometheus.Metric) *dto.Metric {
	var value dto.Metric
	_ = m.Write(&value) // counters and histograms return no error
	return &value
}
