package redis

import (
	"cmp"
	"hash/maphash"
	"slices"
	"sync"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

const (
	// maxPipeline is how many commands of a connection run together at most.
	maxPipeline = 128
	// minShare is the size of the values that each command may read without reserved memory, in bytes.
	minShare = 4 << 10
)

// pipeline has the commands of a connection that are read and not replied to. They run in waves: a command is in the
// wave after the last earlier command with one of its keys. The commands of a wave run concurrently.
type pipeline struct {
	conn      *conn
	*round               // nil while there are no commands
	bytes     int        // the size of the commands
	lastWrite durability // the durability of the last command that wrote
	// These fields keep commands from overtaking one that the client will retry. They last until the
	// connection has replied to all that has arrived, and no command is partly received.
	hasFailed bool          // a command has failed, so later waves are rejected; they would also miss the timeout
	moved     map[int]error // these slots were redirected with MOVED
}

// round has the lists of a pipeline. They are reused, and an idle connection has none.
type round struct {
	jobs     []job
	replied  int            // this many jobs have their replies in the output
	waves    int            // this many waves have jobs
	lastWave map[uint64]int // the hashes of keys; keys with equal hashes only wait for each other
	singles  []*job         // these jobs of the current wave begin with one operation
	ops      []replica.Operation
	results  []request.Result
}

var (
	rounds  = sync.Pool{New: func() any { return &round{lastWave: map[uint64]int{}} }}
	keySeed = maphash.MakeSeed()
)

// addReply adds a command that has its reply already.
func (p *pipeline) addReply(reply resp.Reply) { p.add(job{reply: reply}) }

// add adds the command that the connection has just read.
func (p *pipeline) add(j job) {
	if p.round == nil {
		p.round = rounds.Get().(*round)
	}
	j.isDone = len(j.keys) == 0
	for _, key := range j.keys {
		j.wave = max(j.wave, p.lastWave[maphash.Bytes(keySeed, key)]+1)
	}
	for _, key := range j.keys {
		p.lastWave[maphash.Bytes(keySeed, key)] = j.wave
	}
	p.jobs = append(p.jobs, j)
	p.waves = max(p.waves, j.wave)
	p.bytes = p.bytes + p.conn.commandBytes
	p.conn.commandBytes = 0
	if len(p.jobs) == maxPipeline {
		p.run()
	}
}

// run runs all commands, and adds their replies to the output, in order.
func (p *pipeline) run() {
	if p.round == nil {
		return
	}
	for wave := 1; wave <= p.waves && !p.conn.output.hasFailed.Load(); wave++ {
		p.runWave(wave)
	}
	p.addReplies()
	p.release()
}

// runWave sends all single-operation commands together. Each other command gets a goroutine.
func (p *pipeline) runWave(wave int) {
	call := p.conn.newCall()
	call.IsPipelined = len(p.jobs) > 1
	share := max(minShare, maxUnreserved/len(p.jobs))
	var others []*job
	for i := p.replied; i < len(p.jobs); i++ {
		j := &p.jobs[i]
		if j.wave != wave {
			continue
		}
		j.server = p.conn.server
		j.call = call
		j.share = share
		if p.hasFailed {
			j.err = errEarlierFailure
			j.isDone = true
		} else if op, ok := j.onlyOperation(); ok {
			p.singles = append(p.singles, j)
			p.ops = append(p.ops, op)
		} else {
			others = append(others, j)
		}
	}
	waitForOthers := p.start(others)
	defer waitForOthers()             // after a panic too, they must exit before their memory is released
	for len(p.results) < len(p.ops) { // getAtOnce may have left the first one
		p.results = append(p.results, request.Result{})
	}
	if len(p.ops) > 0 {
		call.Do(p.ops, p.results)
	}
	waitForOthers()
	for i, j := range p.singles {
		if p.results[i].Response.OmittedSize > 0 && !j.needsNoData && !p.hasFailed {
			p.addReplies()     // large values are read one by one, so that the client's pace limits their memory
			if p.replied > 0 { // the client's timeout begins again with each reply
				j.call = p.conn.newCall()
			}
		}
		j.finish(&p.ops[i], &p.results[i])
		p.noteFailure(j)
	}
	for _, j := range others {
		p.noteFailure(j)
	}
	p.addReplies()
	clear(p.ops)
	clear(p.results)
	p.singles = p.singles[:0]
	p.ops = p.ops[:0]
	p.results = p.results[:0]
}

// start runs jobs in the background, and returns a function that waits for them.
func (p *pipeline) start(jobs []*job) (wait func()) {
	if len(jobs) == 0 {
		return func() {}
	}
	var running sync.WaitGroup
	for _, j := range jobs {
		running.Go(func() {
			defer func() { p.conn.logPanic(recover()) }()
			j.run()
		})
	}
	return running.Wait
}

func (p *pipeline) noteFailure(j *job) {
	p.hasFailed = p.hasFailed || isRetryable(j.err) || j.written == inDoubt
}

// addReplies adds the replies up to the first command that has none.
func (p *pipeline) addReplies() {
	for ; p.replied < len(p.jobs) && p.jobs[p.replied].isDone; p.replied++ {
		j := &p.jobs[p.replied]
		p.lastWrite = cmp.Or(j.written, p.lastWrite)
		switch {
		case j.isWatched && isRetryable(j.err): // after another error, a client may retry EXEC without WATCH
			j.reply = resp.NullArray
		case j.err != nil:
			j.reply = p.conn.errorReply(j.err, j.slot)
		case j.complete != nil:
			j.complete(&j.reply)
		}
		memory := j.memory
		j.memory = nil
		p.conn.output.add(&j.reply, memory)
		j.reply = resp.Null
	}
}

// isFirstOfWrites reports whether the next reply is the first one of a pipeline in which writes may follow.
func (p *pipeline) isFirstOfWrites() bool {
	if p.round == nil {
		return p.conn.reader.IsInsideCommand()
	}
	return p.replied == 0 && (p.conn.reader.IsInsideCommand() || slices.ContainsFunc(p.jobs[1:], func(j job) bool { return len(j.keys) > 0 && !j.isRead() }))
}

// release forgets the commands.
func (p *pipeline) release() {
	r := p.round
	if r == nil {
		return
	}
	for i := range r.jobs {
		r.jobs[i].memory.Release()
	}
	p.round = nil
	p.bytes = 0
	if len(r.lastWave) <= 2*maxPipeline && r.replied == len(r.jobs) {
		clear(r.jobs)
		clear(r.lastWave)
		r.jobs = r.jobs[:0]
		r.replied = 0
		r.waves = 0
		rounds.Put(r)
	}
}
