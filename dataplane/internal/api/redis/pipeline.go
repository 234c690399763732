package redis

import (
	"bytes"
	"hash/maphash"
	"iter"
	"math/bits"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// A connection collects the commands that arrive together, and runs them as one round:
//
//  1. add appends each job, as long as memory is free for running it beside the earlier ones.
//  2. run asks for a schedule (see schedule.go), and runs one wave after the other. Each job of a wave gets an attempt.
//  3. After each wave, writeReplies sends the replies up to the first unfinished job.
//
// A wave runs again if the commit of a chain has covered only some of its jobs. The unfinished jobs get a new schedule
// if a script has run too early (see speculation.go), or if one transaction has replaced many waves (see merged_run.go).
//
// After a failure that the client may retry, the later jobs that have not run are rejected, because the retry would
// take effect after them.

// maxPipeline is the maximum number of commands of a connection that run together.
const maxPipeline = 128

// pipeline contains the commands that a connection has read but not yet replied to.
type pipeline struct {
	conn *conn

	// These fields last from begin to release. At other times round is nil, so every entry point must check isEmpty.
	round *round
	bytes int // the request memory of the commands

	// These fields last as long as the connection.
	lastLength int        // the number of commands in the previous round
	lastWrite  durability // the durability of the last command that wrote
	backoff    mergeBackoff

	// These fields keep commands from overtaking one that the client will retry. They last until the
	// connection has replied to all that has arrived, and no command is partly received.
	hasFailed bool          // a command has failed, so later ones are rejected; they would also miss the timeout
	moved     map[int]error // these slots were redirected with MOVED
}

// round is the state of one batch of commands. Rounds are pooled, so an idle connection holds none.
type round struct {
	// These lists match by index, in the order of the commands.
	jobs     []job
	steps    []step    // the input of the next schedule
	attempts []attempt // the latest attempt of each job

	// These fields change while the commands arrive.
	hasJobForKeys bool
	places        int           // the number of jobs for which memory is reserved; a power of two
	unreserved    int           // the working memory of the first job for keys, until a second job reserves it
	waited        time.Duration // how long the jobs have waited for further commands
	// usedKeys contains the hash of each key. The value tells whether the key's last job names it first and has
	// the memory for a goroutine.
	usedKeys map[uint64]bool

	// These fields change while the jobs run.
	schedule schedule
	wavesRun int // counts across all schedules
	replied  int // the number of jobs whose replies are in the output
	// rejectFrom is the index from which jobs are rejected if pipeline.hasFailed is set. It stays 0, and so rejects all
	// jobs, unless the failure is that of a job in this round.
	rejectFrom int

	// singles lists the jobs of the current wave that begin with one operation. ops and results match it by index.
	singles []int
	ops     []replica.Operation
	results []request.Result
}

// isEmpty reports whether the pipeline has no commands. Its round is nil then.
func (p *pipeline) isEmpty() bool { return p.round == nil }

// add adds the command that the connection has just read. If memory is short, the earlier commands run first.
func (p *pipeline) add(j *job) { p.addWithReply(j, resp.Reply{}) }

// addReply adds a command whose reply is already known.
func (p *pipeline) addReply(reply resp.Reply) { p.addWithReply(&job{}, reply) }

func (p *pipeline) addWithReply(j *job, reply resp.Reply) {
	if p.isEmpty() {
		p.begin()
	}
	needs := p.round.needsOf(j)
	for !p.tryAdmit(j, needs) { // an empty round admits any job
		p.run()
		p.begin()
		needs = p.round.needsOf(j)
	}

	// The leader of a chain reads its keys, which the caller must be allowed to do. For a plain write that read is
	// extra, so it leads only if it waits anyway, and never with several keys, whose old values might be too large.
	canLead := j.runsOnCopies() && j.writeOnly == nil
	if needs.isWaitingWrite && len(j.keys) == 1 {
		canLead = p.conn.mayRead(j.keys[0])
	}

	r := p.round
	r.jobs = append(r.jobs, *j)
	r.steps = append(r.steps, step{keys: j.keys, order: j.order, canLead: canLead})
	r.attempts = append(r.attempts, attempt{job: &r.jobs[len(r.jobs)-1], isDone: len(j.keys) == 0, reply: reply})
	p.bytes += p.conn.memory.command
	p.conn.memory.command = 0
	if len(r.jobs) == maxPipeline {
		p.run()
	}
}

// run runs all commands, and adds their replies to the output, in order.
func (p *pipeline) run() {
	if p.isEmpty() {
		return
	}

	p.round.scheduleUnfinished()
	for wave := 1; wave <= p.round.schedule.waves && !p.conn.output.hasFailed.Load(); {
		wave = p.advance(wave)
	}

	p.writeReplies() // if no command has keys, the loop has not run
	p.release()
}

// advance runs a wave, or a merged run in its place, writes the replies that are ready, and returns the next wave.
func (p *pipeline) advance(wave int) (next int) {
	call := p.conn.newCall()
	call.IsPipelined = len(p.round.jobs) > 1

	// Both a merge and a job that has run too early change which jobs must wait for which.
	isScheduleStale := p.tryMerge(wave, &call)
	if !isScheduleStale {
		isScheduleStale = p.runWave(wave, &call)
	}
	p.writeReplies()

	switch {
	case isScheduleStale:
		p.round.scheduleUnfinished()
		return 1
	case p.round.isWaveDone(wave):
		return wave + 1
	}
	return wave // a chain has jobs left
}

// scheduleUnfinished divides the unfinished jobs into waves, which count from 1.
func (r *round) scheduleUnfinished() {
	for i := range r.attempts {
		if a := &r.attempts[i]; a.isDone {
			r.steps[i] = step{}
		} else {
			r.steps[i].hasOnlyRead = a.speculation.hasOnlyRead
		}
	}
	r.schedule = scheduleOf(r.steps, r.schedule)
}

// unfinished yields the indexes of the jobs that are not done.
func (r *round) unfinished(yield func(int) bool) {
	for i := r.replied; i < len(r.attempts); i++ {
		if !r.attempts[i].isDone && !yield(i) {
			return
		}
	}
}

func (r *round) unfinishedIn(wave int) iter.Seq[int] {
	return func(yield func(int) bool) {
		for i := range r.unfinished {
			if r.schedule.positions[i].wave == wave && !yield(i) {
				return
			}
		}
	}
}

func (r *round) isWaveDone(wave int) bool {
	for range r.unfinishedIn(wave) {
		return false
	}
	return true
}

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
	*a = attempt{
		job:         &p.round.jobs[i],
		server:      s,
		call:        *call,
		memory:      jobMemory{server: s, share: share},
		speculation: speculation{hasOnlyRead: a.speculation.hasOnlyRead}, // this holds until the script runs again
	}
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

// noteFailure marks the pipeline as failed from job i onwards, if the client may retry that job.
func (p *pipeline) noteFailure(i int) {
	a := &p.round.attempts[i]
	if (isRetryable(a.err) || a.written == inDoubt) && !p.followsFailure(i) {
		p.hasFailed = true
		p.round.rejectFrom = i
	}
}

// followsFailure reports whether job i must be rejected because an earlier command has failed. Jobs that were sent
// before that command still run, even in a later wave. They overtake nothing, and may be releasing locks that would
// otherwise stay held.
func (p *pipeline) followsFailure(i int) bool { return p.hasFailed && i >= p.round.rejectFrom }

// writeReplies writes the replies to the output, up to the first unfinished command.
func (p *pipeline) writeReplies() {
	for r := p.round; r.replied < len(r.attempts) && r.attempts[r.replied].isDone; r.replied++ {
		a := &r.attempts[r.replied]
		if a.written != notWritten {
			p.lastWrite = a.written
		}
		p.completeReply(a)

		p.conn.output.WriteReply(&a.reply)
		p.conn.memory.noteValues(a.memory.peak)
		a.reset()
		p.conn.replyMemory.release()
	}
}

// completeReply turns the result of a finished job into the reply for the client.
func (p *pipeline) completeReply(a *attempt) {
	j := a.job
	switch {
	case j.isWatched && isRetryable(a.err):
		// Null makes the client begin again with WATCH. After an error, it might retry EXEC without WATCH.
		a.reply = resp.NullArray
	case a.err != nil:
		a.reply = p.conn.errorReply(withCommand(a.err, j.name), j.slot)
	case j.complete != nil:
		j.complete(a)
	case a.reply.IsError() && len(j.keys) > 0: // a plan reports an exceeded limit in its reply, not in a.err
		p.conn.countUnsupported(withCommand(limitErrorOf(&a.reply), j.name))
	}
}

// isFirstOfWrites reports whether the next reply is the first one of a pipeline in which writes may follow. A command
// that is only partly received counts as a write, because it is not known yet.
func (p *pipeline) isFirstOfWrites() bool {
	if p.isEmpty() {
		return p.conn.reader.IsInsideCommand()
	}

	isWrite := func(j job) bool { return len(j.keys) > 0 && !j.isRead() }
	return p.round.replied == 0 && (p.conn.reader.IsInsideCommand() || slices.ContainsFunc(p.round.jobs[1:], isWrite))
}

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
	n.hasStack = n.isWaitingWrite || j.runsOnCopies() || len(j.keys) > 1 || j.isCostly()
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
