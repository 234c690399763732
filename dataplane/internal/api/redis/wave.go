package redis

import (
	"sync"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
)

// A wave is a set of jobs of a pipeline that run concurrently. Those that need one operation, the singles, are sent
// together from the connection's goroutine. Each other job, or its chain, runs on a goroutine of its own.

// maxReadAhead limits the large values that several commands read together, in bytes.
const maxReadAhead = 256 << 10

// beginJobs prepares the jobs of a wave, and rejects those after a failure. It adds the jobs with one operation to
// singles, and returns the others.
func (p *pipeline) beginJobs(wave int, call *request.Call) (others []*job) {
	share := p.conn.memory.takeShare(len(p.round.jobs))
	for i := p.round.replied; i < len(p.round.jobs); i++ {
		j := &p.round.jobs[i]
		if j.wave != wave || j.isDone {
			continue
		}

		j.begin(p.conn.server, *call, share)
		switch {
		case p.followsFailure(j):
			j.end(errEarlierFailure)
		case j.hasPredecessor() && !p.round.predecessor(j).isDone:
			continue // the leader of its chain runs the job
		case j.hasSuccessor() && j.canLead() && !p.followsFailure(p.round.successor(j)):
			others = append(others, j) // the job leads a chain
		default:
			if op, ok := j.onlyOperation(); ok {
				p.round.singles = append(p.round.singles, j)
				p.round.ops = append(p.round.ops, op)
			} else {
				others = append(others, j)
			}
		}
	}
	return others
}

// runWave sends all single-operation commands together. Each other command, or its chain, gets a goroutine.
// runWave reports whether a job has run earlier than the lock order allows, and needs another wave.
func (p *pipeline) runWave(wave int, call *request.Call) (wasEarly bool) {
	p.round.wavesRun++
	others := p.beginJobs(wave, call)
	if len(others) > 0 { // only a script can turn out to be early, and a script is never a single operation
		p.round.markEarlyJobs()
	}

	waitForOthers := p.start(others)
	defer waitForOthers() // even after a panic, the jobs must exit before their memory is released

	p.round.sendSingles(call)
	waitForOthers()
	if len(others) > 0 {
		wasEarly = p.round.resetEarlyJobs(wave)
	}

	p.endSingles()
	for _, j := range others {
		p.noteFailure(j)
	}
	return wasEarly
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
	for i, j := range p.round.singles {
		lacksValue := p.round.results[i].Response.OmittedSize > 0 && !j.needsNoData
		if lacksValue && !p.hasFailed {
			// Read large values a few at a time, so that the client's pace limits their memory.
			p.writeReplies()
			if p.round.replied > 0 { // the client's timeout begins again with each reply
				j.call = p.conn.newCall()
			}
			p.readAhead(i)
		}
		j.endWithResult(&p.round.ops[i], &p.round.results[i])
		p.round.results[i] = request.Result{} // the value must not outlive the job's reservation
		p.noteFailure(j)
	}

	clear(p.round.ops)
	p.round.singles = p.round.singles[:0]
	p.round.ops = p.round.ops[:0]
	p.round.results = p.round.results[:0]
}

// readAhead fetches the values that were too large for the first read of singles[from:], as far as memory is free.
func (p *pipeline) readAhead(from int) {
	ops := p.round.ops[from:]
	results := p.round.results[from:]
	count := countWithin(ops, results, maxReadAhead)
	if count <= 1 { // a single job reads its value itself
		return
	}

	jobs := p.round.singles[from : from+count]
	reserved := 0
	for i, j := range jobs {
		j.call = jobs[0].call // endSingles may have renewed the first job's timeout
		if j.memory.reserve(missingBytes(&ops[i], &results[i]), noWait) != nil {
			j.memory.release()
			break
		}
		reserved++
	}
	readAgain(&jobs[0].call, ops[:reserved], results[:reserved])
}

// start runs jobs in the background, and returns a function that waits for them. The only job of a wave runs at
// once, which saves the stack of a goroutine.
func (p *pipeline) start(jobs []*job) (wait func()) {
	if len(jobs) == 1 && len(p.round.singles) == 0 {
		p.runJob(jobs[0], p.round.followers(jobs[0]))
		return func() {}
	}
	if len(jobs) == 0 {
		return func() {}
	}

	var running sync.WaitGroup
	for _, j := range jobs {
		followers := p.round.followers(j)
		running.Go(func() { p.runJob(j, followers) })
	}
	return running.Wait
}

func (p *pipeline) runJob(j *job, followers []*job) {
	defer func() { p.conn.abortOnPanic(recover()) }()
	j.run(followers)
}
