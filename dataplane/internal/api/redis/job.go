package redis

import (
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// maxOperations is how many operations of one command run at a time.
const maxOperations = 1000

// job is a command in a pipeline. It belongs to a wave, whose jobs run concurrently, and to a chain of jobs with the
// same keys, which run in order and may share a commit. While its wave runs, one goroutine at a time owns the job.
type job struct {
	plan
	slot      int
	isWatched bool            // the job is an EXEC after WATCH
	isSplit   bool            // each key is read or written separately
	blind     *blindWrite     // set if the job is an EXEC that needs no copies
	writeOnly map[string]bool // the job must not read these keys: see write_only.go
	// complete, if set, finishes the reply on the connection's goroutine, after all commands before it.
	complete func(*job)

	// The pipeline sets these fields once, when it adds the job.
	index     int  // the job's place in the pipeline
	hasStack  bool // the pipeline has reserved memory for a goroutine
	hadToWait bool // the first schedule placed the job after an earlier one

	// Each schedule sets these fields anew.
	wave          int // 0 for a command without keys
	chain         int // identifies the chain, by the index of its first job
	toPredecessor int // the distance in the pipeline to the previous job of the chain, or 0 if there is none
	toSuccessor   int // the distance to the next job of the chain, or 0 if there is none

	// These fields belong to the job's latest run.
	speculation
	server       *Server
	call         request.Call
	memory       jobMemory
	turn         *turn // set while the primaries delay other writes of the keys for this job
	overlapsMSet bool  // the job is an MSET that shares a key with another one: see msetQueue

	// The outcome is valid once isDone is set.
	isDone  bool
	reply   resp.Reply
	err     error
	written durability
}

// hasPredecessor reports whether another job precedes this one in its chain.
func (j *job) hasPredecessor() bool { return j.toPredecessor > 0 }

// hasSuccessor reports whether another job follows this one in its chain.
func (j *job) hasSuccessor() bool { return j.toSuccessor > 0 }

// durability is how many replicas had synced a write when it was committed, the primary among them.
type durability int

const (
	notWritten durability = 0
	inDoubt    durability = -1 // the write may have been applied
)

// begin gives the job its call, and the bytes of values that it may hold without a reservation.
func (j *job) begin(server *Server, call request.Call, share int) {
	j.server = server
	j.call = call
	j.memory = jobMemory{server: server, share: share}
}

// onlyOperation returns the operation of a command that needs only one. Call endWithResult afterwards.
func (j *job) onlyOperation() (replica.Operation, bool) {
	switch {
	case j.isRead() && len(j.keys) == 1 && j.bind == nil:
		return j.firstRead(j.keys[0]), true
	case j.write != nil && !j.isSplit && !j.isMSetAcrossSlots():
		op, err := operationFor(j.write, j.hidesAbsence)
		return op, err == nil // run reports the error
	}
	return replica.Operation{}, false
}

// endWithResult ends a job with the result of its only operation.
func (j *job) endWithResult(op *replica.Operation, r *request.Result) {
	if j.write != nil {
		result, err := j.resultOf(op, r)
		j.err = err
		if err == nil {
			j.reply = j.replyTo(&result)
		}
		j.isDone = true
		return
	}

	v := &value{key: op.Key}
	if err := j.fill(v, op, r); err != nil {
		j.end(err)
		return
	}
	j.end(j.evaluate([]*value{v}, j.ownTime()))
}

// run runs a command that needs several operations. It may also run some of the jobs that follow in its chain.
func (j *job) run(followers []*job) {
	switch {
	case j.isModifying() || len(followers) > 0:
		j.server.queues.run(append([]*job{j}, followers...))
	case j.write == nil:
		j.end(j.read())
	case j.isSplit:
		reply, err := j.writeEach()
		j.reply = reply
		j.end(err)
	case j.isMSetAcrossSlots():
		j.runMSetAcrossSlots()
	default: // onlyOperation has found the write too large
		j.end(errTooLarge)
	}
}

// isModifying reports whether the job reads its keys into local copies, and may write them back.
func (j *job) isModifying() bool { return j.write == nil && !j.isRead() }

// canLead reports whether later jobs for the same keys should share this job's commit. Leading costs a plain write an
// extra read, so the first write of a key in a pipeline runs alone. So does a write of several keys, whose old values
// might be too large to read.
func (j *job) canLead() bool {
	if j.writeOnly != nil {
		return false
	}
	isSingleWrite := j.write != nil && len(j.keys) == 1
	return j.isModifying() || (isSingleWrite && j.hadToWait)
}

// end marks the job as done, either with the reply that is already set or with an error.
func (j *job) end(err error) {
	j.err = err
	j.isDone = true
	if err != nil {
		j.reply = resp.Null
	}
	j.memory.shrinkTo(&j.reply) // other commands of the wave may wait for this memory
}

// reset discards the result of a job that will run again.
func (j *job) reset() {
	j.reply = resp.Null
	j.memory.release()
}

// read runs a command that changes nothing.
func (j *job) read() error {
	values, distinct := newCopies(j.keys)
	if err := j.load(distinct); err != nil {
		return err
	}
	return j.evaluate(values, j.ownTime())
}

// evaluate runs the command on a copy of each key, and sets the reply.
func (j *job) evaluate(values []*value, limit timeLimit) error {
	if err := j.memory.hold(j.growth+j.decodingBytes(values), limit); err != nil {
		return err
	}

	var limits *jobLimits
	if j.bind != nil {
		limits = j.newLimits(limit)
		defer limits.cache.release()
		j.bind(limits)
	}

	j.reply = j.apply(values)
	if limits != nil {
		if limits.err != nil {
			return limits.err
		}
		j.actualOrder = limits.order
		limits.cache.flush()
	}

	encodeAll(values)
	return j.memory.holdReply(j.reply.Weight(), limit)
}

// jobLimits gives scripts and transactions access to the time and the memory of their job.
type jobLimits struct {
	server    *Server
	timeLeft  func() time.Duration
	hold      func(bytes int) error // reserves memory until the job ends
	holdReply func(size int) error  // see jobMemory.holdReply
	err       error                 // fails the whole job
	order     flags                 // scripts add the flag "releases" or "observes", according to what they have done
	cache     decodedCache
}

// newLimits returns the job's limits. They flush their cache before waiting for memory, because the job might otherwise
// wait for itself.
func (j *job) newLimits(limit timeLimit) *jobLimits {
	l := &jobLimits{server: j.server, timeLeft: limit.left, cache: decodedCache{server: j.server}}
	l.hold = func(bytes int) error {
		if j.memory.hold(bytes, noWait) == nil {
			return nil
		}
		l.cache.flush()
		return j.memory.hold(bytes, limit)
	}
	l.holdReply = func(size int) error { return l.hold(j.memory.missingForReply(size)) }
	return l
}

// do runs a single operation.
func (j *job) do(op replica.Operation) *request.Result {
	results := make([]request.Result, 1)
	j.call.Do([]replica.Operation{op}, results)
	return &results[0]
}
