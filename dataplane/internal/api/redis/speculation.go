package redis

import (
	"bytes"
	"slices"
	"strconv"
)

// The lock order (see schedule.go) depends on whether a job acquires a lock, releases one or reads. A command declares
// that in its flags, but what a script does is known only after it has run. The pipeline therefore schedules a script
// as a write that may acquire a lock, and checks each run in three stages:
//
//  1. Before a wave, markEarlyJobs tells each attempt what it would be too early for.
//  2. Before a group keeps the changes of a run, judge compares that with what the script has done. The changes are
//     still only in local copies, so the group can drop them.
//  3. After the wave, dropEarlyAttempts forgets the runs that do not count, and corrects their steps, so that the next
//     schedule makes the jobs wait.
//
// The first unfinished job is never too early, so every wave ends at least one job.

// speculation is the state of an attempt that may run earlier than the lock order turns out to allow.
type speculation struct {
	tooEarlyFor flags // which of the flags "releases" and "observes" would have made the job wait for another chain
	actualOrder flags // which of these two flags turned out to apply to the job's scripts
	hasOnlyRead bool  // the job's last run was that of a script, and has changed nothing
	validity    validity
}

// validity indicates whether the result of a job's run counts.
type validity uint8

const (
	valid     validity = iota
	tentative          // the run has changed nothing, and counts unless an earlier job acquires a lock
	discarded          // the changes of the run were dropped, and the job must run again
)

// markEarlyJobs sets tooEarlyFor before a wave. The earlier jobs of a chain do not count, because they commit before
// the job or together with it.
func (r *round) markEarlyJobs() {
	var unfinished, acquiring chainSet
	for i := range r.unfinished {
		chain := r.schedule.positions[i].chain
		tooEarlyFor := noFlags
		if unfinished.hasOtherThan(chain) {
			tooEarlyFor |= releases
		}
		if acquiring.hasOtherThan(chain) {
			tooEarlyFor |= observes
		}
		r.attempts[i].speculation.tooEarlyFor = tooEarlyFor

		unfinished.add(chain)
		if r.steps[i].order&acquires != 0 {
			acquiring.add(chain)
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

// judge sets the validity of a run before its changes are kept. previous is that of the job before it in its chain.
// A tentative job may have to read again, so the rest of its chain must not change the keys yet.
func (s *speculation) judge(hasChanges bool, previous validity) {
	s.hasOnlyRead = s.actualOrder&observes != 0 && !hasChanges
	isEarly := s.actualOrder&s.tooEarlyFor != 0
	switch {
	case !isEarly && previous == valid:
		s.validity = valid
	case hasChanges:
		s.validity = discarded
	default:
		s.validity = tentative
	}
}

// dropEarlyAttempts makes the jobs that ran too early in a wave unfinished again, and reports whether there were any.
func (r *round) dropEarlyAttempts(wave int) (hasDropped bool) {
	mayHaveAcquired := false // an earlier job may have acquired a lock during this wave, or may still do so
	for i := r.replied; i < len(r.attempts); i++ {
		a := &r.attempts[i]
		st := &r.steps[i]
		run := a.speculation
		a.speculation.validity = valid // a run that counts now must also count after the next wave

		hasSucceeded := a.isDone && a.err == nil
		wasEarly := run.validity == discarded || (run.validity == tentative && mayHaveAcquired)
		if wasEarly && hasSucceeded {
			if run.validity == discarded {
				st.order |= run.actualOrder
			}
			a.reset()
			a.isDone = false
			hasDropped = true
		}

		// Every script that may write carries the flag "acquires", but one that has only read has acquired nothing.
		wasRead := hasSucceeded && !wasEarly && run.hasOnlyRead
		if r.schedule.positions[i].wave >= wave && st.order&acquires != 0 && !wasRead {
			mayHaveAcquired = true
		}
	}
	return hasDropped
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
