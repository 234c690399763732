package replica

import (
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

// Logged time stands still while no replica of a partition runs, but a TTL must not. A primary therefore records the
// cluster time beside the logged time, which is called the anchor. After an outage, the next primary skips forward to
// the logged time that the anchor gives for the present (Q6).
//
// A skip deletes values, so it must not depend on a wrong clock:
//
//   - Both times must have been confirmed by a majority of all servers.
//   - A replica that has followed a serving primary has missed no time, and skips nothing whatever the clocks show.
//   - When the cluster time jumps or drifts, a serving primary moves the anchor, and never the logged time. Readers
//     rely on that (R2).
//   - A primary that serves without the skip replaces the anchor first. A later skip would otherwise shorten the TTLs
//     of its new values by the length of the outage.

const (
	// clusterTimeInterval is how often an executor group compares the cluster time with its own clock.
	clusterTimeInterval = 250 * time.Millisecond
	// maxDrift is how far these two clocks, or the anchor and the logged time, may move apart without a correction.
	maxDrift = 50 * time.Millisecond
	// maxFollowerLag is how far the delay of messages may set a secondary's logged time back behind its primary's.
	maxFollowerLag = 500 * time.Millisecond
	// maxConfirmationWait is how long a takeover waits for a majority of the clocks. Servers that have just connected
	// need a round trip, and any others are probably down.
	maxConfirmationWait = 500 * time.Millisecond
	// maxSkippedTo keeps absurd clocks from moving the logged time beyond the range of a time.Duration.
	maxSkippedTo = entry.LoggedTime(150 * 365 * 24 * time.Hour / time.Millisecond)
)

// clusterClock is an executor group's view of the cluster time: the last confirmed reading, which the node's monotonic
// clock carries forward.
type clusterClock struct {
	reading     time.Time // zero until a majority has confirmed a time in this incarnation
	readAt      Time
	isConfirmed bool // the majority still agreed at checkedAt
	checkedAt   Time
}

func (c *clusterClock) isKnown() bool { return !c.reading.IsZero() }

func (c *clusterClock) at(now Time) time.Time { return c.reading.Add(now.Sub(c.readAt)) }

// unixMilli returns the cluster time in the form of an anchor, or zero if it is unknown.
func (c *clusterClock) unixMilli(now Time) uint64 {
	if !c.isKnown() {
		return 0
	}
	return uint64(c.at(now).UnixMilli())
}

// checkClusterTime asks the host for the cluster time. If that has moved, the next tick checks all anchors.
func (g *ExecutorGroup) checkClusterTime() {
	c := &g.clusterClock
	c.checkedAt = g.now

	var reading time.Time
	var readAt Time
	reading, readAt, c.isConfirmed = g.cfg.ClusterTime()
	c.isConfirmed = c.isConfirmed && reading.Unix() > 0 // an anchor cannot express a time before 1970
	if c.isConfirmed && (!c.isKnown() || reading.Sub(c.at(readAt)).Abs() > maxDrift) {
		c.reading = reading
		c.readAt = readAt
		g.schedule.allDue = true
	}
}

// newestAnchor returns the anchor as of the end of the log.
func (d *localData) newestAnchor() entry.Anchor {
	for s := d.log.last().Sequence; s > d.applied; s-- {
		if a, ok := d.log.at(s).Anchor(); ok {
			return a
		}
	}
	return d.state.Anchor()
}

// hasExpiringValues reports whether a value has a TTL, or may get one from an unapplied entry or a lock.
func (d *localData) hasExpiringValues() bool {
	if d.state.NextExpiry() != entry.Never {
		return true
	}

	for s := d.applied + 1; s <= d.log.last().Sequence; s++ {
		if d.log.at(s).SetsExpiry() {
			return true
		}
	}
	for _, u := range d.transactions.byID {
		if u.Kind == entry.Prepare && u.SetsExpiry() {
			return true
		}
	}
	return false
}

// servedClock is the logged time of the last primary that this incarnation has seen serve, which may be itself.
type servedClock struct {
	origin  Time // see loggedClock.origin
	isKnown bool
}

// mayHavePaused reports whether the TTLs of a new primary's values may have stood still. They have not if its logged
// time has kept up with that of a primary that served.
func (d *localData) mayHavePaused() bool {
	hasKeptUp := d.served.isKnown && d.clock.origin().Sub(d.served.origin) <= maxFollowerLag
	return !hasKeptUp && d.hasExpiringValues()
}

// lacksTimeToSkip reports whether a new primary would skip an outage if it had a confirmed cluster time.
func (r *replica) lacksTimeToSkip() bool {
	r.group.checkClusterTime()
	return !r.group.clusterClock.isConfirmed && r.mayHavePaused() && r.newestAnchor().HasClusterTime()
}

// awaitsClusterTime reports whether a takeover that has compared the logs must wait before it continues.
func (r *replica) awaitsClusterTime() bool {
	t := &r.takeover
	if t.comparedAt == NoTime {
		t.comparedAt = r.group.now
	}
	return r.group.now.Sub(t.comparedAt) < maxConfirmationWait && r.lacksTimeToSkip()
}

// logFirstNoop logs the no-op entry of a new primary. Below min-in-sync the primary accepts no value, so it can leave
// the skip for the time when more servers have returned.
func (r *replica) logFirstNoop() {
	if !r.lacksTimeToSkip() || !r.isBelowMinInSync() {
		r.resumeClock()
		return
	}

	r.takeover.isSkipPostponed = true
	r.group.report(Observation{Kind: TTLsPaused, Partition: r.id, Reason: reasonUnconfirmed})
	r.logTakeoverNoop(&entry.Entry{Kind: entry.Noop})
}

// maybeEndPostponement logs a second no-op entry once the cluster time is confirmed, and at the latest when the first
// one could commit.
func (r *replica) maybeEndPostponement() {
	if r.takeover.isSkipPostponed && (r.group.clusterClock.isConfirmed || !r.isBelowMinInSync()) {
		r.group.checkClusterTime()
		r.takeover.isSkipPostponed = false
		r.resumeClock()
	}
}

// These are the reasons of the observation TTLsPaused.
const (
	reasonUnrecorded  = "no confirmed cluster time was recorded before the outage"
	reasonUnconfirmed = "no majority of the servers confirms the cluster time"
	reasonImplausible = "the cluster time is implausibly far ahead"
)

// resumeClock skips the time that the partition has missed, if possible, and logs the no-op entry with which the
// primary begins to serve. The caller has just checked the cluster time.
func (r *replica) resumeClock() {
	g := r.group
	old := r.newestAnchor()
	if old != (entry.Anchor{}) { // the anchor proves the cluster version, even if this node's map is older
		g.clusterVersion = max(g.clusterVersion, entry.AnchorVersion)
	}

	r.anchor = old
	if g.clusterVersion >= entry.AnchorVersion && r.mayHavePaused() {
		if reason := r.skipOutage(); reason != "" {
			g.report(Observation{Kind: TTLsPaused, Partition: r.id, Reason: reason})
		}
	}
	r.served = servedClock{origin: r.clock.origin(), isKnown: true}

	noop := &entry.Entry{Kind: entry.Noop}
	if r.anchor != old || r.isAnchorOutdated() {
		noop = r.moveAnchor()
	}
	r.logTakeoverNoop(noop)
}

// skipOutage advances the logged time to the present, or returns the reason why it cannot.
func (r *replica) skipOutage() (reason string) {
	g := r.group
	from := r.loggedNow()
	to := r.anchor.LoggedAt(g.clusterClock.unixMilli(g.now))

	switch {
	case !r.anchor.HasClusterTime():
		return reasonUnrecorded
	case !g.clusterClock.isConfirmed:
		return reasonUnconfirmed
	case to > maxSkippedTo:
		return reasonImplausible
	case to > from:
		r.clock.observeUpdate(to, g.now)
		r.anchor = r.anchor.AfterSkip(from, to)
	}
	return ""
}

// canSetFirstAnchor reports whether the partition has recorded no cluster time, although this primary knows one.
func (r *replica) canSetFirstAnchor() bool {
	g := r.group
	return !r.anchor.HasClusterTime() && g.clusterVersion >= entry.AnchorVersion && g.clusterClock.isKnown()
}

// isAnchorOutdated reports whether a primary must log a new anchor. A wrong anchor is always replaced, because a value
// with a TTL may arrive at any time. The first one waits for such a value, so other partitions stay idle.
func (r *replica) isAnchorOutdated() bool {
	c := &r.group.clusterClock
	if !r.anchor.HasClusterTime() {
		return r.canSetFirstAnchor() && r.state.NextExpiry() != entry.Never
	}
	if !c.isKnown() {
		return true // this primary cannot tell whether its logged time still matches the anchor
	}

	// Both sides refer to the anchor's logged time, so the result does not change as time passes.
	anchoredAt := r.clock.origin().Add(time.Duration(r.anchor.At) * time.Millisecond)
	return c.at(anchoredAt).Sub(time.UnixMilli(int64(r.anchor.UnixMilli))).Abs() > maxDrift
}

// moveAnchor sets the anchor to the present, and returns the entry that the caller must log.
func (r *replica) moveAnchor() *entry.Entry {
	r.anchor.UnixMilli = r.group.clusterClock.unixMilli(r.group.now)
	r.anchor.At = r.loggedNow()
	return entry.NewAnchorEntry(r.anchor)
}

// tickAnchor keeps the anchor of a serving primary up to date.
func (r *replica) tickAnchor() {
	if r.isAnchorOutdated() && !r.isCommitStalled() {
		r.appendOwnEntry(nil, r.moveAnchor())
	}
}
