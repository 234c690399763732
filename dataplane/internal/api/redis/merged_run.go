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
// Merging is only an attempt. It asks for a turn, in which the primaries delay other writes of the keys, but waits for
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
	hasReadAlready := len(p.round.results) > 0 // a GET has left a result, which only runWave can use
	wavesLeft := p.round.waves - wave + 1
	if wavesLeft < minMergedWaves || hasReadAlready {
		return false
	}
	if p.round.wavesRun < independentWaves && p.round.hasSeveralChains(wave) {
		return false // the jobs of this wave run concurrently anyway: see independentWaves
	}

	jobs, keys := p.mergeableJobs()
	if len(jobs) == 0 {
		return false
	}
	if p.backoff.takeSkip() {
		return false
	}
	return p.runMerged(jobs, keys, call)
}

// runMerged runs jobs as one group if the memory for their keys is free, and reports whether any has ended.
func (p *pipeline) runMerged(jobs []*job, keys [][]byte, call *request.Call) bool {
	bytes := len(keys) * placeBytes
	for _, key := range keys {
		bytes += 4 * len(key) // the turn, the index, the check and the write each keep a copy
	}
	if !p.conn.memory.tryAdd(&p.bytes, bytes) {
		return false
	}
	defer func() { p.bytes -= bytes }()

	share := p.conn.memory.takeShare(len(p.round.jobs))
	for _, j := range jobs {
		j.begin(p.conn.server, *call, share)
		j.tooEarlyFor = noFlags // the jobs run in order
	}

	leader := jobs[0]
	placeholder := &chain{} // a group expects its leader's chain, but a merged run enters no queue
	m := mergedRun{group: group{leader: leader, chains: []*chain{placeholder}}, jobs: jobs}
	m.run(keys)
	p.noteFailure(leader)
	p.backoff.adapt(leader.isDone)
	return leader.isDone
}

func (r *round) hasSeveralChains(wave int) bool {
	var chains chainSet
	for i := r.replied; i < len(r.jobs); i++ {
		if j := &r.jobs[i]; j.wave == wave && !j.isDone {
			chains.add(j.chain)
		}
	}
	return chains.hasSeveral
}

// mergeableJobs returns the first unfinished jobs and their keys, if it is worthwhile to merge them.
func (p *pipeline) mergeableJobs() (jobs []*job, keys [][]byte) {
	keyCount := 0
	for i := p.round.replied; i < len(p.round.jobs); i++ {
		j := &p.round.jobs[i]
		if j.isDone {
			continue
		}

		keyCount += len(j.keys)
		if keyCount > maxOperations || p.followsFailure(j) || !p.conn.server.isMergeable(j) {
			break
		}
		jobs = append(jobs, j)
	}

	jobs = worthMerging(jobs)
	for _, j := range jobs {
		keys = append(keys, j.keys...)
	}
	return jobs, keys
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

// worthMerging returns the jobs up to the last one that adds a wave because of locks, or nil if too few do.
func worthMerging(jobs []*job) []*job {
	var waves, lastWave, end int
	for i, j := range jobs {
		if j.order&locking != 0 && j.wave > lastWave {
			waves++
			lastWave = j.wave
			end = i + 1
		}
	}

	if waves < minMergedWaves {
		return nil
	}
	return jobs[:end]
}

// usesValues reports whether apply needs the bytes of the values. It never does for a caller who may only write.
func (p *plan) usesValues() bool {
	if p.write == nil {
		return true
	}
	comparesValue := func(c transaction.Check) bool { return c.Condition == transaction.HasValue }
	return p.write.Then[0].Action == transaction.Increment || slices.ContainsFunc(p.write.Checks, comparesValue)
}
