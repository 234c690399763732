package redis

import (
	"sync"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
)

// runWave runs the unfinished jobs of a wave concurrently. Those that need one operation, the singles, are sent
// together from the connection's goroutine. Each other job, or its chain, gets a goroutine. runWave reports whether a
// job has run earlier than the lock order allows, and needs another wave.
func (p *pipeline) runWave(wave int, call *request.Call) (wasEarly bool) {
	r := p.round
	r.wavesRun++
	others := p.beginWave(wave, call)
	if len(others) == 0 { // only a script can turn out to be early, and a script is never a single
		r.sendSingles(call)
	} else {
		r.markEarlyJobs()
		p.runConcurrently(others, call)
		wasEarly = r.dropEarlyAttempts(wave)
	}

	p.endSingles()
	for _, i := range others {
		p.noteFailure(i)
	}
	return wasEarly
}

// beginWave begins an attempt for each unfinished job of a wave, and rejects those after a failure. It adds the jobs
// with one operation to singles, and returns the first job of each other chain.
func (p *pipeline) beginWave(wave int, call *request.Call) (others []int) {
	r := p.round
	share := p.conn.memory.takeShare(len(r.jobs))
	for i := range r.unfinishedIn(wave) {
		a := p.beginAttempt(i, call, share)
		switch at := r.schedule.positions[i]; {
		case p.followsFailure(i):
			a.end(errEarlierFailure)
		case at.previous != noStep && !r.attempts[at.previous].isDone:
			// The leader of its chain runs the job.
		case at.next != noStep && r.steps[i].canLead && !p.followsFailure(at.next):
			others = append(others, i)
		default:
			if op, ok := a.onlyOperation(); ok {
				r.singles = append(r.singles, i)
				r.ops = append(r.ops, op)
			} else {
				others = append(others, i)
			}
		}
	}
	return others
}

// beginAttempt gives job i a new attempt, which may hold share bytes of values without a reservation.
func (p *pipeline) beginAttempt(i int, call *request.Call, share int) *attempt {
	s := p.conn.server
	a := &p.round.attempts[i]
	*a = attempt{job: &p.round.jobs[i], server: s, call: *call, memory: jobMemory{server: s, share: share}}
	return a
}

// runConcurrently runs the chains that begin with the given jobs, and sends the singles meanwhile.
func (p *pipeline) runConcurrently(firsts []int, call *request.Call) {
	r := p.round
	if len(firsts) == 1 && len(r.singles) == 0 { // this saves the stack of a goroutine
		p.runOrAbort(r.chainFrom(firsts[0]))
		return
	}

	var running sync.WaitGroup
	defer running.Wait() // even after a panic, the jobs must exit before their memory is released
	for _, i := range firsts {
		attempts := r.chainFrom(i)
		running.Go(func() { p.runOrAbort(attempts) })
	}
	r.sendSingles(call)
}

// runOrAbort runs a chain, and closes the connection if it panics.
func (p *pipeline) runOrAbort(attempts []*attempt) {
	defer func() { p.conn.abortOnPanic(recover()) }()
	runChain(attempts)
}

// chainFrom returns the attempts of a job and of the later ones that may share its commit. It stops at a job that is
// done already, because the end of the chain may have been rejected after a failure.
func (r *round) chainFrom(first int) (attempts []*attempt) {
	for i := first; i != noStep && !r.attempts[i].isDone; i = r.schedule.positions[i].next {
		attempts = append(attempts, &r.attempts[i])
		if !r.steps[first].canLead { // the job's own leader has left it unfinished
			break
		}
	}
	return attempts
}

// sendSingles runs the operations of the jobs in singles, and sets their results.
func (r *round) sendSingles(call *request.Call) {
	for len(r.results) < len(r.ops) { // getAlone or runGets may have left the first result
		r.results = append(r.results, request.Result{})
	}
	if len(r.ops) > 0 {
		call.Do(r.ops, r.results)
	}
}

// endSingles ends the jobs in singles with their results, and empties the list.
func (p *pipeline) endSingles() {
	r := p.round
	for n, i := range r.singles {
		a := &r.attempts[i]
		lacksValue := r.results[n].Response.OmittedSize > 0 && !a.job.needsNoData
		if lacksValue && !p.hasFailed {
			// Read large values a few at a time, so that the client's pace limits their memory.
			p.writeReplies()
			if r.replied > 0 { // the client's timeout begins again with each reply
				a.call = p.conn.newCall()
			}
			r.readAhead(n, &a.call)
		}
		a.endWithResult(&r.ops[n], &r.results[n])
		r.results[n] = request.Result{} // the value must not outlive the job's reservation
		p.noteFailure(i)
	}

	r.singles = r.singles[:0]
	r.ops = emptied(r.ops)
	r.results = r.results[:0]
}

// maxReadAhead limits the large values that several commands read together, in bytes.
const maxReadAhead = 256 << 10

// readAhead fetches the values that were too large for the first read of singles[from:], as far as memory is free.
func (r *round) readAhead(from int, call *request.Call) {
	ops := r.ops[from:]
	results := r.results[from:]
	count := countWithin(ops, results, maxReadAhead)
	if count <= 1 { // a single job reads its value itself
		return
	}

	reserved := 0
	for n, i := range r.singles[from : from+count] {
		a := &r.attempts[i]
		a.call = *call // endSingles may have renewed the timeout
		if a.memory.reserve(missingBytes(&ops[n], &results[n]), noWait) != nil {
			a.memory.release()
			break
		}
		reserved++
	}
	readAgain(call, ops[:reserved], results[:reserved])
}
