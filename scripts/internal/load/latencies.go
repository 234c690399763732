package load

import (
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// Latencies is a distribution of durations up to 10 minutes, exact to 0.1 %. The zero
// value is ready for use. One goroutine at a time may use it; copies share their content.
type Latencies struct{ microseconds *hdrhistogram.Histogram }

func (l *Latencies) histogram() *hdrhistogram.Histogram {
	if l.microseconds == nil {
		l.microseconds = hdrhistogram.New(1, (10 * time.Minute).Microseconds(), 3)
	}
	return l.microseconds
}

// Record adds a duration.
func (l *Latencies) Record(d time.Duration) {
	_ = l.histogram().RecordValue(min(max(d, 0), 10*time.Minute).Microseconds()) // the value is in range
}

// Merge adds all durations of another distribution.
func (l *Latencies) Merge(o *Latencies) { l.histogram().Merge(o.histogram()) }

// Count returns the number of durations.
func (l *Latencies) Count() int64 { return l.histogram().TotalCount() }

// Milliseconds returns the duration that p percent of all did not exceed.
func (l *Latencies) Milliseconds(p float64) float64 {
	return float64(l.histogram().ValueAtPercentile(p)) / 1000
}
