package redis

import (
	"bytes"
	"math/bits"
	"slices"
	"sync"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// This file translates between jobs and the operations of replicas: first writes and their results, and then reads.

// operationFor returns the operation for a write. It prefers a plain operation on one key, which costs less than a
// transaction. With logsDelete, the deletion of a missing key is logged too, which only a transaction does.
func operationFor(t *transaction.Transaction, logsDelete bool) (replica.Operation, error) {
	w := &t.Then[0]
	op := replica.Operation{
		Action: plainActions[w.Action],
		Key:    w.Key,
		Write:  replica.Write{Value: w.Value, Format: w.Format, TTL: w.TTL, ExpiresAt: w.ExpiresAt, KeepTTL: w.KeepTTL},
	}

	needsTransaction := op.Action == noPlainAction || (logsDelete && op.Action == replica.Delete)
	isPlain := !needsTransaction && len(t.Then) == 1 && len(t.Checks) <= 1
	if isPlain && len(t.Checks) == 1 {
		isPlain = trySetCondition(&op, &t.Checks[0])
	}
	if isPlain {
		return op, nil
	}

	if t.IsTooLarge() {
		return op, errTooLarge
	}
	return replica.NewOperation(replica.Transact, t), nil
}

// trySetCondition makes a check the condition of a plain operation, and reports whether that is possible.
func trySetCondition(op *replica.Operation, c *transaction.Check) bool {
	if !bytes.Equal(c.Key, op.Key) { // the keys can differ, because a write-only key is never checked
		return false
	}

	switch c.Condition {
	case transaction.Absent:
		op.Condition.IfNoneMatchAny = true
	case transaction.Exists:
		op.Condition.IfMatchAny = true
	case transaction.HasETag:
		op.Condition.IfMatch = append(op.Condition.IfMatch, c.ETag)
	default:
		return false
	}
	return true
}

// noPlainAction stands for an action that only a transaction can perform.
const noPlainAction replica.Action = 0

// plainActions maps the actions of a transaction to those of plain operations.
var plainActions = [...]replica.Action{
	transaction.Put:       replica.Put,
	transaction.Delete:    replica.Delete,
	transaction.Touch:     replica.Touch,
	transaction.Increment: noPlainAction,
}

// resultOf converts the result of any operation into that of a transaction.
func resultOf(op *replica.Operation, r *request.Result) (transaction.Result, error) {
	if r.Failure != nil {
		return transaction.Result{}, r.Failure
	}

	response := &r.Response
	encoded := response.Value // a transaction that has written nothing returns its result here
	switch {
	case response.Outcome == replica.PreconditionFailed:
		return transaction.Result{FailedCheck: 0}, nil // this is the index of a plain operation's only check
	case op.Transaction == nil:
		operations := []transaction.OperationResult{{Existed: response.Result.Existed}}
		return transaction.Result{FailedCheck: transaction.NoFailedCheck, Operations: operations}, nil
	case response.Outcome == replica.Done:
		encoded = []byte(response.Result.Details)
	}

	result, err := transaction.DecodeResult(encoded)
	if err != nil {
		return transaction.Result{}, errPartial // without a result, the outcome is unknown
	}
	if result.Rejection == transaction.TooLarge {
		return *result, errTooLarge
	}
	return *result, nil
}

// do runs a single operation.
func do(call *request.Call, op replica.Operation) *request.Result {
	results := make([]request.Result, 1)
	call.Do([]replica.Operation{op}, results)
	return &results[0]
}

// durability is how many replicas had synced a write when it was committed, the primary among them.
type durability int

const (
	notWritten durability = 0
	inDoubt    durability = -1 // the write may have been applied
)

// note lowers d to the durability of one more write.
func (d *durability) note(r *request.Result) {
	response := &r.Response
	synced := durability(1 + response.Replicas) // the primary counts too
	hasWritten := response.Outcome == replica.Done && response.Result.Sequence != 0
	switch {
	case r.Failure != nil && r.Failure.Kind == request.KindOutcomeUnknown:
		*d = inDoubt
	case hasWritten && (*d == notWritten || synced < *d): // inDoubt is negative, so it remains
		*d = synced
	}
}

// A job reads its keys into local copies in up to two steps, because it must reserve memory before a large value
// arrives. The first read omits each value above a limit, and returns its size instead. The second read fetches it.

// maxReadTogether limits the large values that a command asks for at a time, in bytes. More could fill the send buffer
// of another node.
const maxReadTogether = 1 << 20

// A loader reads keys into their copies, within the time of a call and the memory of a job.
type loader struct {
	call        *request.Call
	memory      *jobMemory
	needsNoData bool  // separate reads return only the sizes of the values
	turn        *turn // set if the read is a part of a turn
}

// load reads keys at one moment. During a turn it always uses a transaction, which also sees the writes that the
// primary has logged but not yet committed.
func (l loader) load(values []*value) error {
	if len(values) == 0 {
		return nil
	}
	if l.turn != nil || len(values) > 1 {
		return l.loadTogether(values)
	}
	return l.loadSeparately(values)
}

// loadSeparately reads keys into their copies with one operation each.
func (l loader) loadSeparately(values []*value) error {
	_, err := l.loadEach(values)
	return err
}

// loadEach is like loadSeparately, and also returns the copy whose read has followed all others, or nil if it knows of
// none.
func (l loader) loadEach(values []*value) (latest *value, err error) {
	for chunk := range slices.Chunk(values, maxOperations) {
		if latest, err = l.loadChunk(chunk); err != nil {
			return nil, err
		}
	}
	return latest, nil
}

func (l loader) loadChunk(values []*value) (latest *value, err error) {
	b := newReadBatch(len(values))
	defer b.release()

	sizeLimit := l.sizeLimit(len(values))
	for i, v := range values {
		b.ops[i] = replica.Operation{Action: replica.Get, Key: v.key, MaxValueSize: sizeLimit}
	}
	l.call.Do(b.ops, b.results)

	isOmitted := func(r request.Result) bool { return r.Response.OmittedSize > 0 }
	switch {
	case len(values) == 1:
		latest = values[0]
	case l.needsNoData || !slices.ContainsFunc(b.results, isOmitted): // no value is read again
		latest = onlyForwarded(values, b.results)
	}

	if err := l.readOmitted(b.ops, b.results); err != nil {
		return nil, err
	}
	for i, v := range values {
		if err := l.fill(v, &b.ops[i], &b.results[i]); err != nil {
			return nil, err
		}
	}
	return latest, nil
}

// sizeLimit returns the MaxValueSize for the first reads of count keys.
func (l loader) sizeLimit(count int) int {
	switch {
	case l.needsNoData:
		return request.SizeOnly
	case count == 1:
		return l.memory.share
	}
	return min(l.memory.share, l.memory.reserveEach(count))
}

// readBatch contains the arguments of a request.Call.Do.
type readBatch struct {
	ops     []replica.Operation
	results []request.Result
}

// readBatches contains a pool for each capacity, so that a few reads never hold the lists of many. Pool i is for 2^i
// reads, up to maxOperations.
var readBatches [11]sync.Pool

// newReadBatch returns a batch of count zero operations and results.
func newReadBatch(count int) *readBatch {
	class := bits.Len(uint(count - 1))
	b, _ := readBatches[class].Get().(*readBatch)
	if b == nil {
		b = &readBatch{ops: make([]replica.Operation, 1<<class), results: make([]request.Result, 1<<class)}
	}
	b.ops = b.ops[:count]
	b.results = b.results[:count]
	return b
}

func (b *readBatch) release() {
	clear(b.ops)
	clear(b.results)
	readBatches[bits.Len(uint(len(b.ops)-1))].Put(b)
}

// readOmitted reserves memory for all values of some reads, and then repeats those whose values were too large. It
// updates ops and results in place, as readAgain does.
func (l loader) readOmitted(ops []replica.Operation, results []request.Result) error {
	bytes := 0
	for i := range results {
		if results[i].Failure != nil {
			return results[i].Failure
		}
		bytes += len(results[i].Response.Value) + missingBytes(&ops[i], &results[i])
	}
	if err := l.memory.reserve(bytes, ownTime(l.call)); err != nil {
		return err
	}

	for len(ops) > 0 {
		n := countWithin(ops, results, maxReadTogether)
		readAgain(l.call, ops[:n], results[:n])
		ops = ops[n:]
		results = results[n:]
	}
	return nil
}

// missingBytes returns the size of the value that a read needs but did not receive, or 0.
func missingBytes(op *replica.Operation, r *request.Result) int {
	if op.MaxValueSize == request.SizeOnly {
		return 0
	}
	return r.Response.OmittedSize
}

// countWithin returns how many of the first operations have missing values that together fit into maxBytes. It always
// admits the first one.
func countWithin(ops []replica.Operation, results []request.Result, maxBytes int) int {
	total := 0
	for i := range ops {
		total += missingBytes(&ops[i], &results[i])
		if total > maxBytes {
			return max(1, i)
		}
	}
	return len(ops)
}

// readAgain repeats the reads whose values were omitted. It raises their size limits in ops, and replaces their
// results. The caller has reserved the memory.
func readAgain(call *request.Call, ops []replica.Operation, results []request.Result) {
	var again []replica.Operation
	var indexes []int
	for i := range ops {
		if size := missingBytes(&ops[i], &results[i]); size > 0 {
			ops[i].MaxValueSize = size
			again = append(again, ops[i])
			indexes = append(indexes, i)
		}
	}
	if len(again) == 0 {
		return
	}

	found := make([]request.Result, len(again))
	call.Do(again, found)
	for n, i := range indexes {
		results[i] = found[n]
	}
}

// readOf returns the transaction that reads the keys of copies.
func readOf(values []*value) replica.Operation {
	return replica.NewOperation(replica.Transact, &transaction.Transaction{Then: getsOf(values)})
}

func getsOf(values []*value) []transaction.Op {
	gets := make([]transaction.Op, len(values))
	for i, v := range values {
		gets[i] = transaction.Op{Action: transaction.Get, Key: v.key}
	}
	return gets
}

// loadTogether reads keys into their copies with one transaction.
func (l loader) loadTogether(values []*value) error {
	op := readOf(values)
	op.MaxValueSize = l.memory.share
	if l.turn != nil {
		op.Turn.ID = l.turn.id
	}

	r, err := l.completeRead(&op, do(l.call, op))
	if err != nil {
		return err
	}
	result, err := resultOf(&op, r)
	if err != nil {
		return err
	}

	for i, v := range values {
		v.setFromGet(&result.Operations[i])
	}
	return nil
}

// setFromGet fills an empty copy with the result of a transaction's Get.
func (v *value) setFromGet(result *transaction.OperationResult) {
	if found := result.Value; found != nil {
		v.exists = true
		v.data = slices.Clip(found.Data)
		v.format = found.Format
		v.expiry = expiryAfter(found.ExpiresIn)
		v.etag = entry.ETag{Lineage: found.Lineage, Sequence: found.Sequence}
	}
}

// firstRead returns the operation for the first read of a key. It omits a value for which the job would have to reserve
// memory.
func (l loader) firstRead(key []byte) replica.Operation {
	return replica.Operation{Action: replica.Get, Key: key, MaxValueSize: l.sizeLimit(1)}
}

// fill completes the first read of a key, and stores the value in its copy.
func (l loader) fill(v *value, op *replica.Operation, r *request.Result) error {
	r, err := l.completeRead(op, r)
	if err != nil {
		return err
	}
	v.setFrom(&r.Response)
	return nil
}

// setFrom fills an empty copy with the response to a Get.
func (v *value) setFrom(response *replica.Response) {
	v.absence = response.Absence
	if response.Outcome == replica.Found {
		v.exists = true
		v.data = slices.Clip(response.Value)
		v.omittedSize = response.OmittedSize
		v.format = response.Format
		v.expiry = expiryAfter(response.ExpiresIn)
		v.etag = entry.ETag{Lineage: response.Lineage, Sequence: response.Result.Sequence}
	}
}

// completeRead fetches the value if a read has returned only its size, and counts it in the job's memory. That may take
// several reads, because the value can grow in between. Each one raises op.MaxValueSize.
func (l loader) completeRead(op *replica.Operation, r *request.Result) (*request.Result, error) {
	for missingBytes(op, r) > 0 {
		op.MaxValueSize = r.Response.OmittedSize
		if err := l.memory.reserve(op.MaxValueSize, ownTime(l.call)); err != nil {
			return nil, err
		}
		r = do(l.call, *op)
	}

	if r.Failure != nil {
		return nil, r.Failure
	}
	return r, l.memory.hold(len(r.Response.Value), ownTime(l.call))
}
