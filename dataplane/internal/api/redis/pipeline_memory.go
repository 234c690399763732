package redis

import (
	"bytes"
	"hash/maphash"
	"math/bits"
	"sync"
)

// A round, which is one batch of a pipeline's commands, has a place for each job. The number of places doubles when
// they are all taken, and the connection reserves request memory for them.

const (
	// minPlaces is the number of jobs that a connection may hold without reserving memory.
	minPlaces = 4
	// placeBytes is the memory for each further job: its plan, its operation, and their entries in the round's lists.
	placeBytes = 2 << 10
	// stackBytes is the memory of a goroutine that runs a job.
	stackBytes = 16 << 10
	// maxPooledKeys is the number of keys per place beyond which a round's lastJob is not reused.
	maxPooledKeys = 16
)

// rounds contains a pool for each number of places, so that a short pipeline never holds the lists of a long one.
// Pool i is for 2^i places, up to maxPipeline.
var rounds [8]sync.Pool

func poolFor(places int) *sync.Pool { return &rounds[bits.Len(uint(places-1))] }

// begin takes a round from a pool. If memory is free, the round is large enough for the connection's previous pipeline.
func (p *pipeline) begin() {
	places := minPlaces
	for places < p.lastLength {
		places *= 2
	}
	if !p.conn.memory.tryAdd(&p.bytes, (places-minPlaces)*placeBytes) {
		places = minPlaces
	}

	p.round, _ = poolFor(places).Get().(*round)
	if p.round == nil {
		p.round = &round{places: places, jobs: make([]job, 0, places), lastJob: map[uint64]int{}}
	}
}

// tryAdmit reserves the memory that a job needs to run together with the earlier ones, if the memory is free. A single
// job for keys counts as a fixed cost of the connection, so its memory is reserved only when a second one joins.
func (p *pipeline) tryAdmit(j *job) bool {
	places := p.round.places
	if len(p.round.jobs) == places {
		places *= 2
	}
	more := (places - p.round.places) * placeBytes

	unreserved := p.round.unreserved
	if len(j.keys) > 0 {
		size, needsStack := p.round.workingMemory(j)
		j.hasStack = needsStack
		unreserved += size
		if p.round.hasJobForKeys() {
			more += unreserved
			unreserved = 0
		}
	}

	if more > 0 && !p.conn.memory.tryAdd(&p.bytes, more) {
		return false
	}
	p.round.places = places
	p.round.unreserved = unreserved
	return true
}

// workingMemory returns the bytes that the next job may use without response memory, and whether it needs a goroutine.
func (r *round) workingMemory(j *job) (size int, needsStack bool) {
	previous, hasPrevious := r.lastJob[maphash.Bytes(keySeed, j.keys[0])]

	// A job gets a goroutine if it needs several operations, or leads later jobs in a shared commit.
	mayLead := j.write != nil && (hasPrevious || r.lockWave(j) > 0)
	isComplex := j.isModifying() || len(j.keys) > 1 || j.bind != nil
	needsStack = mayLead || isComplex

	// Jobs with the same first key never run at the same time.
	reusesStack := hasPrevious && r.jobs[previous].hasStack && bytes.Equal(r.jobs[previous].keys[0], j.keys[0])
	if needsStack && !reusesStack {
		size += stackBytes + minShare
	}
	if j.write == nil && !j.needsNoData { // the job reads values
		size += minShare
	}
	if j.growth > 0 || j.bind != nil { // the reply may be larger than the values
		size += minShare
	}
	return size, needsStack
}

// release drops the commands and frees their memory. The round is reused only if all of them were replied to.
func (p *pipeline) release() {
	r := p.round
	if r == nil {
		return
	}

	for i := range r.jobs {
		r.jobs[i].memory.release()
	}
	p.round = nil
	p.bytes = 0
	p.lastLength = len(r.jobs)

	if r.replied == len(r.jobs) {
		r.reset()
		poolFor(r.places).Put(r)
	}
}

// reset empties a round, and keeps the memory of its lists.
func (r *round) reset() {
	if len(r.lastJob) > maxPooledKeys*r.places { // a map keeps the memory of its largest size
		r.lastJob = map[uint64]int{}
	}

	clear(r.jobs)
	clear(r.lastJob)
	r.jobs = r.jobs[:0]
	r.replied = 0
	r.waves = 0
	r.rejectFrom = 0
	r.wavesRun = 0
	r.waited = 0
	r.lastAcquiringWave = 0
	r.unreserved = 0
}
