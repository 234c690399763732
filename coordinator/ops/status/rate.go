package status

import (
	"time"

	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// RateEstimator estimates the speed of a move's copy and the time left. It measures bytes while a snapshot is
// being copied, and log entries after that. The zero value is ready to use.
type RateEstimator struct {
	inBytes bool     // the samples are bytes, not entries
	samples []sample // the oldest comes first
}

// rateWindow is how long a sample counts, so that the estimate follows a change of the throttle.
const rateWindow = 10 * time.Second

type sample struct {
	at         time.Time
	done, left int64
}

// Done returns how much of a copy is done, and the total, in bytes or in entries.
func Done(p mapjson.Progress) (done, total int64) {
	if p.TotalBytes > 0 {
		return p.CopiedBytes, p.TotalBytes
	}
	return int64(p.DurableSequence), int64(p.CommittedSequence)
}

// Update adds a sample. It returns the rate in bytes per second, and the time left in whole seconds. Each is
// zero while it is unknown. The time left takes into account that clients write more in the meantime.
func (e *RateEstimator) Update(now time.Time, p mapjson.Progress) (rate float64, left time.Duration) {
	done, total := Done(p)
	if inBytes := p.TotalBytes > 0; inBytes != e.inBytes {
		e.inBytes = inBytes
		e.samples = nil
	}

	last := sample{at: now, done: done, left: total - done}
	e.samples = append(e.samples, last)
	for now.Sub(e.samples[0].at) > rateWindow {
		e.samples = e.samples[1:]
	}

	first := e.samples[0]
	elapsed := now.Sub(first.at).Seconds()
	if elapsed <= 0 {
		return 0, 0
	}

	if e.inBytes {
		rate = max(0, float64(last.done-first.done)/elapsed)
	}

	catchUpRate := float64(first.left-last.left) / elapsed // how fast the remainder shrinks
	if catchUpRate > 0 && last.left > 0 {
		const maxSeconds = 365 * 24 * 60 * 60 // the estimate for a copy that barely advances would overflow a Duration
		seconds := min(float64(last.left)/catchUpRate, maxSeconds)
		left = max(time.Second, time.Duration(seconds*float64(time.Second)).Round(time.Second))
	}
	return rate, left
}
