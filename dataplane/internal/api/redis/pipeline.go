package redis

import (
	"hash/maphash"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// maxPipeline is the maximum number of commands of a connection that run together.
const maxPipeline = 128

// pipeline contains the commands that a connection has read but not yet replied to. They run in waves, and the commands
// of a wave run concurrently. Each command goes into the wave after the last earlier command that shares a key with it.
// If the two use exactly the same keys, they may instead form a chain, which runs in order within a single wave.
//
// Commands for different keys keep their order around locks: see lock_order.go and merged_run.go.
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
	jobs              []job
	places            int           // the number of jobs for which memory is reserved; a power of two
	unreserved        int           // the working memory of the first job for keys, until a second job reserves it
	replied           int           // the number of jobs whose replies are in the output
	waves             int           // the number of waves in the current schedule
	wavesRun          int           // the number of waves that have run, across all schedules
	waited            time.Duration // how long the jobs have waited for further commands
	lastAcquiringWave int           // the last wave with a job that can acquire a lock

	// rejectFrom is the index from which jobs are rejected if pipeline.hasFailed is set. It stays 0, and so rejects all
	// jobs, unless the failure is that of a job in this round.
	rejectFrom int

	// lastJob maps the hash of a key to the index of its last job. A collision only causes a needless wait.
	lastJob map[uint64]int

	// singles lists the jobs of the current wave that begin with one operation. ops and results match it by index.
	singles []*job
	ops     []replica.Operation
	results []request.Result
}

var keySeed = maphash.MakeSeed()

// isEmpty reports whether the pipeline has no commands. Its round is nil then.
func (p *pipeline) isEmpty() bool { return p.round == nil }

// hasJobForKeys reports whether a job that uses keys is scheduled. Other jobs belong to no wave.
func (r *round) hasJobForKeys() bool { return r.waves > 0 }

// addReply adds a command whose reply is already known.
func (p *pipeline) addReply(reply resp.Reply) { p.add(job{reply: reply}) }

// add adds the command that the connection has just read. If memory is short, the earlier commands run first.
func (p *pipeline) add(j job) {
	if p.isEmpty() {
		p.begin()
	}
	for !p.tryAdmit(&j) { // an empty round admits any job
		p.run()
		p.begin()
	}

	j.index = len(p.round.jobs)
	j.isDone = len(j.keys) == 0
	if !j.isDone {
		p.round.schedule(&j)
		j.hadToWait = j.wave > 1 || j.hasPredecessor()
	}
	p.conn.restrictLeader(&j)

	p.round.jobs = append(p.round.jobs, j)
	p.bytes += p.conn.memory.command
	p.conn.memory.command = 0
	if len(p.round.jobs) == maxPipeline {
		p.run()
	}
}

// schedule chooses the wave and the chain of a job, after those of all earlier jobs.
func (r *round) schedule(j *job) {
	j.chain = j.index
	j.wave = r.lockWave(j) + 1
	for _, key := range j.keys {
		j.wave = max(j.wave, r.lastWave(key)+1)
	}
	if j.wave > 1 {
		r.joinChain(j)
	}

	for _, key := range j.keys {
		r.lastJob[maphash.Bytes(keySeed, key)] = j.index
	}
	r.waves = max(r.waves, j.wave)
	if j.order&acquires != 0 {
		r.lastAcquiringWave = max(r.lastAcquiringWave, j.wave)
	}
}

// reschedule divides the unfinished jobs into new waves, which count from 1 again.
func (r *round) reschedule() {
	clear(r.lastJob)
	r.waves = 0
	r.lastAcquiringWave = 0

	for i := range r.jobs {
		j := &r.jobs[i]
		j.wave = 0
		j.toSuccessor = 0
		j.toPredecessor = 0
		if !j.isDone {
			r.schedule(j)
		}
	}
}

// lastWave returns the wave of the last job for a key, or 0.
func (r *round) lastWave(key []byte) int {
	if i, ok := r.lastJob[maphash.Bytes(keySeed, key)]; ok {
		return r.jobs[i].wave
	}
	return 0
}

