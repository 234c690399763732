package redis

import (
	"bytes"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	// maxOperations is how many operations of one command run at a time.
	maxOperations = 1000
	// maxBundle is how many keys of a split command may share an operation. Every cluster version allows that many.
	maxBundle = transaction.MaxKeysBeforeVersion3
	// maxBundledKeys limits the keys of all bundles that run at a time, so that they fit into the smallest inbox.
	maxBundledKeys = 8 << 10
)

// job is a command in a pipeline. While its wave runs, one goroutine at a time owns it.
type job struct {
	plan
	slot      int
	isWatched bool            // the job is an EXEC after WATCH
	isSplit   bool            // each key is read or written separately
	overlaps  bool            // the job is an MSET that shares a key with another one: see mergeQueue
	blind     *blindWrite     // set if the job is an EXEC that needs no copies
	writeOnly map[string]bool // the job must not read these keys: see write_only.go
	// complete, if set, finishes the reply on the connection's goroutine, after all commands before it.
	complete func(*job)

	index    int  // the job's place in the pipeline
	wave     int  // 0 for a command without keys
	chain    int  // the index in the pipeline of the first job of the chain
	next     int  // the index in the pipeline of the next job of the chain, or 0
	behind   int  // the distance back to the previous job of the chain, or 0
	hasStack bool // the pipeline has reserved memory for a goroutine
	isLate   bool // the job had to wait for an earlier one when it was added
	speculation

	server *Server
	call   request.Call
	memory jobMemory
	turn   *turn // nil unless the job leads a group in a turn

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

// begin gives the job its call, and the bytes of values that it may hold without a reservation.
func (j *job) begin(server *Server, call request.Call, share int) {
	j.server = server
	j.call = call
	j.memory = jobMemory{server: server, share: share}
}

// onlyOperation returns the operation of a command that needs only one. Call finish with its result.
func (j *job) onlyOperation() (op replica.Operation, ok bool) {
	switch {
	case j.isRead() && len(j.keys) == 1 && j.bind == nil:
		return j.get(j.keys[0]), true
	case j.write != nil && !j.isSplit && !j.isMSetAcrossSlots():
		op, err := operationFor(j.write, j.hidesAbsence)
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
		j.isDone = true
		return
	}

	v := &value{key: op.Key}
	err := j.fill(v, op, r)
	if err == nil {
		err = j.evaluate([]*value{v}, j.ownTime())
	}
	j.end(err)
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

// isModifying reports whether the job is a function that may change its copies.
func (j *job) isModifying() bool { return j.write == nil && !j.isRead() }

// canLead reports whether later jobs for the same keys should share this job's commit. Leading costs a plain write an
// extra read, so the first write of a key in a pipeline runs alone. So does a write of several keys, whose old values
// might be too large to read.
func (j *job) canLead() bool {
	if j.writeOnly != nil {
		return false
	}
	isSingleWrite := j.write != nil && len(j.keys) == 1
	return j.isModifying() || (isSingleWrite && j.isLate)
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

// writeEach writes each key separately.
func (j *job) writeEach() (resp.Reply, error) {
	writes := j.write.Then
	size := 1
	if len(writes) > maxOperations && writes[0].Action == transaction.Delete {
		// One log entry per key would take longer than the timeout.
		size = maxBundle
	}

	all := transaction.Result{
		FailedCheck: transaction.NoFailedCheck,
		Operations:  make([]transaction.OperationResult, len(writes)),
	}
	for rest := j.bundle(writes, size); len(rest) > 0; {
		bundles := firstRound(rest)
		rest = rest[len(bundles):]
		if err := j.writeBundles(bundles, all.Operations); err != nil {
			if j.written == notWritten {
				return resp.Null, err
			}
			j.written = inDoubt
			return resp.Null, errPartial
		}

		if size > 1 { // a cache's clear() must not fail because of its size
			j.call = j.call.Renewed()
		}
	}
	return j.replyTo(&all), nil
}

// writeBundles sends bundles concurrently, and stores the result of each write at its index in out. If any bundles
// fail, it returns the last error.
func (j *job) writeBundles(bundles []bundle, out []transaction.OperationResult) (failure error) {
	ops := make([]replica.Operation, len(bundles))
	results := make([]request.Result, len(bundles))
	for i, b := range bundles {
		// Neither a single write nor a bundle of deletes can be too large.
		ops[i], _ = operationFor(b.of(j.write.Then), j.hidesAbsence)
	}
	j.call.Do(ops, results)

	for i := range ops {
		result, err := j.resultOf(&ops[i], &results[i])
		if err != nil {
			failure = err
			continue
		}
		for n, r := range result.Operations {
			out[bundles[i][n]] = r
		}
	}
	return failure
}

// A bundle lists the indexes of operations whose keys are in the same partition.
type bundle []int

func (b bundle) of(ops []transaction.Op) *transaction.Transaction {
	t := &transaction.Transaction{Then: make([]transaction.Op, len(b))}
	for n, i := range b {
		t.Then[n] = ops[i]
	}
	return t
}

// firstRound returns as many of the first bundles as may run at the same time.
func firstRound(bundles []bundle) []bundle {
	keys := 0
	for i, b := range bundles {
		keys += len(b)
		if i == maxOperations || keys > maxBundledKeys {
			return bundles[:i]
		}
	}
	return bundles
}

// bundle divides operations into bundles of up to size. Without a map, only keys of the same slot share a bundle.
func (j *job) bundle(ops []transaction.Op, size int) (bundles []bundle) {
	partitions := partition.Slots
	if m := j.server.backend.Map(); m != nil && m.Placed() {
		partitions = len(m.Partitions)
	}

	newest := map[partition.ID]int{} // the index of each partition's newest bundle
	for i := range ops {
		id := partition.Of(ops[i].Key, partitions)
		at, ok := newest[id]
		if !ok || len(bundles[at]) == size {
			at = len(bundles)
			newest[id] = at
			bundles = append(bundles, nil)
		}
		bundles[at] = append(bundles[at], i)
	}
	return bundles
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
		j.shown = limits.order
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
	order     flags                 // the scripts add releases or observes, according to what they have done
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

// operationFor returns the operation for a write. A plain operation costs less than a transaction.
// With logsDelete, the deletion of a missing key is logged too.
func operationFor(t *transaction.Transaction, logsDelete bool) (replica.Operation, error) {
	w := &t.Then[0]
	op := replica.Operation{
		Action:  plainActions[w.Action],
		Key:     w.Key,
		Value:   w.Value,
		Format:  w.Format,
		TTL:     w.TTL,
		KeepTTL: w.KeepTTL,
	}

	needsTransaction := op.Action == 0 || (logsDelete && op.Action == replica.Delete)
	isPlain := !needsTransaction && len(t.Then) == 1 && len(t.Checks) <= 1
	if isPlain && len(t.Checks) == 1 {
		c := &t.Checks[0]
		isPlain = bytes.Equal(c.Key, w.Key) // the keys can differ, because a write-only key is never checked
		switch c.Condition {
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

	if t.IsTooLarge() {
		return op, errTooLarge
	}
	return transactOperation(t), nil
}

func transactOperation(t *transaction.Transaction) replica.Operation {
	return replica.Operation{Action: replica.Transact, Transaction: t, Value: t.Encode()}
}

// plainActions maps the actions of a transaction to plain operations, or to 0 if there is none.
var plainActions = [...]replica.Action{
	transaction.Put:       replica.Put,
	transaction.Delete:    replica.Delete,
	transaction.Touch:     replica.Touch,
	transaction.Increment: 0,
}

// resultOf converts the result of any operation into that of a transaction. It also updates j.written, which tracks the
// least durable of the job's writes.
func (j *job) resultOf(op *replica.Operation, r *request.Result) (transaction.Result, error) {
	response := &r.Response
	d := durability(1 + response.Replicas)
	hasWritten := response.Outcome == replica.Done && response.Result.Sequence != 0
	switch {
	case r.Failure != nil && r.Failure.Kind == request.KindOutcomeUnknown:
		j.written = inDoubt
	case hasWritten && (j.written == notWritten || d < j.written):
		j.written = d
	}

	encoded := response.Value
	switch {
	case r.Failure != nil:
		return transaction.Result{}, r.Failure
	case response.Outcome == replica.PreconditionFailed:
		return transaction.Result{FailedCheck: 0}, nil
	case op.Transaction == nil:
		operations := []transaction.OperationResult{{Existed: response.Result.Existed}}
		return transaction.Result{FailedCheck: transaction.NoFailedCheck, Operations: operations}, nil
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
