package redis

import (
	"bytes"
	"slices"
	"strconv"
)

// An application's lock protects other keys, but the node cannot tell which key is a lock. A pipeline therefore keeps
// two rules across all keys: a release follows all earlier commands, and a read follows all earlier acquisitions. It
// does so by placing a job in a later wave, or behind the other job in a chain. A wave is a set of jobs that run
// concurrently, and a chain is a sequence of jobs with the same keys that run in order within one wave.
//
// Whether a script releases a lock or only reads is known only after it has run. The pipeline therefore schedules it as
// a write that may acquire a lock, and discards the run if it has broken a rule. That is safe because a script runs on
// local copies of its keys.

// speculation is the state of a job that may run earlier than the lock order turns out to allow.
type speculation struct {
	tooEarlyFor flags // which of the flags "releases" and "observes" would have made the job wait for another chain
	actualOrder flags // which of these two flags turned out to apply to the scripts of the last run
	hasOnlyRead bool  // the last run was that of a script, and has changed nothing
	validity    validity
}

// validity indicates whether the result of a job's run counts.
type validity uint8

const (
	valid     validity = iota
	tentative          // the run has changed nothing, and counts unless an earlier job acquires a lock
	discarded          // the changes of the run were dropped, and the job must run again
)

// mustFollow reports whether the lock order makes the job wait for an earlier one.
func (j *job) mustFollow(earlier *job) bool {
	switch {
	case j.order&releases != 0:
		return true
	case earlier.order&acquires == 0:
		return false
	case j.order&observes != 0:
		return true
	}
	// Scripts that have only read will probably do so again, so they do not wait for each other.
	return j.hasOnlyRead && !earlier.hasOnlyRead
}

// lockWave returns the last wave that a job must follow because of locks, or 0.
func (r *round) lockWave(j *job) (wave int) {
	switch {
	case j.order&releases != 0:
		return r.waves
	case j.order&observes != 0:
		return r.lastAcquiringWave
	}

	if !j.hasOnlyRead {
		return 0
	}

	// lastAcquiringWave would be too strict for a script that has only read, which need not follow others like it.
	for i := range j.index {
		if j.mustFollow(&r.jobs[i]) {
			wave = max(wave, r.jobs[i].wave)
		}
	}
	return wave
}

// wouldOvertake reports whether j would break the lock order by joining the chain that ends with last. It would if it
// must follow a job of another chain in the same wave.
func (r *round) wouldOvertake(j *job, last *job) bool {
	if r.lockWave(j) < last.wave {
		return false
	}
	for i := range j.index {
		if other := &r.jobs[i]; other.wave == last.wave && other.chain != last.chain && j.mustFollow(other) {
			return true
		}
	}
	return false
}

// markEarlyJobs sets tooEarlyFor before a wave. The earlier jobs of a chain do not count, because they commit before
// the job or together with it.
func (r *round) markEarlyJobs() {
	var unfinished, acquiring chainSet
	for i := r.replied; i < len(r.jobs); i++ {
		j := &r.jobs[i]
		if j.isDone {
			continue
		}

		j.tooEarlyFor = noFlags
		if unfinished.hasOtherThan(j.chain) {
			j.tooEarlyFor |= releases
		}
		if acquiring.hasOtherThan(j.chain) {
			j.tooEarlyFor |= observes
		}

		unfinished.add(j.chain)
		if j.order&acquires != 0 {
			acquiring.add(j.chain)
		}
	}
}

// chainSet summarises a set of chains, keeping just enough to answer hasOtherThan.
type chainSet struct {
	last               int
	hasAny, hasSeveral bool
}

func (s *chainSet) add(chain int) {
	*s = chainSet{last: chain, hasAny: true, hasSeveral: s.hasOtherThan(chain)}
}

func (s *chainSet) hasOtherThan(chain int) bool { return s.hasSeveral || (s.hasAny && s.last != chain) }

