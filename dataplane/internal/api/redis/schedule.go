package redis

import "hash/maphash"

// A client expects its pipeline to run in order, but one commit after the other would take a round trip for each
// command. A schedule therefore keeps only the order that applications rely on:
//
//  1. A job follows the earlier jobs for any of its keys.
//  2. A job that may release a lock follows all earlier jobs, because they may write what the lock protects.
//  3. A job that reads follows all earlier jobs that may acquire a lock, because it may read what the lock protects.
//
// The last two rules are the lock order. They apply to all keys, since the node cannot tell which key is a lock.
//
// The jobs of a wave run concurrently, and the waves run one after the other. Each job goes into the first wave that
// the rules allow. Because a hundred HSETs of one key would then take a hundred commits, a job with exactly the keys of
// an earlier one may instead join its chain. A chain runs in order within one wave, and shares a commit.
//
//	SET lock me NX     wave 1
//	SET seen 1         wave 1
//	GET stock          wave 2, by rule 3
//	HSET cart a 1      wave 1
//	HSET cart b 2      wave 1, in the chain of the first HSET
//	DEL lock           wave 3, by rule 2
//
// This file only computes. It knows nothing of connections, time, memory or results.

// A step is all that a schedule knows about a job. A step without keys has nothing to run, and belongs to no wave.
type step struct {
	keys        [][]byte
	order       flags // which of "acquires", "releases" and "observes" apply
	canLead     bool  // later jobs for the same keys may share this job's commit
	hasOnlyRead bool  // the job is a script whose last run did not count, and changed nothing
}

// A position says when a step runs. Steps are identified by their indexes.
type position struct {
	wave           int // counts from 1
	chain          int // the first step of the chain
	previous, next int // the neighbours in the chain, or noStep
}

const noStep = -1

// A schedule contains a position for each step.
type schedule struct {
	steps     []step
	positions []position
	waves     int

	lastAcquiringWave int            // the last wave with a step that may acquire a lock
	lastStep          map[uint64]int // by the hash of a key; a collision only causes a needless wait
}

var keySeed = maphash.MakeSeed()

// scheduleOf divides steps into waves and chains. The result depends on the steps alone. It takes over the memory of an
// old schedule, which may be zero, so that a pipeline allocates nothing for it.
func scheduleOf(steps []step, old schedule) schedule {
	s := schedule{steps: steps, positions: old.positions[:0], lastStep: old.lastStep}
	if s.lastStep == nil {
		s.lastStep = map[uint64]int{}
	}
	clear(s.lastStep)

	for i := range steps {
		at := s.positionOf(i)
		s.positions = append(s.positions, at)
		if at.previous != noStep {
			s.positions[at.previous].next = i
		}

		s.waves = max(s.waves, at.wave)
		if steps[i].order&acquires != 0 {
			s.lastAcquiringWave = max(s.lastAcquiringWave, at.wave)
		}
		if i == len(steps)-1 { // no step will look for its keys, so a single command does not use the map
			break
		}
		for _, key := range steps[i].keys {
			s.lastStep[maphash.Bytes(keySeed, key)] = i
		}
	}
	return s
}

// positionOf returns the position of step i, given those of all earlier steps.
func (s *schedule) positionOf(i int) position {
	st := &s.steps[i]
	if len(st.keys) == 0 {
		return position{chain: i, previous: noStep, next: noStep}
	}

	after := s.lockWave(st) // the last wave that the step must follow
	previous := noStep      // the last step for the first key
	for n, key := range st.keys {
		if last, ok := s.lastStep[maphash.Bytes(keySeed, key)]; ok {
			after = max(after, s.positions[last].wave)
			if n == 0 {
				previous = last
			}
		}
	}

	if previous != noStep && s.positions[previous].wave == after && s.mayJoin(st, previous) {
		return position{wave: after, chain: s.positions[previous].chain, previous: previous, next: noStep}
	}
	return position{wave: after + 1, chain: i, previous: noStep, next: noStep}
}

// mustFollow reports whether the lock order makes a step wait for an earlier one.
func (st *step) mustFollow(earlier *step) bool {
	switch {
	case st.order&releases != 0:
		return true
	case earlier.order&acquires == 0:
		return false
	case st.order&observes != 0:
		return true
	}
	// Scripts that have only read will probably do so again, so they do not wait for each other.
	return st.hasOnlyRead && !earlier.hasOnlyRead
}

// lockWave returns the last wave with a step that the next one must follow, or 0. The common cases need no search.
func (s *schedule) lockWave(st *step) (wave int) {
	switch {
	case st.order&releases != 0:
		return s.waves
	case st.order&observes != 0:
		return s.lastAcquiringWave
	case !st.hasOnlyRead:
		return 0
	}

	for i, at := range s.positions {
		if st.mustFollow(&s.steps[i]) {
			wave = max(wave, at.wave)
		}
	}
	return wave
}

// mayJoin reports whether the next step may join the chain that ends with the step last.
func (s *schedule) mayJoin(st *step, last int) bool {
	end := s.positions[last]
	if !s.steps[end.chain].canLead || keySetOf(s.steps[last].keys) != keySetOf(st.keys) {
		return false
	}
	if s.lockWave(st) < end.wave {
		return true
	}

	// The other chains of the wave run concurrently, so the step could overtake them.
	for i, at := range s.positions {
		if at.wave == end.wave && at.chain != end.chain && st.mustFollow(&s.steps[i]) {
			return false
		}
	}
	return true
}

// mergeEnds returns the lengths at which a merged run of some steps may end: after each one that adds a wave because of
// locks.
func (s *schedule) mergeEnds(steps []int) (ends []int) {
	lastWave := 0
	for n, i := range steps {
		if wave := s.positions[i].wave; s.steps[i].order&locking != 0 && wave > lastWave {
			lastWave = wave
			ends = append(ends, n+1)
		}
	}
	return ends
}
