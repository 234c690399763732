// Package clusterclock computes the cluster time, which is the median of the wall clocks of all servers. Package
// transport supplies the measurements. The package never sets a machine's clock, and leases never depend on it.
//
// This package is not a supported API: it may change in any release.
package clusterclock

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxAge is how long a server's clock still counts towards the median after its last measurement.
	maxAge = 10 * time.Second
	// A server sends about probeRate probes a second, within these limits for the time between two to the same server.
	// The longest interval fits three times into maxAge.
	probeRate                          = 16
	minProbeInterval, maxProbeInterval = time.Second, 3 * time.Second
	// driftDivisor lets a measurement lose 0.1 ms of precision per second, because clocks run at different rates.
	driftDivisor = 10_000
	// roundTripDivisor lets a server's round trip rise by only 20 ms per second, so a pause does not make it distant.
	roundTripDivisor = 50
	// refreshInterval limits how often the measurements are sorted.
	refreshInterval = 100 * time.Millisecond

	// confirmTolerance is how close to the cluster time a clock must be in order to confirm it.
	confirmTolerance = 100 * time.Millisecond
	// majorityTolerance is like confirmTolerance, for MajorityTime. It allows for the delay between distant sites.
	majorityTolerance = 500 * time.Millisecond
	// maxSilence is how long a server that has started waits for clocks that do not reply. It exceeds
	// minProbeInterval, and is shorter than the timeout of a Redis command.
	maxSilence = 2 * time.Second
	// awaitInterval is how often Await checks for the confirmation.
	awaitInterval = 5 * time.Millisecond
)

// Server identifies the owner of a clock.
type Server struct {
	ID            string
	IsCoordinator bool
}

// Coordinators have a smaller vote. Otherwise one machine with a node and the only coordinator would tie with two
// other nodes.
const (
	coordinatorWeight = 2
	nodeWeight        = 3
)

func (s Server) weight() int {
	if s.IsCoordinator {
		return coordinatorWeight
	}
	return nodeWeight
}

// bounds is an interval that contains what a wall clock showed at a given moment. The interval advances with the
// monotonic clock, so it remains correct when the local wall clock is set.
type bounds struct {
	at               time.Time // that moment; only its monotonic reading is used
	earliest, latest time.Time
}

// advancedTo returns the bounds at a later moment, widened by the drift that is possible in between.
func (b bounds) advancedTo(now time.Time) bounds {
	age := now.Sub(b.at)
	drift := age / driftDivisor
	return bounds{at: now, earliest: b.earliest.Add(age - drift), latest: b.latest.Add(age + drift)}
}

// overlaps reports whether two bounds for the same moment can both be true.
func (b bounds) overlaps(other bounds) bool {
	return !b.earliest.After(other.latest) && !b.latest.Before(other.earliest)
}

// intersect narrows b to the times that other allows too.
func (b bounds) intersect(other bounds) bounds {
	if other.earliest.After(b.earliest) {
		b.earliest = other.earliest
	}
	if other.latest.Before(b.latest) {
		b.latest = other.latest
	}
	return b
}

// measurement is what the probes have shown about another server.
type measurement struct {
	bounds
	roundTrip time.Duration
}

// Clock is one server's view of the cluster time. It is safe for concurrent use. The methods that read the time or
// wait for it treat a nil Clock as the local wall clock.
type Clock struct {
	self Server
	skew atomic.Int64 // the argument of SimulateSkew
	// median caches the result of refresh. It is nil when it must be computed again.
	median atomic.Pointer[bounds]

	mu     sync.Mutex             // guards others, and serializes the changes of median
	others map[Server]measurement // the measured clocks of the other servers

	isConfirmed  atomic.Bool // the result of checkConfirmation
	confirmation struct {
		sync.Mutex              // guards the fields below, and is locked before mu
		expected    int         // the votes of all servers; 0 until Expect is called
		hasMeasured bool        // another server has replied
		silence     *time.Timer // sets isOverdue; nil while this server is alone
		isOverdue   bool        // the servers that have not replied yet are assumed to be down
	}
}

// New returns a clock that follows the local one until it has measurements. It is unconfirmed until Expect is called.
func New(self Server) *Clock { return &Clock{self: self, others: map[Server]measurement{}} }

// SimulateSkew makes the local wall clock appear to be ahead. It is for tests, whose servers share one machine.
func (c *Clock) SimulateSkew(ahead time.Duration) { c.skew.Store(int64(ahead)) }

