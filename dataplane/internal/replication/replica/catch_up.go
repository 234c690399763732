package replica

import (
	"fmt"
	"math"
	"sort"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// An entry stays in memory until it is applied and flushed. After that it stays only for replicas that are behind,
// because they would otherwise need a snapshot.
//
// A learner that is slower than the writes would make its primary keep more and more of the log, until writes are
// rejected for lack of memory (K1). To prevent this, the primary pauses the learner when the retained entries exceed a
// limit, or when the learner has come no closer to the end of the log for learnerStallTimeout.

// Trim reports that a partition's entries up to sequence are flushed, so recovery does not need these
// entries. The executor group keeps flushed entries in memory for learners, within Config.LogRetention.
func (g *ExecutorGroup) Trim(id partition.ID, sequence uint64) {
	if r := g.replicas[id]; r != nil {
		r.trim(sequence)
		g.schedule.slots[r.slot].logBytes = r.logBytes()
		g.schedule.earliest = NoTime // request a tick, because the driver publishes the log's size only after one
	}
}

// trim removes flushed entries from memory. It keeps those that other replicas still need, and as many more as the
// retention limit allows.
func (r *replica) trim(flushed uint64) {
	r.flushed = max(r.flushed, min(flushed, r.applied))

	retention := r.retention()
	upTo := r.flushed
	for _, pr := range r.progress {
		if after, ok := pr.needsLogAfter(r.group.now); ok {
			upTo = min(upTo, after)
		}
	}

	base := r.log.base.Sequence
	last := r.log.last().Sequence
	if upTo <= base || r.log.bytes(base, last) <= retention {
		return
	}

	// Drop the fewest entries that bring the log within the limit.
	excess := sort.Search(int(upTo-base), func(n int) bool {
		return r.log.bytes(base+uint64(n), last) <= retention
	})
	r.log.trim(base + uint64(excess))
}

// retention returns how many bytes of this log stay in memory.
func (r *replica) retention() int {
	return r.group.cfg.LogRetention / max(1, len(r.group.sorted))
}

// learnerStallTimeout is how long a learner may fail to reduce its lag before it is paused.
const learnerStallTimeout = time.Minute

// pace tracks whether a learner keeps up with the writes.
type pace struct {
	minLag      int  // the fewest bytes of log that the learner lacked since replication started
	minLagAt    Time // when the learner had that lag
	pauses      int  // the pauses since the learner was last in sync
	pausedUntil Time // the primary sends the learner nothing until then
}

// reset restarts the measurement.
func (p *pace) reset(now Time) {
	p.minLag = math.MaxInt
	p.minLagAt = now
}

// SetLearnerLogLimit sets how many bytes of its log a primary keeps in memory for one learner
// alone, from the next tick on. The default is Unlimited.
func (g *ExecutorGroup) SetLearnerLogLimit(now Time, bytes int) {
	g.advanceClock(now)
	if bytes <= Unlimited {
		bytes = math.MaxInt
	}
	g.learnerLogLimit = bytes
}

// bytesKeptFor returns how many bytes of flushed entries stay in memory for the learner alone.
func (r *replica) bytesKeptFor(pr *progress) int {
	from, retains := pr.needsLogAfter(r.group.now)
	if pr.inSync || !retains || from >= r.flushed {
		return 0
	}

	// The learner is charged only for what trim would otherwise drop: flushed entries beyond the retention limit.
	from = max(from, r.log.base.Sequence)
	beyondRetention := r.log.bytes(from, r.log.last().Sequence) - r.retention()
	flushedBytes := r.log.bytes(from, r.flushed)
	return max(0, min(beyondRetention, flushedBytes))
}

// pauseSlowLearners pauses the learners that are slower than the writes. A learner that is being added is exempt,
// because commits already depend on it.
func (r *replica) pauseSlowLearners() {
	if r.role < Committing {
		return
	}

	for _, pr := range r.progress {
		if r.mustWaitFor(pr) {
			continue
		}

		retained := r.bytesKeptFor(pr)
		lag := r.log.bytes(pr.match, r.log.last().Sequence)

		// The stall timeout restarts whenever the learner reduces its lag, or is not expected to.
		mustReduceLag := retained != 0 && pr.state == stateReplicate && !r.isThrottledCatchUp(pr)
		if !mustReduceLag || lag < pr.pace.minLag {
			pr.pace.minLag = lag
			pr.pace.minLagAt = r.group.now
		}

		if retained > r.group.learnerLogLimit || r.group.now.Sub(pr.pace.minLagAt) >= learnerStallTimeout {
			r.pauseLearner(pr, retained)
		}
	}
}

// pauseLearner stops replication to a learner for a while, and frees the entries that were kept for the
// learner. The pause doubles each time. A snapshot under way is useless without these entries, and is
// cancelled (IsSnapshotSendActive).
func (r *replica) pauseLearner(pr *progress, retained int) {
	pause := r.group.cfg.Timings.ReadmitBackoff << min(pr.pace.pauses, maxBackoffDoublings)
	pr.pace = pace{pauses: pr.pace.pauses + 1, pausedUntil: r.group.now.Add(pause), minLagAt: r.group.now}

	pr.becomeProbe()
	pr.ackTimer = stopwatch{}
	pr.snapshot.id = noID
	pr.snapshot.started = false
	pr.snapshot.retainUntil = NoTime

	r.report(Observation{
		Kind:      LearnerPaused,
		Partition: r.id,
		Sequence:  r.log.last().Sequence,
		Learner:   pr.node,
		Reason:    fmt.Sprintf("slower than the writes: %d bytes of log were kept in memory for it", retained),
		Pause:     pause,
	})
}
