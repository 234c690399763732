package redis

import (
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
)

// A command that may release a lock waits for all earlier ones, so each needs a wave of its own: a step of the pipeline
// with its own commit. To avoid a long series of commits, a pipeline merges its first unfinished jobs into one group.
// They take effect at one moment, so none overtakes another.
//
// A merge may achieve nothing. It asks for a turn, in which the primaries delay other writes of the keys, but waits for
// no key. Whatever it has not committed is left to the waves.

const (
	// minMergedWaves is the number of waves from which merging is faster, despite its turn and its transaction across
	// partitions.
	minMergedWaves = 6
	// independentWaves is the number of waves for the jobs that follow no release: one for the writes, and one for the
	// reads after acquisitions. In a merged run they would only lock more keys.
	independentWaves = 2
)

// mergeBackoff keeps a connection from spending its time on merges that fail.
type mergeBackoff struct {
	length int // the number of opportunities that the connection skips after a failure
	left   int // how many of those are still to be skipped
}

// takeSkip reports whether to pass up the current opportunity to merge, and counts it if so.
func (b *mergeBackoff) takeSkip() bool {
	if b.left == 0 {
		return false
	}
	b.left--
	return true
}

// adapt shortens the backoff after a successful merge, and lengthens it after a failed one.
func (b *mergeBackoff) adapt(hasMerged bool) {
	if hasMerged {
		b.length /= 2
		return
	}
	b.length = min(2*b.length+1, maxPipeline)
	b.left = b.length
}

// tryMerge runs the first unfinished jobs as one group if that saves time, and reports whether any has ended.
func (p *pipeline) tryMerge(wave int, call *request.Call) bool {
	r := p.round
	hasReadAlready := len(r.results) > 0 // a GET has left a result, which only runWave can use
	wavesLeft := r.schedule.waves - wave + 1
	if wavesLeft < minMergedWaves || hasReadAlready {
		return false
	}
	if r.wavesRun < independentWaves && r.hasSeveralChains(wave) {
		return false // the jobs of this wave run concurrently anyway: see independentWaves
	}

	var jobs []int
	keyCount := 0
	for i := range r.unfinished {
		keyCount += len(r.jobs[i].keys)
		if keyCount > maxOperations || p.followsFailure(i) || !p.conn.server.isMergeable(&r.jobs[i]) {
			break
		}
		jobs = append(jobs, i)
	}

	ends := r.schedule.mergeEnds(jobs)
	jobs = jobs[:worthMerging(ends, len(jobs))]
	if len(jobs) == 0 || p.backoff.takeSkip() {
		return false
	}
	return p.runMerged(jobs, ends, call)
}

// runMerged runs jobs as one group if the memory for their keys is free, and reports whether any has ended.
func (p *pipeline) runMerged(jobs, ends []int, call *request.Call) bool {
	var keys [][]byte
	for _, i := range jobs {
		keys = append(keys, p.round.jobs[i].keys...)
	}
	bytes := len(keys) * placeBytes
	for _, key := range keys {
		bytes += 4 * len(key) // the turn, the index, the check and the write each keep a copy
	}
	if !p.conn.memory.tryAdd(&p.bytes, bytes) {
		return false
	}
	defer func() { p.bytes -= bytes }()

	m := mergedRun{ends: ends}
	share := p.conn.memory.takeShare(len(p.round.jobs))
	for _, i := range jobs {
		m.attempts = append(m.attempts, p.beginAttempt(i, call, share))
	}
	m.leader = m.attempts[0]
	m.run(keys)

	p.noteFailure(jobs[0])
	p.backoff.adapt(m.leader.isDone)
	return m.leader.isDone
}

func (r *round) hasSeveralChains(wave int) bool {
	var chains chainSet
	for i := range r.unfinishedIn(wave) {
		chains.add(r.schedule.positions[i].chain)
	}
	return chains.hasSeveral
}

// isMergeable reports whether a job may be a part of a merged run. The run locks its keys for the time of several
// commits, which would stall the other users of a popular key.
func (s *Server) isMergeable(j *job) bool {
	if len(j.keys) > maxSharingKeys || (j.writeOnly != nil && j.usesValues()) {
		return false
	}

	now := s.backend.Now()
	isPopular := s.conflicts.lowestContended(j.keys, now) != nil || s.busyKeys.lowestContended(j.keys, now) != nil
	return !isPopular && s.requests.MayTryTurn(j.keys)
}

// worthMerging returns how many jobs to merge, up to a limit, or 0 if they would replace too few waves. ends is the
// result of schedule.mergeEnds.
func worthMerging(ends []int, limit int) int {
	waves, _ := slices.BinarySearch(ends, limit+1)
	if waves < minMergedWaves {
		return 0
	}
	return ends[waves-1]
}

// usesValues reports whether apply needs the bytes of the values. It never does for a caller who may only write.
func (p *plan) usesValues() bool {
	if p.write == nil {
		return true
	}
	comparesValue := func(c transaction.Check) bool { return c.Condition == transaction.HasValue }
	return p.write.Then[0].Action == transaction.Increment || slices.ContainsFunc(p.write.Checks, comparesValue)
}
