package redis

import (
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// newCopies returns an empty copy for each key, and each copy once. Equal keys share a copy.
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

// load reads keys into their copies: atomically if they fit into a transaction, and otherwise separately.
func (j *job) load(values []*value) error {
	if len(values) > 1 && j.isAtomic(len(values)) {
		return j.loadTogether(values)
	}
	for chunk := range slices.Chunk(values, maxOperations) {
		ops := make([]replica.Operation, len(chunk))
		results := make([]request.Result, len(chunk))
		for i, v := range chunk {
			ops[i] = j.get(v.key)
			if len(values) > 1 {
				ops[i].MaxValueSize = min(ops[i].MaxValueSize, minShare)
			}
		}
		j.call.Do(ops, results)
		for i, v := range chunk {
			if err := j.fill(v, &ops[i], &results[i]); err != nil {
				return err
			}
		}
	}
	return nil
}

func (j *job) loadTogether(values []*value) error {
	t := &transaction.Transaction{Then: make([]transaction.Op, len(values))}
	for i, v := range values {
		t.Then[i] = transaction.Op{Action: transaction.Get, Key: v.key}
	}
	op := replica.Operation{Action: replica.Transact, Transaction: t, Value: t.Encode(), MaxValueSize: j.share}
	r, err := j.readLarge(&op, j.do(op))
	if err != nil {
		return err
	}
	result, err := j.resultOf(&op, r)
	for i := 0; err == nil && i < len(values); i++ {
		found := result.Operations[i].Value
		v := values[i]
		if found != nil {
			v.exists = true
			v.data = slices.Clip(found.Data)
			v.format = found.Format
			v.ttl = found.ExpiresIn
			v.etag = entry.ETag{Lineage: r.Response.Lineage, Sequence: found.Sequence}
		}
	}
	return err
}

// get returns the first read of a key.
func (j *job) get(key []byte) replica.Operation {
	if j.needsNoData {
		return replica.Operation{Action: replica.Get, Key: key, MaxValueSize: request.SizeOnly}
	}
	return replica.Operation{Action: replica.Get, Key: key, MaxValueSize: j.share}
}

// fill fills a copy with the result of get.
func (j *job) fill(v *value, op *replica.Operation, r *request.Result) error {
	r, err := j.readLarge(op, r)
	if err != nil {
		return err
	}
	if response := &r.Response; response.Outcome == replica.Found {
		v.exists = true
		v.data = slices.Clip(response.Value)
		v.omittedSize = response.OmittedSize
		v.format = response.Format
		v.ttl = response.ExpiresIn
		v.etag = entry.ETag{Lineage: response.Lineage, Sequence: response.Result.Sequence}
	}
	return nil
}

// readLarge reads again if the first read has returned only a size. It reserves the memory first.
func (j *job) readLarge(op *replica.Operation, r *request.Result) (*request.Result, error) {
	before := j.held
	for r.Response.OmittedSize > 0 && op.MaxValueSize != request.SizeOnly {
		j.held = before
		op.MaxValueSize = r.Response.OmittedSize
		if err := j.hold(op.MaxValueSize); err != nil {
			return nil, err
		}
		r = j.do(*op)
	}
	j.held = before
	if r.Failure != nil {
		return nil, r.Failure
	}
	return r, j.hold(len(r.Response.Value))
}

// hold counts more bytes of values, and reserves memory for them and their encoding.
func (j *job) hold(bytes int) error {
	j.held += bytes
	switch {
	case j.held <= j.share:
		return nil
	case int64(j.held) > max(j.server.requests.Limits.ResponseMemory/2, 2*j.server.requests.Limits.MaxValueBytes):
		return errTooLarge
	case j.memory == nil:
		j.memory = j.server.requests.ResponseMemory.NewReservation()
	}
	if !j.memory.Grow(j.server.ctx, 2*j.held, j.call.TimeLeft()) {
		return request.ErrOverloaded
	}
	return nil
}

// holdReply reserves memory for a reply, which may have one value many times. The few bytes around a value do not
// count: readers that have filled the budget would wait for each other.
func (j *job) holdReply(reply *resp.Reply) error { return j.hold(max(0, reply.Size()-j.held-minShare)) }