// setValidity judges a run before its changes are kept. previous is the validity of the job before it in its chain.
// A tentative job may have to read again, so the rest of its chain must not change the keys yet.
func (j *job) setValidity(hasChanges bool, previous validity) {
	j.hasOnlyRead = j.actualOrder&observes != 0 && !hasChanges
	isEarly := j.actualOrder&j.tooEarlyFor != 0
	switch {
	case !isEarly && previous == valid:
		j.validity = valid
	case hasChanges:
		j.validity = discarded
	default:
		j.validity = tentative
	}
}

// resetEarlyJobs discards the results of the jobs that ran too early in a wave, and reports whether there were any.
// It makes all jobs valid again for the next wave.
func (r *round) resetEarlyJobs(wave int) (hasReset bool) {
	mayHaveAcquired := false // an earlier job may have acquired a lock during this wave, or may still do so
	for i := r.replied; i < len(r.jobs); i++ {
		j := &r.jobs[i]
		wasEarly := j.validity == discarded || (j.validity == tentative && mayHaveAcquired)
		if wasEarly && j.hasSucceeded() {
			j.undoEarlyRun()
			hasReset = true
		}
		j.validity = valid

		if j.wave >= wave && j.mayAcquire() {
			mayHaveAcquired = true
		}
	}
	return hasReset
}

func (j *job) hasSucceeded() bool { return j.isDone && j.err == nil }

// undoEarlyRun makes a job that has run too early unfinished again.
func (j *job) undoEarlyRun() {
	if j.validity == discarded {
		j.order |= j.actualOrder // the next schedule makes the job wait
	}
	j.isDone = false
	j.reset()
}

// mayAcquire reports whether the job may have acquired a lock, or may still do so. Every script that may write carries
// the flag "acquires", but one that has only read has acquired nothing.
func (j *job) mayAcquire() bool {
	wasRead := j.hasSucceeded() && j.hasOnlyRead
	return j.order&acquires != 0 && !wasRead
}

// transactionOrder returns the flags of all commands of a transaction. A read of keys that the transaction has written
// counts as a part of those writes, as the PTTL does after the INCR of a rate limiter.
func transactionOrder(plans []plan) (order flags) {
	written := map[string]bool{}
	isUnwritten := func(key []byte) bool { return !written[string(key)] }
	for i := range plans {
		p := &plans[i]
		order |= p.order & locking
		if p.order&observes != 0 && slices.ContainsFunc(p.keys, isUnwritten) {
			order |= observes
		}

		if !p.isRead() && len(p.keys) == 1 { // a command with several keys may only read some of them
			written[string(p.keys[0])] = true
		}
	}
	return order
}

// removesElements reports whether a command that a script calls can remove something from a collection. Lists and
// counters are included here, unlike outside scripts: a client can wait for its replies before it sends such a command
// itself, but not when a library hides the command in a script.
func removesElements(order flags, name string, args [][]byte) bool {
	switch name {
	case "lrem", "lpop", "rpop", "ltrim", "lmove", "rpoplpush", "lmpop":
		return true
	case "hincrby", "hincrbyfloat":
		return bytes.HasPrefix(args[3], []byte("-"))
	}
	return order&releases != 0
}

// isRelease reports whether a script's change of a value may have released a lock. Raising a number or extending a TTL
// releases nothing, and most rate limiters do no more than that.
func isRelease(before, after *value, mayRemove bool) bool {
	expiresSooner := after.ttl != noTTL && (before.ttl == noTTL || after.ttl < before.ttl)
	isAboutToExpire := expiresSooner && after.ttl < releasingTTL
	switch {
	case !before.exists:
		return false
	case !after.exists || isAboutToExpire:
		return true
	case before.hasSameData(after):
		return false
	case after.format.IsCollection():
		return mayRemove
	}
	return mayRemove || !hasGrown(before.data, after.data)
}

// hasGrown reports whether both values are numbers, and the second one is larger.
func hasGrown(before, after []byte) bool {
	const maxDigits = 32
	if len(before) > maxDigits || len(after) > maxDigits {
		return false
	}

	from, err := strconv.ParseFloat(string(before), 64)
	if err != nil {
		return false
	}
	to, err := strconv.ParseFloat(string(after), 64)
	return err == nil && to > from
}
