package redis

import (
	"errors"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// Consecutive jobs of a pipeline with different keys commit as one transaction, so that none overtakes another. The
// batch waits for one turn for all its keys, reads those that it needs, runs the jobs on the copies, and writes back.
//
// The commands remain separate. A batch ends before a job that meets any obstacle, and that job then runs alone, where
// it may wait or fail without affecting the earlier ones. If the batch cannot tell which job is the cause, as with a
// full disk, all of them run alone. Only a commit with an unknown outcome fails several jobs.

const (
	// maxBatchTime replaces maxGroupTime. It is longer, because each further batch costs several commits.
	maxBatchTime = 100 * time.Millisecond
	// maxBatchBytes is the size of the changed values at which a batch accepts no more jobs.
	maxBatchBytes = transaction.MaxBytes / 2
	// maxBatchConflicts is how often a batch may lose against other writers before its jobs run alone.
	maxBatchConflicts = 3
)

// errNoBatch means that not even the first job could run as a part of its batch.
var errNoBatch = errors.New("the jobs must run alone")

// runBatch ends at least the first of some jobs. The others are left for the next batch, unless they share its commit.
func runBatch(attempts []*attempt) {
	first := attempts[0]

	// Half of the timeout outlasts a failover. The other half is for the commit, or for running the first job alone.
	preparation := first.call.Within(first.call.Timeout() / 2)
	var err error = errConflict
	for lost := 0; lost < maxBatchConflicts && errors.Is(err, errConflict); lost++ {
		b := batch{group: group{leader: first}, attempts: attempts, preparation: &preparation}
		err = b.run()
	}
	if first.isDone {
		return
	}

	// The cause may pass, so the rest of a very long batch gets another try.
	for _, a := range attempts[:min(len(attempts), usualRound)] {
		a.job.isAlone = true
	}
	first.runAlone()
}

// batchBytes returns the request memory that a batch needs for the keys of a job, besides the job's own.
func batchBytes(j *job, kind batchKind) (bytes int) {
	switch kind {
	case onlyReads:
		bytes = request.ItemBytes
	case inTransaction:
		for _, key := range j.keys {
			bytes += placeBytes + 4*len(key) // the turn, the index, the check and the write each keep a copy
		}
	case singleJob, sameKeys:
	}
	return bytes
}

// A batch is a group of consecutive jobs of one pipeline, with any keys. It enters no queue.
type batch struct {
	group
	attempts    []*attempt
	preparation *request.Call // the call for the turn and the reads
}

// run commits the first jobs, and ends them if the write may have been applied.
func (b *batch) run() error {
	defer b.resetUnfinished()
	server := b.leader.server
	now := server.backend.Now()

	b.byKey = make(map[string]*value, len(b.attempts))
	b.members = make([]member, 0, len(b.attempts))
	copies := make([]*value, 0, len(b.attempts))
	isContended := false
	for _, a := range b.attempts {
		for _, key := range a.job.keys {
			if b.byKey[string(key)] == nil {
				v := &value{key: key}
				b.byKey[string(key)] = v
				copies = append(copies, v)
			}
		}
		isContended = isContended || server.conflicts.lowestContended(a.job.keys, now) != nil
	}

	if b.needsTurn(isContended) {
		b.turn = newTurn(server, &b.leader.call)
		defer b.turn.cancel()
		if err := b.turn.take(b.preparation, copies); err != nil {
			return err
		}
	}

	loaded := b.load(copies, isContended)
	for _, v := range copies[len(loaded):] {
		delete(b.byKey, string(v.key))
	}
	b.evaluateJobs()
	if len(b.members) == 0 {
		return errNoBatch
	}
	b.dropUnusedKeys()

	var err error
	if slices.ContainsFunc(b.copies, (*value).isChanged) {
		err = b.commit()
	} else {
		err = b.confirmReads()
	}
	if mayBeApplied(err) {
		b.endMembers(err)
	}
	return err
}

// needsTurn reports whether the batch begins with a turn. Across partitions, a conflict would cost several commits. The
// turn also shows that all primaries respond, before one of them can leave the outcome of all jobs unknown.
func (b *batch) needsTurn(isContended bool) bool {
	slot := b.leader.job.slot
	mayWrite := func(a *attempt) bool { return !a.job.isRead() }
	spansSlots := func(a *attempt) bool { return a.job.slot != slot || slot == severalSlots }
	return slices.ContainsFunc(b.attempts, mayWrite) && (isContended || slices.ContainsFunc(b.attempts, spansSlots))
}

// A need is how much a job must know about the old value of a key.
type need uint8

const (
	needsNothing need = iota // the key is neither read nor checked
	needsVersion             // only its existence, size, format and expiry matter
	needsData
)

// needFor returns what a job needs of one of its keys. It never reads the data of a key that its caller may only write.
func (j *job) needFor(key []byte, isContended bool) need {
	deletesHiddenKey := j.write != nil && j.hidesAbsence && len(j.keys) == 1
	switch {
	case j.onlyPuts() || deletesHiddenKey || j.writeOnly[string(key)]:
		return needsNothing
	case j.usesValues() && !j.needsNoData:
		return needsData
	case isContended && !j.hidesAbsence: // only a read of the data sees uncommitted writes
		return needsData
	}
	return needsVersion
}

// load reads each key separately, and returns the copies before the first one that it cannot fill at once. The checks
// of the commit prove later that all of them were current at one moment.
func (b *batch) load(copies []*value, isContended bool) []*value {
	ops, targets := b.prepareReads(copies, isContended)
	if len(ops) == 0 {
		return copies
	}
	results := make([]request.Result, len(ops))
	b.preparation.Do(ops, results)

	// Fetch the values that were too large for the first read.
	count := countWithin(ops, results, maxReadTogether)
	bytes := 0
	for i := range count {
		bytes += len(results[i].Response.Value) + missingBytes(&ops[i], &results[i])
	}
	if b.leader.memory.hold(bytes, noWait) != nil {
		return nil // alone, the jobs may wait for memory
	}
	readAgain(b.preparation, ops[:count], results[:count])

	for i, at := range targets {
		if i == count {
			return copies[:at]
		}
		if !copies[at].trySetFrom(&ops[i], &results[i]) {
			b.leaveOut(copies[at].key)
			return copies[:at]
		}
	}
	return copies
}

// prepareReads returns the reads of the keys that the jobs need, and the index in copies for each. It reserves free
// memory for their values, and marks the other copies as unread.
func (b *batch) prepareReads(copies []*value, isContended bool) (ops []replica.Operation, targets []int) {
	needs := map[*value]need{}
	for _, a := range b.attempts {
		for _, key := range a.job.keys {
			v := b.byKey[string(key)]
			if n := a.job.needFor(key, isContended); n > needs[v] {
				needs[v] = n
			}
		}
	}

	size := b.leader.memory.reserveEach(max(1, len(needs)))
	ops = make([]replica.Operation, 0, len(needs))
	for i, v := range copies {
		op := replica.Operation{Action: replica.Get, Key: v.key, MaxValueSize: size}
		switch n := needs[v]; {
		case n == needsNothing:
			v.isUnread = true
			continue
		case n == needsVersion:
			op.MaxValueSize = request.SizeOnly
		case isContended && b.turn != nil:
			// A Get would miss the writes that the primary has logged before the turn, but not yet committed.
			op = readOf(copies[i : i+1])
			op.MaxValueSize = size
			op.Turn.ID = b.turn.id
		}
		ops = append(ops, op)
		targets = append(targets, i)
	}
	return ops, targets
}

// trySetFrom fills an empty copy with the result of its read, and reports whether that result was complete.
func (v *value) trySetFrom(op *replica.Operation, r *request.Result) bool {
	if r.Failure != nil || missingBytes(op, r) > 0 {
		return false
	}
	if op.Transaction == nil {
		v.setFrom(&r.Response)
		return true
	}

	result, err := resultOf(op, r)
	if err != nil {
		return false
	}
	v.setFromGet(&result.Operations[0])
	return true
}

// leaveOut makes the jobs for a key run alone, so that the next batch does not try that key again.
func (b *batch) leaveOut(key []byte) {
	for _, a := range b.attempts {
		if slices.ContainsFunc(a.job.keys, func(other []byte) bool { return string(other) == string(key) }) {
			a.job.isAlone = true
		}
	}
}

// evaluateJobs runs jobs until one fails or lacks a copy, or until the batch is full.
func (b *batch) evaluateJobs() {
	began := time.Now()
	held := 0
	written := 0
	for _, a := range b.attempts {
		isFull := held >= maxGroupBytes || written >= maxBatchBytes || time.Since(began) >= maxBatchTime
		if isFull || b.lacksCopies(a) {
			return
		}

		heldBefore := a.memory.held
		writtenBefore := b.changedBytes(a.job.keys)
		if b.evaluate(a, followerTime(&b.leader.call)) != nil {
			a.reset()
			a.job.isAlone = true
			return
		}
		held += a.memory.held - heldBefore
		written += b.changedBytes(a.job.keys) - writtenBefore
	}
}

// changedBytes returns what the commit would log for some keys. Even a new TTL logs the whole value.
func (b *batch) changedBytes(keys [][]byte) (bytes int) {
	for _, key := range keys {
		if v := b.byKey[string(key)]; v.isChanged() {
			bytes += len(v.data) + v.omittedSize
		}
	}
	return bytes
}

// dropUnusedKeys limits the commit to the keys of the jobs that have run, and ends the turn of all others.
func (b *batch) dropUnusedKeys() {
	isUsed := make(map[*value]bool, len(b.byKey))
	b.copies = make([]*value, 0, len(b.byKey))
	for _, m := range b.members {
		for _, key := range m.job.keys {
			v := b.byKey[string(key)]
			if !isUsed[v] && (v.isChanged() || !v.isUnread) {
				isUsed[v] = true
				b.copies = append(b.copies, v)
			}
		}
	}

	if b.turn != nil {
		b.turn.keys = slices.DeleteFunc(b.turn.keys, func(v *value) bool { return isUsed[v] })
		b.turn.cancel()
		b.turn.keys = b.copies
	}
}

// confirmReads returns errConflict unless the copies of a batch that writes nothing were all current at one moment.
func (b *batch) confirmReads() error {
	if len(b.copies) <= 1 {
		return nil
	}
	if len(confirm(b.preparation, b.copies, nil)) == 0 {
		return nil
	}

	// A second read proves nothing about an absent key whose version is unknown, but a transaction does.
	checks := writeBack(b.copies)
	op := replica.NewOperation(replica.Transact, checks)
	result, err := resultOf(&op, do(b.preparation, op))
	if err == nil && result.FailedCheck != transaction.NoFailedCheck {
		b.noteContended(checks.Checks[result.FailedCheck].Key)
		return errConflict
	}
	if err != nil {
		return errNoBatch // nothing was written, whatever the error says
	}
	return nil
}
