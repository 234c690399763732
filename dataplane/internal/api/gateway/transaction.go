package gateway

import (
	"bytes"
	"fmt"
	"net/http"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/activity"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// transactionRequest is a request for a transaction: a list of checks, and two branches of operations. The branch
// "then" runs if all checks hold, and the branch "else" otherwise.
type transactionRequest struct {
	keyRequest
	transaction    *transaction.Transaction
	idempotencyKey string // noIdempotencyKey if the client has sent none
	itemBytes      int    // the response memory reserved for the checks and operations
}

// transact serves POST /v1/txn.
func (g *Gateway) transact(w http.ResponseWriter, r *http.Request) {
	req := transactionRequest{keyRequest: g.newKeyRequest(w, r, request.MethodTransaction)}
	defer req.finish()
	req.fail(req.serve())
}

// serve sends the response, or returns the problem that prevented it.
func (req *transactionRequest) serve() (p *problem) {
	if req.idempotencyKey, p = req.parseJSONHeader(); p != nil {
		return p
	}
	if p = req.readBody(request.MaxTransactionBytes); p != nil {
		return p
	}
	if p = req.parse(); p != nil {
		return p
	}
	req.lines.setTransaction(req.transaction, req.transaction.Then)

	if req.transaction.IsReadOnly() {
		req.method = request.MethodReadTransaction
	}
	if p = req.authorize(); p != nil {
		return p
	}

	// The request is addressed to the transaction's home, the partition that decides whether it commits.
	if p = req.awaitPartition(string(req.transaction.HomeKey())); p != nil {
		return p
	}
	if p = checkKeyCount(req.transaction); p != nil {
		return p
	}
	if p = checkClusterVersion(req.transaction, req.gateway.backend.Map()); p != nil {
		return p
	}
	if p = req.admitWrite(req.loggedBytes); p != nil {
		return p
	}
	return req.run()
}

// parse decodes the body. Even a short body can contain thousands of checks and operations, so parse first reserves
// memory for every opening brace. Because most braces may be part of values, it releases the excess afterwards.
func (req *transactionRequest) parse() (p *problem) {
	const maxItems = 3 * transaction.MaxKeys // the checks and both branches
	braces := min(bytes.Count(req.body.bytes, []byte("{")), maxItems)
	if !req.reserveForDecoding(braces) {
		return overloaded
	}

	if req.transaction, p = parseTransaction(req.body.bytes); p != nil {
		return p
	}
	req.body.bytes = nil // the transaction takes over the reservation of the body

	req.itemBytes = reservationForItems(req.transaction.ItemCount())
	req.shrinkResponse(req.itemBytes)
	return nil
}

// authorize checks the caller's permissions, and turns tracing off unless the caller may read all keys.
func (req *transactionRequest) authorize() *problem {
	if !req.gateway.requiresAuthorization() {
		return nil
	}

	s := req.session()
	if p := denied(s.Check(transactionPermission(req.transaction))); p != nil {
		return p
	}

	for key := range req.transaction.Keys {
		if !s.MayRead(string(key)) {
			req.trace = nil // the route would reveal whether a deleted key existed
		}
	}
	return nil
}

// run forwards the transaction. If the result was omitted because of its size, run reserves memory and sends the
// transaction again. That is safe, because a transaction with such a result has changed nothing.
func (req *transactionRequest) run() *problem {
	f := req.gateway.requests.AcquireForwarder(req.handOverBody())
	defer f.Finish()

	op := &f.AddEmpty().Op
	if p := req.encodeInto(op); p != nil {
		return p
	}

	req.trace.endPhase(phaseBody)
	for {
		// Each call of forward takes a new request ID. The primary has seen the previous ID, and may reject another
		// first attempt that carries it (rule Q4).
		resp, p := req.forward(f)
		switch {
		case p != nil:
			req.countOperations(req.transaction.Then, nil)
			return p
		case resp.OmittedSize == 0: // the response is complete
			return req.respond(&f.Operations[0])
		case !req.reserveResponse(req.itemBytes + resp.OmittedSize):
			return overloaded
		}
		op.MaxValueSize = resp.OmittedSize
	}
}

// encodeInto checks the transaction's size, and overwrites op with it. Afterwards, req.transaction shares op's bytes.
func (req *transactionRequest) encodeInto(op *replica.Operation) *problem {
	if limit := req.gateway.limits.MaxValueBytes; int64(req.transaction.LargestValue()) > limit {
		return valueTooLarge.withf("a value of the transaction is too large; the limit is %d bytes. "+
			"Nothing was applied", limit)
	}
	if req.transaction.IsTooLarge() {
		return valueTooLarge.withf("the transaction is too large; the limit is %d bytes. Nothing was applied",
			transaction.MaxBytes)
	}

	*op = replica.Operation{
		Action:       replica.Transact,
		Partition:    req.partition.id,
		MaxValueSize: req.unreservedSize(),
	}

	// Replace the parsed transaction with one that shares the operation's memory.
	if err := op.SetBody(req.transaction.Encode()); err != nil {
		panic(err) // parseTransaction has validated the transaction
	}
	req.transaction = op.Transaction

	if req.idempotencyKey != noIdempotencyKey {
		op.Idempotency = newIdempotency(req.session().Principal(), req.idempotencyKey, op)
	}
	return nil
}

// respond sends the result of the transaction, or returns a problem.
func (req *transactionRequest) respond(o *request.Forwarded) *problem {
	resp := &o.Decision.Response
	var encoded []byte
	switch resp.Outcome {
	case replica.Done: // the transaction has written
		encoded = []byte(resp.Result.Details)
	case replica.Decided: // the transaction has changed nothing
		encoded = resp.Value
	case replica.Overloaded, replica.DiskFull:
		req.countOperations(req.transaction.Then, nil)
		p := responseProblem(resp)
		return p.with(o.Op.Partition.String() + ": " + p.detail)
	default:
		req.countOperations(req.transaction.Then, nil)
		return req.explainFailure(resp)
	}
	req.countServed()

	result, err := transaction.DecodeResult(encoded)
	if err != nil {
		p := unavailable
		if resp.Outcome == replica.Done { // the transaction has written, so the client must not simply retry it
			p = outcomeUnknown
		}
		return p.with("the primary sent a result that this node does not understand; " +
			"run the same version of holdfast everywhere")
	}
	return req.respondWithResult(resp, result, len(encoded))
}

// respondWithResult sends a decoded result, or returns the problem of an operation that the primary rejected.
func (req *transactionRequest) respondWithResult(
	resp *replica.Response, result *transaction.Result, encodedSize int,
) *problem {
	name := "then"
	branch := req.transaction.Then
	if result.FailedCheck >= 0 { // transaction.NoFailedCheck is negative
		name = "else"
		branch = req.transaction.Else
		req.lines.setTransaction(req.transaction, branch)
	}
	req.countOperations(branch, result.Operations)

	// If no operation ran, count the key of the failed check instead, because clients may be competing for it.
	hasFailedCheck := result.FailedCheck >= 0 && result.FailedCheck < len(req.transaction.Checks)
	if len(branch) == 0 && hasFailedCheck {
		const isRead, valueBytes = true, 0
		req.countKey(req.transaction.Checks[result.FailedCheck].Key, isRead, valueBytes)
	}
	if result.Rejection != transaction.NotRejected {
		return rejectionProblem(result, branch, fmt.Sprintf("%s[%d]", name, result.Rejected))
	}

	req.setHeaders(resp)
	unfollow := req.stopWhenDenied(transactionPermission(req.transaction))
	defer unfollow()

	response := req.response(resp, result, branch)
	req.respondJSON(encodedSize+resultBytes*(1+len(branch)), response.write)
	return nil
}

// countOperations adds the operations of a branch to the load statistics. results is nil if the branch did not run.
func (req *transactionRequest) countOperations(branch []transaction.Op, results []transaction.OperationResult) {
	for i := range branch {
		size := len(branch[i].Value)
		if i < len(results) && results[i].Value != nil {
			size = len(results[i].Value.Data)
		}
		req.countKey(branch[i].Key, !branch[i].Writes(), size)
	}
}

// countKey adds one operation to the load statistics of its key, which may be in another partition than the home.
func (req *transactionRequest) countKey(key []byte, isRead bool, valueBytes int) {
	o := req.operation(isRead, valueBytes)
	o.Partition = partition.Of(key, o.Partitions)
	activity.Count(req.gateway.requests.Activity, key, o)
}
