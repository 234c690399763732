package redis

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// maxOperations is how many operations of one command run at a time.
const maxOperations = 1000

// job is a command in a pipeline. While its wave runs, one goroutine owns it.
type job struct {
	plan
	slot      int
	isWatched bool // the job is an EXEC after WATCH
	// complete, if set, finishes the reply on the connection's goroutine, after all commands before it.
	complete func(*resp.Reply)

	wave   int // 0 for a command without keys
	server *Server
	call   request.Call
	share  int                  // the job may hold this many bytes of values without reserved memory
	held   int                  // counts the bytes of its values
	memory *request.Reservation // nil within the share

	isDone  bool
	reply   resp.Reply
	err     error
	written durability
}

// durability is how many replicas had synced a write when it was committed, the primary among them.
type durability int

const (
	notWritten durability = 0
	inDoubt    durability = -1 // the write may have been applied
)

// onlyOperation returns the operation of a command that needs only one. Call finish with its result.
func (j *job) onlyOperation() (op replica.Operation, ok bool) {
	switch {
	case j.isRead() && len(j.keys) == 1 && j.bind == nil:
		return j.get(j.keys[0]), true
	case j.write != nil && j.isAtomic(len(j.write.Then)):
		op, err := j.operationFor(j.write)
		return op, err == nil // run reports the error
	}
	return op, false
}

// finish ends a job with the result of its only operation.
func (j *job) finish(op *replica.Operation, r *request.Result) {
	if j.write != nil {
		result, err := j.resultOf(op, r)
		j.err = err
		if err == nil {
			j.reply = j.replyTo(&result)
		}
	} else {
		v := &value{key: op.Key}
		if j.err = j.fill(v, op, r); j.err == nil {
			j.reply = j.onCopies([]*value{v})
			j.err = j.holdReply(&j.reply)
		}
	}
	j.isDone = true
}

// run runs a command that needs several operations.
func (j *job) run() {
	switch {
	case j.write == nil:
		j.reply, j.err = j.runOnCopies()
		// Other commands of the wave may wait for this memory. A reply of EXEC can be a part of a large value.
		if j.reply.Size() <= minShare && j.reply.Items == nil {
			j.memory.Release()
			j.memory = nil
		}
	case len(j.write.Checks) == 0 && !j.isAtomic(len(j.write.Then)):
		j.reply, j.err = j.writeEach()
	default: // onlyOperation has rejected it
		if j.err = j.checkAtomic(len(j.write.Then)); j.err == nil {
			j.err = errTooLarge
		}
	}
	j.isDone = true
}

// isAtomic reports whether this many different keys of the job fit into one transaction.
func (j *job) isAtomic(keys int) bool { return j.checkAtomic(keys) == nil }

func (j *job) checkAtomic(keys int) error {
	switch {
	case j.slot == severalSlots:
		return errCrossSlot
	case keys > transaction.MaxKeys:
		return errTooManyKeys
	}
	return nil
}

// writeEach writes each key separately.
func (j *job) writeEach() (resp.Reply, error) {
	all := transaction.Result{FailedCheck: transaction.NoFailedCheck}
	for writes := range slices.Chunk(j.write.Then, maxOperations) {
		ops := make([]replica.Operation, len(writes))
		results := make([]request.Result, len(writes))
		for i := range writes {
			ops[i], _ = j.operationFor(&transaction.Transaction{Then: writes[i : i+1]}) // one write is never too large
		}
		j.call.Do(ops, results)
		var failure error
		for i := range ops {
			result, err := j.resultOf(&ops[i], &results[i])
			all.Operations = append(all.Operations, result.Operations...)
			if err != nil {
				failure = err
			}
		}
		if failure != nil && j.written != notWritten {
			j.written = inDoubt
			return resp.Null, errPartial
		} else if failure != nil {
			return resp.Null, failure
		}
	}
	return j.replyTo(&all), nil
}

// runOnCopies reads the keys, runs the command on the copies, and writes those that it has changed. If another client
// has changed a key meanwhile, the command is retried.
func (j *job) runOnCopies() (resp.Reply, error) {
	for attempt := 0; ; attempt++ {
		reply, isDone, err := j.tryOnCopies()
		switch {
		case isDone || err != nil:
			return reply, err
		case j.call.TimeLeft() <= 0:
			return resp.Null, errConflict
		case attempt == 0:
			turn := j.server.turns[j.slot%len(j.server.turns)]
			select {
			case turn <- struct{}{}:
				defer func() { <-turn }()
			case <-time.After(j.call.TimeLeft()):
				return resp.Null, errConflict
			}
		}
	}
}

