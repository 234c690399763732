package simulation

import (
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// clock is a machine's monotonic clock. Its rate is within 10 % of true time, and may change.
// The readings of two machines cannot be compared.
type clock struct {
	since instant      // when rate was set
	base  replica.Time // the reading at that instant
	rate  float64
}

// rates are the rates that a clock may have. The extremes find the most bugs.
var rates = []float64{0.905, 0.95, 1, 1, 1.05, 1.095}

func (w *world) newClock() clock {
	return clock{
		since: w.now,
		base:  replica.Time(w.between(time.Second, 1000*time.Hour)),
		rate:  w.profile.drawRate(w.scheduler),
	}
}

func (p *profile) drawRate(s *scheduler) float64 {
	if !p.clockSkew {
		return 1
	}
	return rates[s.pick(len(rates))]
}

// read returns the clock's reading at an instant.
func (c *clock) read(at instant) replica.Time {
	return c.base + replica.Time(float64(at-c.since)*c.rate)
}

// setRate changes the rate. The reading does not jump.
func (c *clock) setRate(now instant, rate float64) {
	c.base = c.read(now)
	c.since = now
	c.rate = rate
}

// timeUntil returns how much true time passes before the clock shows t.
func (c *clock) timeUntil(now instant, t replica.Time) time.Duration {
	left := t - c.read(now)
	if left <= 0 {
		return 0
	}
	return time.Duration(float64(left)/c.rate) + 1 // round up, so that a timer never fires early
}
