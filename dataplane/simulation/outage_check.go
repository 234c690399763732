package simulation

import (
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
)

// A TTL counts true time, even while no copy of its partition runs (rule Q6). The checks allow for the errors that the
// rule accepts, and for nothing else: a value may be late if a primary has reported that TTLs paused, and it may be
// early or late if most clocks were wrong.

const (
	// anchorError is how far an anchor may be off although all clocks run at the true rate.
	anchorError = 120 * time.Millisecond
	// failoverLag is how much logged time a failover may lose, because the new primary's messages were delayed.
	failoverLag = 1700 * time.Millisecond
)

// timeline is what the checks know of a partition's logged time.
type timeline struct {
	anchor    entry.Anchor
	skipped   entry.LoggedTime // the sum of all committed skips
	skippedAt instant          // when the last of them was committed
	pausedAt  instant          // when a primary last reported that TTLs had paused

	takenOverAt instant // when the no-op entry of a new primary was last committed
	failovers   int     // the takeovers that did not follow an outage
}

// recordNoop adds a committed no-op entry to the timeline.
func (t *groundTruth) recordNoop(e *entry.Entry) {
	w := t.w
	l := &t.timeline
	if n := len(t.log); n > 1 && t.log[n-2].Epoch != e.Epoch {
		if followsOutage := t.lastCopyStartedAt > l.takenOverAt; !followsOutage {
			l.failovers++
		}
		l.takenOverAt = w.now

		primary := t.committedBy
		primary.later(0, func() { t.checkOutagesCounted(primary) }) // by then it has published its view
	}

	anchor, hasAnchor := e.Anchor()
	if !hasAnchor {
		return
	}
	if anchor.Skipped > l.anchor.Skipped { // a schedule is too short for the anchor to forget a skip
		w.coverage[outagesSkipped]++
		l.skipped += anchor.Skipped - l.anchor.Skipped
		l.skippedAt = w.now
	}
	l.anchor = anchor
}

// skipError returns by how much a skip may have shortened or lengthened the TTL of a value that was written at an
// instant. While no majority confirms the time, a primary's clock drifts away from the anchor without a correction.
func (w *world) skipError(writtenAt instant) time.Duration {
	if !w.profile.clockSkew {
		return anchorError
	}
	return anchorError + time.Duration(float64(writtenAt)*(maxClockRate-1))
}

// checkOutagesCounted checks a primary that has begun to serve. For each value with a TTL, about as much logged time
// must have passed since its write as true time, even if no client reads that value.
func (t *groundTruth) checkOutagesCounted(primary *process) {
	w := t.w
	view := primary.views[t.id]
	if view == nil || !view.Serving || w.hadWrongMajority || t.wasUnsafelyRecovered() {
		return
	}

	now := view.LoggedAt(primary.now())
	for i := range w.keys {
		v := t.key(w.keys[i].name).latest()
		if v == nil || v.write.Expires == entry.Never || v.ttlFrom == nil || v.write.Epoch >= view.Epoch {
			continue
		}

		longest := time.Duration(float64(w.now-v.ttlFrom.startedAt)*maxClockRate) + w.skipError(w.now)
		shortest := time.Duration(float64(w.now-v.at)*minClockRate) - w.skipError(v.at)
		shortest -= time.Duration(t.timeline.failovers-v.failovers) * failoverLag
		if v.write.ClusterVersion < entry.AnchorVersion || t.timeline.pausedAt >= v.at {
			shortest = 0
		}

		passed := time.Duration(max(now, v.write.LoggedAt)-v.write.LoggedAt) * time.Millisecond
		if passed < shortest || passed > longest {
			w.fail(violation.Expiry, "%s: %s counts %v against the TTL of sequence %d, want %v to %v",
				t.id, primary.n.id, passed, v.sequence, shortest, longest)
		}
	}
}
