package redis

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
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
	// maxMergedTime replaces maxGroupTime. It is longer because no job was waiting for the keys when the turn began.
	maxMergedTime = 100 * time.Millisecond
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

// note adapts the backoff to the result of an attempt.
func (b *mergeBackoff) note(hasMerged bool) {
	if hasMerged {
		b.length /= 2
		return
	}
	b.length = min(2*b.length+1, maxPipeline)
	b.left = b.length
}

// tryMerge runs the first unfinished jobs as one group if that saves time, and reports whether any has ended.
func (p *pipeline) tryMerge(wave int, call *request.Call) bool {
	hasReadAlready := len(p.results) > 0 // getAtOnce has left a result, which only runWave can use
	wavesLeft := p.waves - wave + 1
	if wavesLeft < minMergedWaves || hasReadAlready {
		return false
	}
	if p.wavesRun < independentWaves && p.hasSeveralChains(wave) {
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

	share := p.conn.memory.takeShare(len(p.jobs))
	for _, j := range jobs {
		j.begin(p.conn.server, *call, share)
		j.tooEarlyFor = noFlags // the jobs run in order
	}

	leader := jobs[0]
	placeholder := &chain{} // a group expects its leader's chain, but a merged run enters no queue
	m := mergedRun{group: group{leader: leader, chains: []*chain{placeholder}}, jobs: jobs}
	m.run(keys)
	p.noteFailure(leader)
	p.backoff.note(leader.isDone)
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
	for i := p.replied; i < len(p.jobs); i++ {
		j := &p.jobs[i]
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

// mergedRun is a group of consecutive jobs of one pipeline, with any keys. It enters no queue.
type mergedRun struct {
	group
	jobs []*job
}

// run completes a prefix of the jobs, which may be empty. It stops before the first key that is busy, unavailable or
// too large.
func (m *mergedRun) run(keys [][]byte) {
	leader := m.leader
	defer m.endAttempt()
	leader.turn = &turn{id: newTurnID()}
	defer leader.cancelTurn()

	_, wanted := newCopies(keys)
	free := m.tryTurn(wanted)
	m.limitTo(free)
	if len(m.jobs) == 0 {
		return
	}
	loaded := m.load(free)
	m.limitTo(loaded)
	if len(m.jobs) == 0 {
		return
	}

	m.evaluateJobs()
	if !m.mayCommit() {
		return
	}
	m.dropUnusedKeys()

	switch err := m.commit(); {
	case mayBeApplied(err):
		m.endMembers(err)
	case leader.call.TimeLeft() <= 0:
		leader.end(err)
	default:
		// Nothing is written. The jobs run again in their waves, where the error fails only the one that caused it.
	}
}

// tryTurn takes the turn for the keys that are free, and returns those before the first one that is not. It notes the
// busy keys, so that the next merges avoid them.
func (m *mergedRun) tryTurn(wanted []*value) []*value {
	s := m.leader.server
	granted := copiesByKey(m.leader.extendTurn(wanted))
	end := len(wanted)
	for i, v := range wanted {
		if granted[string(v.key)] == nil {
			s.busyKeys.note(v.key, s.backend.Now())
			end = min(end, i)
		}
	}
	return wanted[:end]
}

// limitTo makes copies the group's only keys, and keeps the jobs before the first one that needs another key. If too
// few would remain to be worth merging, it drops all.
func (m *mergedRun) limitTo(copies []*value) {
	m.byKey = copiesByKey(copies)
	if end := slices.IndexFunc(m.jobs, m.lacksCopies); end >= 0 {
		m.jobs = worthMerging(m.jobs[:end])
	}
}

// keysWithUsedValues returns the keys whose bytes some job needs.
func (m *mergedRun) keysWithUsedValues() map[string]bool {
	isUsed := map[string]bool{}
	for _, j := range m.jobs {
		if !j.usesValues() {
			continue
		}
		for _, key := range j.keys {
			isUsed[string(key)] = true
		}
	}
	return isUsed
}

// prepareReads returns a read for each copy, and reserves free memory for their values. The reads skip the values that
// no job uses, so a run of DELs costs the same for values of any size.
func (m *mergedRun) prepareReads(copies []*value) []replica.Operation {
	isUsed := m.keysWithUsedValues()
	size := m.leader.memory.reserveEach(max(1, len(isUsed)))
	ops := make([]replica.Operation, len(copies))
	for i, v := range copies {
		ops[i] = replica.Operation{Action: replica.Get, Key: v.key, MaxValueSize: request.SizeOnly}
		if isUsed[string(v.key)] {
			ops[i].MaxValueSize = size
		}
	}
	return ops
}

// load reads each key separately, and returns the copies before the first one that it cannot fill at once.
func (m *mergedRun) load(copies []*value) []*value {
	ops := m.prepareReads(copies)
	results := make([]request.Result, len(ops))
	call := m.leader.briefCall()
	call.Do(ops, results)

	// Fetch the values that were too large for the first read.
	count := countWithin(ops, results, maxReadTogether)
	bytes := 0
	for i := range count {
		bytes += len(results[i].Response.Value) + missingBytes(&ops[i], &results[i])
	}
	if m.leader.memory.hold(bytes, noWait) != nil {
		return nil // the jobs run in their waves, where they may wait for memory
	}
	readAgain(&call, ops[:count], results[:count])

	for i, v := range copies[:count] {
		if results[i].Failure != nil || missingBytes(&ops[i], &results[i]) > 0 {
			return copies[:i]
		}
		v.setFrom(&results[i].Response)
	}
	return copies[:count]
}

// evaluateJobs runs jobs until one fails or the group is full.
func (m *mergedRun) evaluateJobs() {
	began := time.Now()
	held := 0
	for _, j := range m.jobs {
		if held >= maxGroupBytes || time.Since(began) >= maxMergedTime {
			break
		}
		if m.deletesNothing(j) {
			missing := &value{} // the group's own copy must stay unchanged
			j.reply = j.apply([]*value{missing})
			m.members = append(m.members, member{job: j})
			continue
		}

		before := j.memory.held
		if m.evaluate(j, m.leader.followerTime(), valid) != nil {
			j.reset() // the job runs again in its wave
			break
		}
		held += j.memory.held - before
	}
}

// mayCommit reports whether the results of the jobs count. A job with several keys must see them at one moment, and
// only the checks of a write prove that the separate reads have done so.
func (m *mergedRun) mayCommit() bool {
	hasWrites := slices.ContainsFunc(m.members, func(j member) bool { return j.hasChanges })
	needsOneMoment := slices.ContainsFunc(m.members, func(j member) bool { return len(j.keys) > 1 })
	return len(m.members) > 0 && (hasWrites || !needsOneMoment)
}

// deletesNothing reports whether a job deletes a missing key, as the invalidations of a cache often do. Such a job
// needs no commit when it runs alone, so it must not cause one here.
func (m *mergedRun) deletesNothing(j *job) bool {
	isDelete := j.write != nil && len(j.keys) == 1 && j.write.Then[0].Action == transaction.Delete
	return isDelete && !j.hidesAbsence && !m.byKey[string(j.keys[0])].exists
}

// dropUnusedKeys limits the commit to the keys of the jobs that have run, and ends the turn of all others.
func (m *mergedRun) dropUnusedKeys() {
	isUsed := map[*value]bool{}
	for _, member := range m.members {
		for _, key := range member.keys {
			if v := m.byKey[string(key)]; !isUsed[v] {
				isUsed[v] = true
				m.copies = append(m.copies, v)
			}
		}
	}

	leader := m.leader
	unused := slices.DeleteFunc(leader.turn.keys, func(v *value) bool { return isUsed[v] })
	if len(unused) > 0 {
		leader.stepTurn(replica.CancelTurn, unused, maxKeysPerBundle)
	}
	leader.turn.keys = m.copies
}
