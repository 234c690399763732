package redis

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// A command that may release a lock waits for all earlier ones, so each needs a wave and a commit of its own. To avoid
// a long series of commits, a pipeline merges its first unfinished jobs into one group. They take effect at one
// moment, so none overtakes another.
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
	if len(jobs) == 0 {
		return false
	}
	if p.backoff.left > 0 {
		p.backoff.left--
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

// maxMergedTime replaces maxGroupTime. It is longer because no job was waiting for the keys when the turn began.
const maxMergedTime = 100 * time.Millisecond

// mergedRun is a group of consecutive jobs of one pipeline, with any keys. It enters no queue.
type mergedRun struct {
	group
	attempts []*attempt
	ends     []int // see schedule.mergeEnds
}

// run completes a prefix of the jobs, which may be empty. It stops before the first key that is busy, unavailable or
// too large.
func (m *mergedRun) run(keys [][]byte) {
	defer m.resetUnfinished()
	m.turn = newTurn(m.leader.server, &m.leader.call)
	defer m.turn.cancel()

	_, wanted := newCopies(keys)
	free := m.takeFreeKeys(wanted)
	if !m.limitTo(free) {
		return
	}
	loaded := m.load(free)
	if !m.limitTo(loaded) {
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
	case m.leader.call.TimeLeft() <= 0:
		m.leader.end(err)
	default:
		// Nothing is written. The jobs run again in their waves, where the error fails only the one that caused it.
	}
}

// takeFreeKeys takes the turn for the keys that are free, and returns those before the first one that is not. It notes
// the busy keys, so that the next merges avoid them.
func (m *mergedRun) takeFreeKeys(wanted []*value) []*value {
	s := m.leader.server
	granted := copiesByKey(m.turn.extend(wanted))
	end := len(wanted)
	for i, v := range wanted {
		if granted[string(v.key)] == nil {
			s.busyKeys.note(v.key, s.backend.Now())
			end = min(end, i)
		}
	}
	return wanted[:end]
}

// limitTo makes copies the group's only keys, and keeps the jobs before the first one that needs another key. It
// reports whether they are still worth merging.
func (m *mergedRun) limitTo(copies []*value) bool {
	m.byKey = copiesByKey(copies)
	if limit := slices.IndexFunc(m.attempts, m.lacksCopies); limit >= 0 {
		m.attempts = m.attempts[:worthMerging(m.ends, limit)]
	}
	return len(m.attempts) > 0
}

// prepareReads returns a read for each copy, and reserves free memory for their values. The reads skip the values that
// no job uses, so a run of DELs costs the same for values of any size.
func (m *mergedRun) prepareReads(copies []*value) []replica.Operation {
	isUsed := map[string]bool{}
	for _, a := range m.attempts {
		if a.job.usesValues() {
			for _, key := range a.job.keys {
				isUsed[string(key)] = true
			}
		}
	}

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
	call := m.turn.briefCall()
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
	for _, a := range m.attempts {
		if held >= maxGroupBytes || time.Since(began) >= maxMergedTime {
			break
		}
		if m.deletesNothing(a.job) {
			missing := &value{} // the group's own copy must stay unchanged
			a.reply = a.job.apply([]*value{missing}, nil)
			m.members = append(m.members, member{attempt: a})
			continue
		}

		before := a.memory.held
		if m.evaluate(a, followerTime(&m.leader.call), valid) != nil {
			a.reset() // the job runs again in its wave
			break
		}
		held += a.memory.held - before
	}
}

// mayCommit reports whether the results of the jobs count. A job with several keys must see them at one moment, and
// only the checks of a write prove that the separate reads have done so.
func (m *mergedRun) mayCommit() bool {
	hasWrites := slices.ContainsFunc(m.members, func(a member) bool { return a.hasChanges })
	needsOneMoment := slices.ContainsFunc(m.members, func(a member) bool { return len(a.job.keys) > 1 })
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
	for _, a := range m.members {
		for _, key := range a.job.keys {
			if v := m.byKey[string(key)]; !isUsed[v] {
				isUsed[v] = true
				m.copies = append(m.copies, v)
			}
		}
	}

	unused := slices.DeleteFunc(m.turn.keys, func(v *value) bool { return isUsed[v] })
	if len(unused) > 0 {
		m.turn.send(replica.CancelTurn, unused, maxKeysPerBundle)
	}
	m.turn.keys = m.copies
}
