package request

import (
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
)

// methodTraits describes how each method counts in the history of the last hour. A method is not timed if its latency
// depends on what the client asks for, such as how long to wait or how many keys to list.
var methodTraits = [methodCount]struct{ isWrite, isTimed bool }{
	MethodGet:             {isTimed: true},
	MethodReadTransaction: {isTimed: true},
	MethodReadBatch:       {isTimed: true},
	MethodPut:             {isWrite: true, isTimed: true},
	MethodPatch:           {isWrite: true, isTimed: true},
	MethodDelete:          {isWrite: true, isTimed: true},
	MethodTransaction:     {isWrite: true, isTimed: true},
	MethodBatch:           {isWrite: true, isTimed: true},
	MethodDeletePrefix:    {isWrite: true},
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
			served = new(int64) // discard the count, because the batch's operations are counted below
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

// addOutcomes adds the failed requests to c, and the answered ones to served. Invalid requests do not count.
func addOutcomes(c *status.Counts, served *int64, counters *[outcomeCount]prometheus.Counter) {
	sums := [outcomeCount]*int64{
		OutcomeOK:           served,
		OutcomeNotFound:     served,
		OutcomeNotModified:  served,
		OutcomePrecondition: served,
		OutcomeTruncated:    served,
		OutcomeOverloaded:   &c.Overloaded,
		OutcomeUnavailable:  &c.Unavailable,
		OutcomeUnknown:      &c.Unknown,
		OutcomeDiskFull:     &c.DiskFull,
	}

	for o, sum := range sums {
		if sum != nil {
			*sum += valueOf(counters[o])
		}
	}
}

// addBuckets adds a histogram to sum, converting its cumulative counts into counts per bucket.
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
