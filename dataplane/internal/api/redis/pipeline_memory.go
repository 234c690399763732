package redis

import (
	"bytes"
	"hash/maphash"
	"math/bits"
	"sync"
)

// A round has a place for each job. The number of places doubles when they are all taken, and the connection reserves
// request memory for them.

const (
	// minPlaces is the number of jobs that a connection may hold without reserving memory.
	minPlaces = 4
	// placeBytes is the memory for each further job: its plan, its operation, and their entries in the round's lists.
	placeBytes = 2 << 10
	// stackBytes is the memory of a goroutine that runs a job.
	stackBytes = 16 << 10
	// maxPooledKeys is the number of keys per place beyond which a round's maps are not reused.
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
		p.round = &round{
			jobs:     make([]job, 0, places),
			attempts: make([]attempt, 0, places),
			places:   places,
			usedKeys: map[uint64]bool{},
		}
	}
}

// jobNeeds describes what the next job of a round requires, given the earlier ones.
type jobNeeds struct {
	bytes          int  // the job may use this much without response memory
	hasStack       bool // the job may run on a goroutine of its own
	isWaitingWrite bool // the job is a plain write that follows another job, so it may lead a chain
}

func (r *round) needsOf(j *job) (n jobNeeds) {
	if len(j.keys) == 0 {
		return n
	}

	// Jobs with the same first key never run at the same time, so one stack is enough for all of them.
	reusesStack, isKeyUsed := r.usedKeys[maphash.Bytes(keySeed, j.keys[0])]
	waits := isKeyUsed || (j.order&releases != 0 && r.hasJobForKeys)
	n.isWaitingWrite = j.write != nil && waits
	n.hasStack = n.isWaitingWrite || j.isModifying() || len(j.keys) > 1 || j.isCostly()
	if n.hasStack && !reusesStack {
		n.bytes += stackBytes + minShare
	}
	if j.write == nil && !j.needsNoData { // the job reads values
		n.bytes += minShare
	}
	if j.growth > 0 || j.isCostly() { // the reply may be larger than the values
		n.bytes += minShare
	}
	return n
}

// tryAdmit reserves the memory that a job needs to run together with the earlier ones, if the memory is free. A single
// job for keys counts as a fixed cost of the connection, so its memory is reserved only when a second one joins.
func (p *pipeline) tryAdmit(j *job, needs jobNeeds) bool {
	r := p.round
	places := r.places
	if len(r.jobs) == places {
		places *= 2
	}
	more := (places - r.places) * placeBytes

	unreserved := r.unreserved + needs.bytes
	if len(j.keys) > 0 && r.hasJobForKeys {
		more += unreserved
		unreserved = 0
	}
	if more > 0 && !p.conn.memory.tryAdd(&p.bytes, more) {
		return false
	}

	r.places = places
	r.unreserved = unreserved
	for _, key := range j.keys {
		r.hasJobForKeys = true
		r.usedKeys[maphash.Bytes(keySeed, key)] = needs.hasStack && bytes.Equal(key, j.keys[0])
	}
	return true
}

// release drops the commands and frees their memory. The round is reused only if all of them were replied to.
func (p *pipeline) release() {
	r := p.round
	if r == nil {
		return
	}

	for i := range r.attempts {
		r.attempts[i].memory.release()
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
	if len(r.usedKeys) > maxPooledKeys*r.places { // a map keeps the memory of its largest size
		r.usedKeys = map[uint64]bool{}
		r.schedule = schedule{}
	}

	clear(r.usedKeys)
	r.jobs = emptied(r.jobs)
	r.steps = emptied(r.steps)
	r.attempts = emptied(r.attempts)
	r.hasJobForKeys = false
	r.unreserved = 0
	r.waited = 0
	r.wavesRun = 0
	r.replied = 0
	r.rejectFrom = 0
}

// emptied returns a list without its elements, which no longer keep anything from being freed.
func emptied[T any](list []T) []T {
	clear(list)
	return list[:0]
}