// joinChain moves a job into the wave before, if it can share a commit there.
func (r *round) joinChain(j *job) {
	i, ok := r.lastJob[maphash.Bytes(keySeed, j.keys[0])]
	if !ok {
		return
	}

	last := &r.jobs[i]
	isInWaveBefore := last.wave == j.wave-1
	acceptsFollowers := last.hasPredecessor() || last.canLead()
	if !isInWaveBefore || !acceptsFollowers {
		return
	}
	if keySetOf(last.keys) != keySetOf(j.keys) || r.wouldOvertake(j, last) {
		return
	}

	j.chain = last.chain
	j.toPredecessor = j.index - i
	last.toSuccessor = j.toPredecessor
	j.wave = last.wave
}

// predecessor returns the job before j in its chain, which must have one.
func (r *round) predecessor(j *job) *job { return &r.jobs[j.index-j.toPredecessor] }

// successor returns the job after j in its chain, which must have one.
func (r *round) successor(j *job) *job { return &r.jobs[j.index+j.toSuccessor] }

// followers returns the later jobs of j's chain, which may share its commit. It stops at a job that is done already,
// because the end of the chain may have been rejected after a failure.
func (r *round) followers(j *job) (jobs []*job) {
	if !j.canLead() {
		return nil
	}
	for j.hasSuccessor() && !r.successor(j).isDone {
		j = r.successor(j)
		jobs = append(jobs, j)
	}
	return jobs
}

// isWaveDone reports whether all jobs of a wave are done. A chain may need several runs.
func (r *round) isWaveDone(wave int) bool {
	for i := r.replied; i < len(r.jobs); i++ {
		if j := &r.jobs[i]; j.wave == wave && !j.isDone {
			return false
		}
	}
	return true
}

// run runs all commands, and adds their replies to the output, in order.
func (p *pipeline) run() {
	if p.isEmpty() {
		return
	}

	for wave := 1; wave <= p.round.waves && !p.conn.output.hasFailed.Load(); {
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
		p.round.reschedule()
		return 1
	case p.round.isWaveDone(wave):
		return wave + 1
	}
	return wave // a chain has jobs left
}

// noteFailure marks the pipeline as failed from j onwards, if the client may retry j.
func (p *pipeline) noteFailure(j *job) {
	if (isRetryable(j.err) || j.written == inDoubt) && !p.followsFailure(j) {
		p.hasFailed = true
		p.round.rejectFrom = j.index
	}
}

// followsFailure reports whether a job must be rejected because an earlier command has failed. Jobs that were sent
// before that command still run, even in a later wave. They overtake nothing, and may be releasing locks that would
// otherwise stay held.
func (p *pipeline) followsFailure(j *job) bool { return p.hasFailed && j.index >= p.round.rejectFrom }

// writeReplies writes the replies to the output, up to the first unfinished command.
func (p *pipeline) writeReplies() {
	for ; p.round.replied < len(p.round.jobs) && p.round.jobs[p.round.replied].isDone; p.round.replied++ {
		j := &p.round.jobs[p.round.replied]
		if j.written != notWritten {
			p.lastWrite = j.written
		}
		p.completeReply(j)

		p.conn.output.WriteReply(&j.reply)
		j.reply = resp.Null
		p.conn.memory.noteValues(j.memory.peak)
		j.memory.release()
		p.conn.replyMemory.release()
	}
}

// completeReply turns the result of a finished job into the reply for the client.
func (p *pipeline) completeReply(j *job) {
	switch {
	case j.isWatched && isRetryable(j.err):
		// Null makes the client begin again with WATCH. After an error, it might retry EXEC without WATCH.
		j.reply = resp.NullArray
	case j.err != nil:
		j.reply = p.conn.errorReply(withCommand(j.err, j.name), j.slot)
	case j.complete != nil:
		j.complete(j)
	case j.reply.IsError() && len(j.keys) > 0: // a plan reports an exceeded limit in its reply, not in j.err
		p.conn.countUnsupported(withCommand(limitErrorOf(&j.reply), j.name))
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