// Local returns the uncorrected wall clock, which other servers measure.
func (c *Clock) Local() time.Time { return c.localAt(time.Now()) }

func (c *Clock) localAt(now time.Time) time.Time {
	if c == nil {
		return now
	}
	return now.Round(0).Add(time.Duration(c.skew.Load())) // Round(0) strips the monotonic reading
}

// Now returns the cluster time. Like any wall clock, it can jump.
func (c *Clock) Now() time.Time {
	_, cluster := c.read()
	return cluster
}

// Offset returns how far the local clock is certainly ahead of the cluster time. It is negative if the clock is behind.
func (c *Clock) Offset() time.Duration {
	local, cluster := c.read()
	return local.Sub(cluster)
}

// read returns the local time and the cluster time. The latter is the local time, clamped to the range from refresh.
func (c *Clock) read() (local, cluster time.Time) {
	now := time.Now()
	local = c.localAt(now)
	if c == nil {
		return local, local
	}

	median := c.median.Load()
	if median == nil || now.Sub(median.at) >= refreshInterval {
		median = c.refresh()
	}

	// The range applies to the moment of the refresh, so compare the local time of that moment, and advance the result.
	age := now.Sub(median.at)
	switch localAtRefresh := local.Add(-age); {
	case localAtRefresh.Before(median.earliest):
		return local, median.earliest.Add(age)
	case localAtRefresh.After(median.latest):
		return local, median.latest.Add(age)
	}
	return local, local
}

// Observe records that a server has read its wall clock at some moment between sentAt and now.
func (c *Clock) Observe(server Server, reading, sentAt time.Time) {
	c.record(server, reading, sentAt)

	c.confirmation.Lock()
	defer c.confirmation.Unlock()
	c.confirmation.hasMeasured = true
	if !c.IsConfirmed() {
		c.checkConfirmation()
	}
}

func (c *Clock) record(server Server, reading, sentAt time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	reading = reading.Round(0) // strip the monotonic reading
	roundTrip := now.Sub(sentAt)
	measured := bounds{at: now, earliest: reading, latest: reading.Add(roundTrip)}

	previous, isKnown := c.others[server]
	if isKnown {
		roundTrip = min(roundTrip, previous.roundTrip+now.Sub(previous.at)/roundTripDivisor)
	}

	// Earlier measurements narrow the bounds, so a delayed reply does no harm. If they contradict the new one,
	// the server's clock was set.
	known := previous.advancedTo(now)
	if isKnown && known.overlaps(measured) {
		measured = measured.intersect(known)
	} else {
		c.median.Store(nil) // a clock that is new or was set may move the median
	}
	c.others[server] = measurement{bounds: measured, roundTrip: roundTrip}
}

// ProbeInterval returns the time between two measurements of the same server. It is longer in a large cluster, where
// the probes would otherwise be a third of an idle node's messages.
func (c *Clock) ProbeInterval() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	interval := time.Duration(len(c.others)) * time.Second / probeRate
	return min(max(interval, minProbeInterval), maxProbeInterval)
}

// LongestRoundTrip returns the round trip to the most distant node.
func (c *Clock) LongestRoundTrip() (longest time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for server, m := range c.others {
		if !server.IsCoordinator && time.Since(m.at) <= maxAge {
			longest = max(longest, m.roundTrip)
		}
	}
	return longest
}

// Agreeing counts the clocks that are within a tolerance of the cluster time, including the local one.
func (c *Clock) Agreeing(tolerance time.Duration) int {
	count := 0
	for _, offset := range c.offsets() {
		if offset.Abs() <= tolerance {
			count++
		}
	}
	return count
}

// offsets returns how far each known clock is ahead of the cluster time, including the local one.
func (c *Clock) offsets() map[Server]time.Duration {
	local, cluster := c.read()
	offsets := map[Server]time.Duration{c.self: local.Sub(cluster)}

	c.mu.Lock()
	defer c.mu.Unlock()
	for server, b := range c.others {
		offsets[server] = b.advancedTo(time.Now()).earliest.Sub(cluster)
	}
	return offsets
}

// Expect tells the clock how many servers take part in the cluster time, including this one. Both numbers are 0 for a
// coordinator without a map, which uses its own clock.
func (c *Clock) Expect(nodes, coordinators int) {
	s := &c.confirmation
	s.Lock()
	defer s.Unlock()
	s.expected = max(c.self.weight(), nodes*nodeWeight+coordinators*coordinatorWeight)
	c.checkConfirmation()

	if s.silence == nil && s.expected > c.self.weight() {
		s.silence = time.AfterFunc(maxSilence, func() {
			s.Lock()
			defer s.Unlock()
			s.isOverdue = true
			c.checkConfirmation()
		})
	}
}