// turns has locks for the commands that have lost a race with another client, by slot. Without them, all
// commands for a hot key would try at once, and some would lose until their timeout.
type turns [256]chan struct{}

func newTurns() (t turns) {
	for i := range t {
		t[i] = make(chan struct{}, 1)
	}
	return t
}

func (j *job) tryOnCopies() (reply resp.Reply, isDone bool, err error) {
	values, distinct := newCopies(j.keys)
	if err = j.checkAtomic(len(distinct)); err != nil && (!j.isRead() || j.bind != nil) {
		return reply, false, err
	}
	j.held = 0
	if err = j.load(distinct); err == nil {
		err = j.hold(j.growth)
	}
	if err != nil {
		return reply, false, err
	}
	limits := scriptLimits{server: j.server, timeLeft: j.call.TimeLeft, hold: j.hold}
	if j.bind != nil {
		j.bind(&limits)
	}
	if reply = j.onCopies(values); reply.IsError() || limits.err != nil {
		return reply, true, limits.err
	}
	if err = j.holdReply(&reply); err != nil || j.isRead() {
		return reply, true, err
	}
	t := writeBack(distinct)
	if len(t.Then) == 0 {
		return reply, true, nil
	}
	op, err := j.operationFor(t)
	if err != nil {
		return reply, false, err
	}
	result, err := j.resultOf(&op, j.do(op))
	return reply, result.FailedCheck == transaction.NoFailedCheck, err
}

func (j *job) do(op replica.Operation) *request.Result {
	results := make([]request.Result, 1)
	j.call.Do([]replica.Operation{op}, results)
	return &results[0]
}

// operationFor returns the operation for a write. A plain operation costs less than a transaction.
func (j *job) operationFor(t *transaction.Transaction) (replica.Operation, error) {
	w := &t.Then[0]
	op := replica.Operation{Action: plainActions[w.Action], Key: w.Key, Value: w.Value, Format: w.Format, TTL: w.TTL, KeepTTL: w.KeepTTL}
	isPlain := op.Action != 0 && len(t.Then) == 1 && len(t.Checks) <= 1 && !j.hidesAbsence
	if isPlain && len(t.Checks) == 1 { // each written key has a check, so this is the same key
		switch c := &t.Checks[0]; c.Condition {
		case transaction.Absent:
			op.Condition.IfNoneMatchAny = true
		case transaction.Exists:
			op.Condition.IfMatchAny = true
		case transaction.HasETag:
			op.Condition.IfMatch = append(op.Condition.IfMatch, c.ETag)
		default:
			isPlain = false
		}
	}
	if isPlain {
		return op, nil
	}
	op = replica.Operation{Action: replica.Transact, Transaction: t, Value: t.Encode()}
	if len(op.Value) > transaction.MaxBytes {
		return op, errTooLarge
	}
	return op, nil
}

// plainActions has the actions that need no transaction.
var plainActions = [...]replica.Action{transaction.Put: replica.Put, transaction.Delete: replica.Delete, transaction.Touch: replica.Touch, transaction.Increment: 0}

// resultOf returns the result of an operation in the form of a transaction's, and notes a write.
func (j *job) resultOf(op *replica.Operation, r *request.Result) (transaction.Result, error) {
	response := &r.Response
	d := durability(1 + response.Replicas)
	if r.Failure != nil && r.Failure.Kind == request.KindOutcomeUnknown {
		j.written = inDoubt
	} else if response.Outcome == replica.Done && response.Result.Sequence != 0 && (j.written == notWritten || d < j.written) {
		j.written = d
	}
	encoded := response.Value
	switch {
	case r.Failure != nil:
		return transaction.Result{}, r.Failure
	case response.Outcome == replica.PreconditionFailed:
		return transaction.Result{FailedCheck: 0}, nil
	case op.Transaction == nil:
		return transaction.Result{FailedCheck: transaction.NoFailedCheck, Operations: []transaction.OperationResult{{Existed: response.Result.Existed}}}, nil
	case response.Outcome == replica.Done:
		encoded = []byte(response.Result.Details)
	}
	result, err := transaction.DecodeResult(encoded)
	if err != nil {
		return transaction.Result{}, errPartial
	}
	if result.Rejection == transaction.TooLarge {
		return *result, errTooLarge
	}
	return *result, nil
}
