package replica

import (
	"fmt"
	"math"
	"time"
)

// A learner that is slower than the writes would make its primary keep ever more of the log in
// memory (K1). Writes do not wait for it. Instead the primary pauses the learner, when its entries
// exceed the limit, or when it has come no closer to the end of the log for learnerStallTimeout.

const learnerStallTimeout = time.Minute

// pace shows whether a learner keeps up with the writes.
type pace struct {
	minLag      int  // the fewest bytes of log that it lacked since replication started
	minLagAt    Time // when that was
	pauses      int  // since it was last in sync
	pausedUntil Time // nothing is sent to it until then
}

// reset restarts the measurement.
func (p *pace) reset(now Time) { p.minLag, p.minLagAt = math.MaxInt, now }

// SetLearnerLogLimit sets how many bytes of its log a primary keeps in memory for one learner
// alone, from the next tick on. A negative number means no limit, which is the default.
func (g *Shard) SetLearnerLogLimit(now Time, bytes int) {
	g.advanceClock(now)
	if bytes < 0 {
		bytes = math.MaxInt
	}
	g.learnerLogLimit = bytes
}

// retainedFor returns how many bytes of flushed entries stay in memory for the learner alone.
func (r *replica) retainedFor(pr *progress) int {
	from, retains := pr.retained(r.g.now)
	if pr.inSync || !retains || from >= r.flushed {
		return 0
	}
	from = max(from, r.log.base.Sequence)
	beyond := r.log.bytes(from, r.log.last().Sequence) - r.retention()
	return max(0, min(beyond, r.log.bytes(from, r.flushed)))
}

// pauseSlowLearners pauses the learners that are slower than the writes, except for one that is
// being added: entries commit only with it.
func (r *replica) pauseSlowLearners() {
	if r.role < Committing {
		return
	}
	for _, pr := range r.progress {
		if pr.inSync || r.mustWaitFor(pr) {
			continue
		}
		retained := r.retainedFor(pr)
		lag := r.log.bytes(pr.match, r.log.last().Sequence)
		if retained == 0 || pr.state != stateReplicate || r.isThrottledCatchUp(pr) || lag < pr.pace.minLag {
			pr.pace.minLag, pr.pace.minLagAt = lag, r.g.now
		}
		if retained > r.g.learnerLogLimit || r.g.now.Sub(pr.pace.minLagAt) >= learnerStallTimeout {
			r.pauseLearner(pr, retained)
		}
	}
}

// pauseLearner stops replication to a learner for a while, and frees the entries that were kept for
// it. The pause doubles each time. A snapshot under way is useless without these entries, and is
// cancelled (IsSnapshotSendActive).
func (r *replica) pauseLearner(pr *progress, retained int) {
	pause := r.g.cfg.Timings.ReadmitBackoff << min(pr.pace.pauses, 3)
	pr.pace = pace{pauses: pr.pace.pauses + 1, pausedUntil: r.g.now.Add(pause), minLagAt: r.g.now}
	pr.state, pr.match, pr.lastSent, pr.ackTimer = stateProbe, 0, 0, stopwatch{}
	pr.snapshot.id, pr.snapshot.started, pr.snapshot.retainUntil = 0, false, 0
	r.report(Finding{
		Kind: LearnerPaused, Partition: r.id, Sequence: r.log.last().Sequence, Learner: pr.node,
		Reason: fmt.Sprintf("slower than the writes: %d bytes of log were kept in memory for it", retained), Pause: pause,
	})
}

// isPaused reports whether nothing is sent to the learner now. There are no pauses below
// min-in-sync, because nothing is written then.
func (r *replica) isPaused(pr *progress) bool {
	return !pr.inSync && r.g.now < pr.pace.pausedUntil && !r.isBelowMinInSync()
}
