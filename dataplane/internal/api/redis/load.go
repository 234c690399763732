package redis

import (
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// A job reads its keys into local copies in up to two steps, because it must reserve memory before a large value
// arrives. The first read omits each value above a limit, and returns its size instead. The second read fetches it.

// maxReadTogether limits the large values that a command asks for at a time, in bytes. More could fill the send buffer
// of another node.
const maxReadTogether = 1 << 20

// newCopies returns an empty copy for each key, where equal keys share a copy. distinct lists each copy once.
func newCopies(keys [][]byte) (values, distinct []*value) {
	byKey := make(map[string]*value, len(keys))
	for _, key := range keys {
		v := byKey[string(key)]
		if v == nil {
			v = &value{key: key}
			byKey[string(key)] = v
			distinct = append(distinct, v)
		}
		values = append(values, v)
	}
	return values, distinct
}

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
	for chunk := range slices.Chunk(values, maxOperations) {
		sizeLimit := l.memory.share
		if len(values) > 1 && !l.needsNoData {
			sizeLimit = l.memory.reserveEach(len(chunk))
		}
		if err := l.loadChunk(chunk, sizeLimit); err != nil {
			return err
		}
	}
	return nil
}

// loadChunk reads keys concurrently. The first read of each omits a value above sizeLimit.
func (l loader) loadChunk(chunk []*value, sizeLimit int) error {
	ops := make([]replica.Operation, len(chunk))
	results := make([]request.Result, len(chunk))
	for i, v := range chunk {
		ops[i] = l.firstRead(v.key)
		ops[i].MaxValueSize = min(ops[i].MaxValueSize, sizeLimit)
	}

	l.call.Do(ops, results)
	if err := l.readOmitted(ops, results); err != nil {
		return err
	}

	for i, v := range chunk {
		if err := l.fill(v, &ops[i], &results[i]); err != nil {
			return err
		}
	}
	return nil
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
	return transactOperation(&transaction.Transaction{Then: getsOf(values)})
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
		if found := result.Operations[i].Value; found != nil {
			v.exists = true
			v.data = slices.Clip(found.Data)
			v.format = found.Format
			v.ttl = found.ExpiresIn
			v.etag = entry.ETag{Lineage: found.Lineage, Sequence: found.Sequence}
		}
	}
	return nil
}

// firstRead returns the operation for the first read of a key. It omits a value for which the job would have to reserve
// memory.
func (l loader) firstRead(key []byte) replica.Operation {
	if l.needsNoData {
		return replica.Operation{Action: replica.Get, Key: key, MaxValueSize: request.SizeOnly}
	}
	return replica.Operation{Action: replica.Get, Key: key, MaxValueSize: l.memory.share}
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
	if response.Outcome == replica.Found {
		v.exists = true
		v.data = slices.Clip(response.Value)
		v.omittedSize = response.OmittedSize
		v.format = response.Format
		v.ttl = response.ExpiresIn
		v.etag = entry.ETag{Lineage: response.Lineage, Sequence: response.Result.Sequence}
	}
}

// completeRead fetches the value if a read has returned only its size, and counts it in the job's memory. That may take
// several attempts, because the value can grow in between. Each attempt raises op.MaxValueSize.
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
