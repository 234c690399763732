package storage

import (
	"slices"
	"sync"
	"time"
)

const (
	// syncTimeWindow is how long a commit counts for the median.
	syncTimeWindow = 20 * time.Second
	// syncSampleInterval is the least time between two samples, so that a burst of commits does not decide the median.
	syncSampleInterval = 250 * time.Millisecond
	// minSyncSamples is how many samples a median needs.
	minSyncSamples = 10
	// maxSampledCommit is the size of the largest commit that counts. Larger ones take long on any disk.
	maxSampledCommit = 256 << 10
)

// syncTimes samples the duration of the WAL's recent commits. It is safe for concurrent use.
type syncTimes struct {
	mu      sync.Mutex
	samples []syncSample // the oldest comes first
}

type syncSample struct {
	start time.Time
	took  time.Duration
}

func (s *syncTimes) add(start time.Time, took time.Duration, bytes int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	isTooSoon := len(s.samples) > 0 && start.Sub(s.samples[len(s.samples)-1].start) < syncSampleInterval
	if isTooSoon || bytes > maxSampledCommit {
		return
	}
	s.forgetOld(start)
	s.samples = append(s.samples, syncSample{start: start, took: took})
}

func (s *syncTimes) forgetOld(now time.Time) {
	s.samples = slices.DeleteFunc(s.samples, func(old syncSample) bool { return now.Sub(old.start) > syncTimeWindow })
}

// median returns the median of the recent samples, or false if there are too few.
func (s *syncTimes) median(now time.Time) (time.Duration, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forgetOld(now)
	if len(s.samples) < minSyncSamples {
		return 0, false
	}

	times := make([]time.Duration, len(s.samples))
	for i, sample := range s.samples {
		times[i] = sample.took
	}
	slices.Sort(times)
	return times[len(times)/2], true
}

// SyncTime returns the median time that the disk recently took to write and sync a small WAL commit. It returns
// false if there were too few commits.
func (e *Engine) SyncTime() (time.Duration, bool) { return e.writer.syncTimes.median(time.Now()) }
