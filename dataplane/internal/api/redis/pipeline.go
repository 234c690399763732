package redis

import (
	"iter"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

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
	canLead := j.isModifying() && j.writeOnly == nil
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
		if r.attempts[i].isDone {
			r.steps[i] = step{}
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