// checkConfirmation updates isConfirmed. One reply is not enough, because the first one usually comes from the same
// machine, which has the same wrong clock. The caller holds the lock of confirmation.
func (c *Clock) checkConfirmation() {
	var measured, agreeing int
	for server, offset := range c.offsets() {
		measured += server.weight()
		if offset.Abs() <= confirmTolerance {
			agreeing += server.weight()
		}
	}

	s := &c.confirmation
	isMedianKnown := s.expected > 0 && (2*agreeing > s.expected || measured >= s.expected)
	c.isConfirmed.Store(isMedianKnown || (s.isOverdue && s.hasMeasured))
}

// IsConfirmed reports whether this server has heard from enough other clocks since its start. Until then, Now may
// return the time of a wrong local clock.
func (c *Clock) IsConfirmed() bool { return c == nil || c.isConfirmed.Load() }

// MajorityTime returns the cluster time, and whether the clocks that agree with it now have more than half of the votes
// of all servers. Unlike IsConfirmed, it never assumes that silent servers are down, so a minority of wrong clocks
// cannot satisfy it. Use it for a time by which data is deleted.
func (c *Clock) MajorityTime() (_ time.Time, hasMajority bool) {
	if c == nil {
		return time.Now(), true
	}

	// The votes must be counted for the very reading that is returned, because a clock may be set at any moment.
	local, cluster := c.read()
	readAt := time.Now()
	agreeing := 0
	if local.Sub(cluster).Abs() <= majorityTolerance {
		agreeing = c.self.weight()
	}

	c.confirmation.Lock()
	defer c.confirmation.Unlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	for server, b := range c.others {
		if b.advancedTo(readAt).earliest.Sub(cluster).Abs() <= majorityTolerance {
			agreeing += server.weight()
		}
	}
	expected := c.confirmation.expected
	return cluster, expected > 0 && 2*agreeing > expected
}

// ErrUnconfirmed means that a server does not know the cluster time yet.
var ErrUnconfirmed = errors.New("this server has not compared its clock with those of the other servers since its start")

// Await waits until IsConfirmed is true, and returns ErrUnconfirmed if ctx is done first. Call it before a reading of
// Now that has a lasting effect.
func (c *Clock) Await(ctx context.Context) error {
	for !c.IsConfirmed() {
		select {
		case <-ctx.Done():
			return ErrUnconfirmed
		case <-time.After(awaitInterval):
		}
	}
	return nil
}

// These times are before and after every reading of a clock.
var distantPast, distantFuture = time.Unix(-1<<40, 0), time.Unix(1<<40, 0)

// refresh forgets servers without a recent measurement, and returns the range in which the median lies, whatever the
// local clock shows. The range begins at the median that results if the local clock is behind all others, and ends at
// the one that results if it is ahead of them. Within the range, the local clock itself is the median.
func (c *Clock) refresh() *bounds {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	if median := c.median.Load(); median != nil && now.Sub(median.at) < refreshInterval {
		return median // another goroutine has just refreshed it
	}

	early := []vote{{distantPast, c.self.weight()}}
	late := []vote{{distantFuture, c.self.weight()}}
	for server, m := range c.others {
		if now.Sub(m.at) > maxAge {
			delete(c.others, server)
			continue
		}
		b := m.advancedTo(now)
		early = append(early, vote{b.earliest, server.weight()})
		late = append(late, vote{b.latest, server.weight()})
	}

	median := &bounds{at: now, earliest: weightedMedian(early), latest: weightedMedian(late)}
	c.median.Store(median)
	return median
}

// vote is one server's contribution to the median.
type vote struct {
	time   time.Time
	weight int
}

// weightedMedian sorts the votes and returns their median. A tie goes to the earlier time, with which nothing
// expires too soon.
func weightedMedian(votes []vote) time.Time {
	slices.SortFunc(votes, func(a, b vote) int { return a.time.Compare(b.time) })
	total := 0
	for _, v := range votes {
		total += v.weight
	}

	i := 0
	weightSoFar := votes[0].weight
	for 2*weightSoFar < total {
		i++
		weightSoFar += votes[i].weight
	}
	return votes[i].time
}
