package redis

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// Each release waits for the one before it, so a run of releases would take one commit after the other. A pipeline
// therefore merges its first unfinished jobs into one group. They take effect at one moment, so none overtakes another.
// Merging is only an attempt: it waits for no key, and leaves to the waves whatever it has not committed.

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

// skips reports whether to pass up the current opportunity to merge, and counts it if so.
func (b *mergeBackoff) skips() bool {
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
	hasReadAlready := len(p.results) > 0 // see getAtOnce
	if p.waves-wave+1 < minMergedWaves || hasReadAlready {
		return false
	}
	if p.wavesRun < independentWaves && p.hasSeveralChains(wave) {
		return false
	}

	jobs, keys := p.mergeableJobs()
	if len(jobs) == 0 || p.backoff.skips() {
		return false
	}

	bytes := len(keys) * placeBytes
	for _, key := range keys {
		bytes += 4 * len(key) // the turn, the index, the check and the write each keep a copy
	}
	if !p.conn.memory.tryAdd(&p.bytes, bytes) {
		return false
	}
	defer func() { p.bytes -= bytes }()

	share := p.conn.memory.share(len(p.jobs))
	for _, j := range jobs {
		j.begin(p.conn.server, *call, share)
		j.tooEarlyFor = 0
	}

	leader := jobs[0]
	m := mergedRun{group: group{leader: leader, chains: []*chain{{}}}, jobs: jobs}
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
	count := 0
	for i := p.replied; i < len(p.jobs); i++ {
		j := &p.jobs[i]
		if j.isDone {
			continue
		}

		count += len(j.keys)
		if count > maxOperations || p.followsFailure(j) || !p.conn.server.isMergeable(j) {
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
	isPopular := s.conflicts.firstOf(j.keys, now) != nil || s.busyKeys.firstOf(j.keys, now) != nil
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
	j := m.leader
	defer m.abandon()
	j.turn = &turn{id: rand.Uint64() | 1} // an ID of 0 would mean no turn
	defer j.cancelTurn()

	_, wanted := newCopies(keys)
	free := m.tryTurn(wanted)
	if !m.limitTo(free) || !m.limitTo(m.load(free)) {
		return
	}
	if !m.evaluateJobs() {
		return
	}
	m.dropUnusedKeys()

	// After other errors, nothing is written. The waves then find out which job was the cause, if there is time.
	switch err := m.commit(); {
	case err == nil, request.KindOf(err) == request.KindOutcomeUnknown:
		m.endMembers(err)
	case j.call.TimeLeft() <= 0:
		j.end(err)
	}
}

// tryTurn takes the turn for the keys that are free, and returns those before the first one that is not.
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

// limitTo ends the run before the first job that needs other copies, and reports whether enough jobs remain.
func (m *mergedRun) limitTo(copies []*value) bool {
	m.byKey = copiesByKey(copies)
	if end := slices.IndexFunc(m.jobs, m.lacksCopies); end >= 0 {
		m.jobs = worthMerging(m.jobs[:end])
	}
	return len(m.jobs) > 0
}

// load reads each key separately, and returns the copies before the first one that it cannot fill at once. It skips
// the values that no job uses, so a run of DELs costs the same for values of any size.
func (m *mergedRun) load(copies []*value) []*value {
	isUsed := map[string]bool{}
	for _, j := range m.jobs {
		if !j.usesValues() {
			continue
		}
		for _, key := range j.keys {
			isUsed[string(key)] = true
		}
	}

	memory := &m.leader.memory
	size := memory.reserveEach(max(1, len(isUsed)))
	ops := make([]replica.Operation, len(copies))
	for i, v := range copies {
		ops[i] = replica.Operation{Action: replica.Get, Key: v.key, MaxValueSize: request.SizeOnly}
		if isUsed[string(v.key)] {
			ops[i].MaxValueSize = size
		}
	}
	results := make([]request.Result, len(ops))
	call := m.leader.briefCall()
	call.Do(ops, results)

	count := countWithin(ops, results, maxReadTogether)
	bytes := 0
	for i := range count {
		bytes += len(results[i].Response.Value) + missingBytes(&ops[i], &results[i])
	}
	if memory.hold(bytes, noWait) != nil {
		return nil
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

// evaluateJobs runs jobs until one fails or the group is full, and reports whether their results may be committed.
func (m *mergedRun) evaluateJobs() bool {
	began := time.Now()
	held := 0
	for _, j := range m.jobs {
		if held >= maxGroupBytes || time.Since(began) >= maxMergedTime {
			break
		}
		if m.deletesNothing(j) {
			j.reply = j.apply([]*value{{}})
			m.members = append(m.members, member{job: j})
			continue
		}

		before := j.memory.held
		if m.evaluate(j, m.leader.followerTime(), valid) != nil {
			j.reset()
			break
		}
		held += j.memory.held - before
	}

	// Only the checks of a write prove that the separate reads have seen one moment.
	writes := slices.ContainsFunc(m.members, func(m member) bool { return m.hasChanges })
	needsOneMoment := slices.ContainsFunc(m.members, func(m member) bool { return len(m.keys) > 1 })
	return len(m.members) > 0 && (writes || !needsOneMoment)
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

	j := m.leader
	if unused := slices.DeleteFunc(j.turn.keys, func(v *value) bool { return isUsed[v] }); len(unused) > 0 {
		j.stepTurn(replica.CancelTurn, unused, maxBundle)
	}
	j.turn.keys = m.copies
}
