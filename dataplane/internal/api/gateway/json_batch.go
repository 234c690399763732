package gateway

import (
	"net/http"
	"strconv"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
)

// maxBatchOperations limits the number of operations in a batch.
const maxBatchOperations = 1000

// batchBody is the body of a batch request. Its operations run in no particular order.
type batchBody struct {
	Operations []jsonOperation `json:"operations"`
}

// batchResult is the result of an operation of a batch.
type batchResult struct {
	Status int // the status that a request for one key would get
	operationResult
	Code   string // the code of the problem; empty unless the operation has failed
	Detail string // the detail of that problem
}

// writeResults writes the response to a batch, which lists the results in the order of the operations.
func writeResults(w *jsonWriter, results []batchResult) {
	w.text(`{"results":[`)
	for i := range results {
		r := &results[i]
		w.separate(i)
		w.buffer = strconv.AppendInt(append(w.buffer, `{"status":`...), int64(r.Status), 10)
		w.buffer = r.appendMembers(w.buffer)
		if r.Value != nil {
			w.text(",")
			w.value(r.Value)
		}
		w.buffer = appendOptional(w.buffer, "code", r.Code)
		w.buffer = appendOptional(w.buffer, "detail", r.Detail)
		w.text("}")
	}
	w.text("]}\n")
}

// batchMembers lists the optional members that each operation of a batch accepts.
var batchMembers = map[string]members{
	"get":      conditionMembers,
	"put":      valueMembers | ttlMembers | formatMembers | conditionMembers,
	"delete":   conditionMembers,
	"touch":    memberTTL | conditionMembers,
	"remember": memberValueBase64 | memberTTL,
}

// batchActions maps the names of operations to actions. A restore uses "remember" to store an idempotency record.
var batchActions = map[string]replica.Action{
	"get":      replica.Get,
	"put":      replica.Put,
	"delete":   replica.Delete,
	"touch":    replica.Touch,
	"remember": replica.Remember,
}

// parseBatch returns the operations of a batch. The caller sets their partitions and deadlines.
func parseBatch(body []byte) (operations []replica.Operation, p *problem) {
	var b batchBody
	if p := decodeJSON(body, &b); p != nil {
		return nil, p
	}
	if b.Operations == nil {
		return nil, badBody.with("the body has no operations; send a list. Nothing was applied")
	}
	if len(b.Operations) > maxBatchOperations {
		return nil, tooManyOperations
	}

	operations = make([]replica.Operation, len(b.Operations))
	seen := make(map[string]int, len(operations)) // the index of the operation that uses each key
	for i := range b.Operations {
		op, err := b.Operations[i].forBatch()
		if err != nil {
			return nil, badOperation.withf("operation %d is not valid: %v. Nothing was applied", i, err)
		}

		if first, twice := seen[string(op.Key)]; twice {
			return nil, duplicateKey.withf("operations %d and %d use the same key, "+
				"but a batch runs in no particular order. Nothing was applied", first, i)
		}
		seen[string(op.Key)] = i
		operations[i] = op
	}
	return operations, nil
}

// forBatch validates o, and converts it into an operation of a batch.
func (o *jsonOperation) forBatch() (op replica.Operation, err error) {
	if err = o.checkMembers(batchMembers); err != nil {
		return op, err
	}

	op.Action = batchActions[o.Op]
	if op.Key, err = o.jsonKey.bytes(); err != nil {
		return op, err
	}
	if op.Action == replica.Put || op.Action == replica.Remember {
		if op.Value, err = o.jsonValue.bytes(); err != nil {
			return op, err
		}
	}

	if op.TTL, err = o.ttl(); err != nil {
		return op, err
	}
	if op.Action == replica.Remember {
		err = unpackIdempotencyRecord(&op)
		return op, err
	}

	op.KeepTTL = o.KeepTTL != nil // o.ttl has rejected the value false
	if op.Format, err = o.format(); err != nil {
		return op, err
	}
	op.Condition, err = o.condition()
	return op, err
}

// newBatchResult returns the result of an operation that was run. condition applies only to a read, because the
// primary has already evaluated the condition of a write.
func newBatchResult(op *replica.Operation, condition *replica.Condition, d *routing.Decision) batchResult {
	if d.Verdict == routing.OutcomeUnknown {
		return problemResult(outcomeUnknown)
	}
	if d.Verdict != routing.Responded {
		return problemResult(unavailable)
	}

	resp := &d.Response
	switch resp.Outcome {
	case replica.Found:
		return foundResult(resp, readStatus(condition, etagOf(resp)))
	case replica.Done:
		out := batchResult{Status: http.StatusOK}
		existed := resp.Result.Existed // the result outlives the forwarder, which owns the response
		out.Existed = &existed
		if op.Action != replica.Delete {
			out.ETag = etagOf(resp).String()
		}
		return out
	case replica.PreconditionFailed:
		out := problemResult(preconditionFailed)
		if resp.Result.Sequence != 0 { // the key has a value
			out.ETag = etagOf(resp).String()
		}
		return out
	default:
		return problemResult(responseProblem(resp))
	}
}

// foundResult returns the result of a read that found a value. status is the result of its conditions.
func foundResult(resp *replica.Response, status int) batchResult {
	if status == http.StatusOK {
		value := valueResult(etagOf(resp), resp.Format, resp.ExpiresIn, resp.Value)
		return batchResult{Status: status, operationResult: value}
	}

	out := batchResult{Status: status}
	if status == http.StatusPreconditionFailed {
		out = problemResult(preconditionFailed)
	}
	out.ETag = etagOf(resp).String()
	return out
}

func problemResult(p *problem) batchResult {
	return batchResult{Status: p.status, Code: p.code, Detail: p.detail}
}
