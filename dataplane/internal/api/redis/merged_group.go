package redis

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// maxMergedTime replaces maxGroupTime. It is longer because no job was waiting for the keys when the turn began.
const maxMergedTime = 100 * time.Millisecond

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
	free := m.takeFreeKeys(wanted)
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

// takeFreeKeys takes the turn for the keys that are free, and returns those before the first one that is not. It notes
// the busy keys, so that the next merges avoid them.
func (m *mergedRun) takeFreeKeys(wanted []*value) []*value {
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
	for _, j := range m.members {
		for _, key := range j.keys {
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
