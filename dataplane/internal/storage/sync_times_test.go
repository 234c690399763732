package storage

import (
	"testing"
	"time"
)

func TestSyncTimeIsMedianOfRecentSmallCommits(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	var s syncTimes
	now := time.Unix(0, 0)

	for _, phase := range []struct {
		name           string
		commits, bytes int
		interval, took time.Duration
		want           time.Duration // zero: no median
	}{
		{"too few commits", 9, 100, time.Second, 2 * ms, 0},
		{"enough commits", 6, 100, time.Second, 2 * ms, 2 * ms},
		{"a burst", 500, 100, ms, 40 * ms, 2 * ms},
		{"large commits", 20, 1 << 20, 250 * ms, 40 * ms, 2 * ms},
		{"a slower disk", 15, 100, time.Second, 40 * ms, 40 * ms},
		{"idle", 1, 100, time.Minute, 40 * ms, 0},
	} {
		for range phase.commits {
			s.add(now, phase.took, phase.bytes)
			now = now.Add(phase.interval)
		}
		if got, isKnown := s.median(now); got != phase.want || isKnown != (phase.want > 0) {
			t.Errorf("%s: got %v, %t; want %v", phase.name, got, isKnown, phase.want)
		}
	}
}
