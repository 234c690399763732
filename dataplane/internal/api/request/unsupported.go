package request

import (
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
)

// recentUnsupported tracks the Redis commands that the node rejected most recently. It is safe for concurrent use.
type recentUnsupported struct {
	mu     sync.Mutex
	series []unsupportedSeries // ordered by lastAt, oldest first
}

// unsupportedSeries counts repeated rejections of the same use of a command, until a long pause ends the series.
type unsupportedSeries struct {
	status.UnsupportedCount
	lastAt time.Time
}

func (s unsupportedSeries) hasEnded() bool { return time.Since(s.lastAt) >= status.UnsupportedLifetime }

// CountUnsupported counts a Redis command that failed with UNSUPPORTED. Its name becomes a metric label, so it must
// come from a fixed list.
func (m *Metrics) CountUnsupported(use status.UnsupportedUse) {
	m.unsupported.WithLabelValues(use.Command, string(use.Reason)).Inc()
	next := unsupportedSeries{
		UnsupportedCount: status.UnsupportedCount{UnsupportedUse: use, Count: 1},
		lastAt:           time.Now(),
	}

	r := &m.recentUnsupported
	r.mu.Lock()
	defer r.mu.Unlock()

	// Move the command's series to the end. A new series evicts the oldest one if the list is full.
	r.series = slices.DeleteFunc(r.series, unsupportedSeries.hasEnded)
	if i := slices.IndexFunc(r.series, func(s unsupportedSeries) bool { return s.UnsupportedUse == use }); i >= 0 {
		next.Count += r.series[i].Count
		r.series = slices.Delete(r.series, i, i+1)
	} else if len(r.series) == status.MaxUnsupported {
		r.series = slices.Delete(r.series, 0, 1)
	}
	r.series = append(r.series, next)
}

// Unsupported returns the recent counts of CountUnsupported, for the node's report.
func (m *Metrics) Unsupported() (counts []status.UnsupportedCount) {
	r := &m.recentUnsupported
	r.mu.Lock()
	defer r.mu.Unlock()

	for _, s := range r.series {
		if !s.hasEnded() {
			counts = append(counts, s.UnsupportedCount)
		}
	}
	return counts
}
