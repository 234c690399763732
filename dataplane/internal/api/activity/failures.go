package activity

import (
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

const (
	// failingAfter is how long a series of failures must last to be reported. A failover takes much less.
	failingAfter = 6 * time.Second
	// failureGap is the longest pause within a series.
	failureGap = 5 * time.Second
	// maxFailureWait limits how long a series waits for the retry of a request that has failed slowly.
	maxFailureWait = 11 * time.Second
)

// failureSeries describes the most recent run of requests that failed in close succession. Its times are readings
// of Config.Now.
type failureSeries struct {
	sync.Mutex
	began    time.Duration // when the earliest of the requests arrived
	last     time.Duration // when the latest one failed
	expires  time.Duration // a request that arrives later begins a new series
	count    int
	statuses []int // the distinct HTTP statuses
}

// CountFailures counts requests that have just failed with an HTTP status. took is how long their clients waited.
func (r *Recorder) CountFailures(httpStatus, count int, took time.Duration) {
	s := &r.failures
	s.Lock()
	defer s.Unlock()

	now := r.config.Now()
	arrived := now - took
	if s.count == 0 || arrived > s.expires { // begin a new series
		s.began = arrived
		s.count = 0
		s.statuses = nil
	}

	s.began = min(s.began, arrived)
	s.last = now
	s.expires = max(s.expires, now+min(failureGap+took, maxFailureWait))
	s.count += count
	if !slices.Contains(s.statuses, httpStatus) {
		s.statuses = append(s.statuses, httpStatus)
	}
}

// Failures describes the current series of failures, or returns nil if it has ended or is still too short.
func (r *Recorder) Failures() *status.Failures {
	s := &r.failures
	s.Lock()
	defer s.Unlock()

	now := r.config.Now()
	if now > s.expires || s.last-s.began < failingAfter {
		return nil
	}
	return &status.Failures{Age: mapjson.Seconds(now - s.began), Count: s.count, Statuses: slices.Clone(s.statuses)}
}
