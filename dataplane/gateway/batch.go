package gateway

import (
	"fmt"
	"net/http"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

const maxBatchOperations = 1000

// batchRequest is the body of a request for several operations, which have no order.
type batchRequest struct {
	Operations []jsonOperation `json:"operations"`
}

// batchResponse has the results of a batch in the order of its operations.
type batchResponse struct {
	Results []batchResult `json:"results"`
}

// batchResult is the result of an operation of a batch.
type batchResult struct {
	Status int `json:"status"` // as for a request for one key
	operationResult
	Code   string `json:"code,omitempty"` // of a problem
	Detail string `json:"detail,omitempty"`
}

// batchMembers has the members that the operations of a batch may have.
var batchMembers = map[string]members{
	"get": conditionMembers, "put": valueMembers | memberTTL | formatMembers | conditionMembers,
	"delete": conditionMembers, "touch": memberTTL | conditionMembers,
}

var batchActions = map[string]replica.Action{"get": replica.Get, "put": replica.Put, "delete": replica.Delete, "touch": replica.Touch}

// batch runs several operations, each for itself.
func (g *Gateway) batch(w http.ResponseWriter, r *http.Request) {
	req := kvRequest{gateway: g, w: w.(*responseWriter), r: r, action: actionBatch, startedAt: time.Now()}
	defer req.finish()
	if p, detail := req.parseJSONHeader(); p != nil {
		req.reject(p, detail)
		return
	}
	if req.idempotencyKey != "" {
		req.reject(&badIdempotencyKey, "a batch has no Idempotency-Key; make its operations safe to repeat with conditions. Nothing was applied")
		return
	}
	if !req.readBody(maxJSONBytes) {
		return
	}
	operations, p, detail := parseBatch(req.body.bytes)
	if p != nil {
		req.reject(p, detail)
		return
	}
	if len(operations) == 0 {
		req.respondJSON(batchResponse{Results: []batchResult{}})
		return
	}
	if req.key = string(operations[0].Key); !req.awaitPartition() {
		return
	}
	deadline := g.backend.Now().Add(req.query.timeout - req.mapWait)
	httpguard.AbortIfPaused(r.Context())
	for i := range operations {
		op := &operations[i]
		op.Partition, op.Deadline = partition.Of(op.Key, req.partition.count), deadline
	}
	run := newBatchRun(&req, operations)
	if !req.reserveResponse(run.responseBytes()) {
		req.reject(&overloaded, "")
		return
	}
	results := run.run()
	req.valuesRight = run.valuesRight
	req.respondJSON(batchResponse{Results: results})
}

// parseBatch returns the operations of a batch, without their partitions.
func parseBatch(body []byte) (operations []replica.Operation, p *problem, detail string) {
	var b batchRequest
	if detail := decodeJSON(body, &b); detail != "" {
		return nil, &badBody, detail
	}
	if b.Operations == nil {
		return nil, &badBody, "the body has no operations; send a list. Nothing was applied"
	}
	if len(b.Operations) > maxBatchOperations {
		return nil, &tooManyOperations, ""
	}
	operations = make([]replica.Operation, len(b.Operations))
	seen := make(map[string]int, len(operations))
	for i := range b.Operations {
		if detail := b.Operations[i].fill(&operations[i]); detail != "" {
			return nil, &badOperation, fmt.Sprintf("operation %d is not valid: %s. Nothing was applied", i, detail)
		}
		if first, twice := seen[string(operations[i].Key)]; twice {
			return nil, &duplicateKey, fmt.Sprintf("operations %d and %d have the same key, and a batch has no order. Nothing was applied", first, i)
		}
		seen[string(operations[i].Key)] = i
	}
	return operations, nil, ""
}

// fill sets an operation of a batch. detail says what is wrong with its JSON.
func (o *jsonOperation) fill(op *replica.Operation) (detail string) {
	if detail = o.checkMembers(batchMembers); detail != "" {
		return detail
	}
	op.Action = batchActions[o.Op]
	if op.Key, detail = o.jsonKey.bytes(); detail != "" {
		return detail
	}
	if op.Action == replica.Put {
		if op.Value, detail = o.jsonValue.bytes(); detail != "" {
			return detail
		}
	}
	if op.TTL, detail = o.ttl(); detail != "" {
		return detail
	}
	if op.Format, detail = o.format(); detail != "" {
		return detail
	}
	op.Condition, detail = o.condition()
	return detail
}
