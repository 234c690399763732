package gateway

import (
	"fmt"
	"net/http"
	"strconv"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/activity"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// transactionResponse is the result of a transaction.
type transactionResponse struct {
	Succeeded   bool              `json:"succeeded"`              // all checks held, so the "then" branch has run
	FailedCheck *int              `json:"failed_check,omitempty"` // the index of the first check that did not hold
	Current     *operationResult  `json:"current,omitempty"`      // what that check's key has, with return_current
	Results     []operationResult `json:"results"`                // one for each operation that has run
}

// transactionRequest is a request for a transaction on keys of one hash slot.
type transactionRequest struct {
	keyRequest
	transaction    *transaction.Transaction
	idempotencyKey string // noIdempotencyKey if the client has sent none
}

func (g *Gateway) transact(w http.ResponseWriter, r *http.Request) {
	req := transactionRequest{keyRequest: g.newKeyRequest(w, r, request.MethodTransaction)}
	defer req.finish()
	req.fail(req.serve())
}

// serve responds, or returns a problem.
func (req *transactionRequest) serve() (p *problem) {
	if req.idempotencyKey, p = req.parseJSONHeader(); p != nil {
		return p
	}
	if p = req.readBody(request.MaxJSONBytes); p != nil {
		return p
	}
	if req.transaction, p = parseTransaction(req.body.bytes); p != nil {
		return p
	}
	if req.transaction.IsReadOnly() {
		req.method = request.MethodReadTransaction
	}
	if p = req.authorize(); p != nil {
		return p
	}
	for key := range req.transaction.Keys { // all keys have the same partition
		p = req.awaitPartition(string(key))
		break
	}
	if p != nil {
		return p
	}
	return req.run()
}

// authorize checks the caller's permissions.
func (req *transactionRequest) authorize() *problem {
	if req.gateway.authorizer == nil {
		return nil
	}
	s := req.session()
	if p := denied(s.Check(transactionPermission(req.transaction))); p != nil {
		return p
	}
	for key := range req.transaction.Keys {
		if !s.MayRead(string(key)) {
			req.trace = nil // the route shows whether a deletion was stored
		}
	}
	return nil
}

// run sends the transaction to the primary. If the result is large, run reserves memory and sends the
// transaction again: a transaction with such a result has changed nothing.
func (req *transactionRequest) run() *problem {
	f := req.gateway.requests.AcquireForwarder(req.handOverBody())
	defer f.Finish()
	op := &f.AddEmpty().Op
	if p := req.fill(op); p != nil {
		return p
	}
	req.trace.endPhase(phaseBody)
	for {
		resp, p := req.forward(f) // each round has a new ID: the primary may reject first attempts of the last ID (Q4)
		switch {
		case p != nil:
			req.countOperations(req.transaction.Then, nil)
			return p
		case resp.OmittedSize == 0:
			return req.respond(resp)
		case !req.reserveResponse(2 * resp.OmittedSize): // the response has each value a second time, as JSON
			return overloaded
		}
		op.MaxValueSize = resp.OmittedSize
	}
}

// fill sets the operation that carries the transaction.
func (req *transactionRequest) fill(op *replica.Operation) *problem {
	if limit := req.gateway.limits.MaxValueBytes; int64(req.transaction.LargestValue()) > limit {
		return valueTooLarge.with("a value of the transaction is too large; the limit is " + strconv.FormatInt(limit, 10) + " bytes. Nothing was applied")
	}
	*op = replica.Operation{Action: replica.Transact, Partition: req.partition.id, Value: req.transaction.Encode(), MaxValueSize: req.unreservedSize()}
	if len(op.Value) > transaction.MaxBytes {
		return valueTooLarge.with("the transaction is too large; the limit is " + strconv.Itoa(transaction.MaxBytes) + " bytes. Nothing was applied")
	}
	var err error
	if op.Transaction, err = transaction.Decode(op.Value); err != nil { // parseTransaction has checked the transaction
		panic(err)
	}
	req.transaction = op.Transaction // the decoded one shares the memory of the operation
	if req.idempotencyKey != noIdempotencyKey {
		op.Idempotency = newIdempotency(req.session().Role(), req.idempotencyKey, op)
	}
	return nil
}

// respond responds with the result of the transaction, or returns a problem.
func (req *transactionRequest) respond(resp *replica.Response) *problem {
	encoded := resp.Value
	if resp.Outcome == replica.Done {
		encoded = []byte(resp.Result.Details)
	} else if resp.Outcome != replica.Decided {
		req.countOperations(req.transaction.Then, nil)
		return req.responseProblem(resp)
	}
	req.countServed()
	result, err := transaction.DecodeResult(encoded)
	if err != nil {
		p := unavailable
		if resp.Outcome == replica.Done { // the transaction has written, so the client must not simply retry it
			p = outcomeUnknown
		}
		return p.with("the primary sent a result that this node does not understand; run the same version of holdfast everywhere")
	}
	name := "then"
	branch := req.transaction.Then
	if result.FailedCheck >= 0 {
		name = "else"
		branch = req.transaction.Else
	}
	req.countOperations(branch, result.Operations)
	if len(branch) == 0 && result.FailedCheck >= 0 && result.FailedCheck < len(req.transaction.Checks) { // clients may compete for the check's key
		activity.Count(req.gateway.requests.Activity, req.transaction.Checks[result.FailedCheck].Key, req.operation(true, 0))
	}
	if result.Rejection != transaction.NotRejected {
		return rejectionProblem(result, branch, fmt.Sprintf("%s[%d]", name, result.Rejected))
	}
	req.setHeaders(resp)
	defer req.stopWhenDenied(transactionPermission(req.transaction))()
	req.respondJSON(req.response(resp, result, branch))
	return nil
}

// countOperations counts the operations of a branch for the load of their keys. A branch that has not run has no results.
func (req *transactionRequest) countOperations(branch []transaction.Op, results []transaction.OperationResult) {
	for i := range branch {
		size := len(branch[i].Value)
		if i < len(results) && results[i].Value != nil {
			size = len(results[i].Value.Data)
		}
		activity.Count(req.gateway.requests.Activity, branch[i].Key, req.operation(!branch[i].Writes(), size))
	}
}

// response returns the JSON of a result. branch has the operations that have run.
func (req *transactionRequest) response(resp *replica.Response, result *transaction.Result, branch []transaction.Op) transactionResponse {
	succeeded := result.FailedCheck < 0
	out := transactionResponse{Succeeded: succeeded, Results: make([]operationResult, len(result.Operations))}
	if !succeeded {
		out.FailedCheck = &result.FailedCheck
	}
	if req.transaction.ReturnCurrent && !succeeded {
		existed := result.Current != nil
		out.Current = &operationResult{}
		if existed {
			*out.Current = transactionValue(resp, result.Current)
		}
		out.Current.Existed = &existed
	}
	s := req.session()
	for i := range out.Results {
		out.Results[i] = transactionResult(resp, &branch[i], &result.Operations[i])
		if !s.MayRead(string(branch[i].Key)) {
			out.Results[i].Existed = nil
		}
	}
	return out
}

// rejectionProblem returns the problem for the operation that the primary has rejected. name is its position.
func rejectionProblem(result *transaction.Result, branch []transaction.Op, name string) *problem {
	switch {
	case result.Rejection == transaction.NotAnInteger:
		return notAnInteger.with(name + " increments a value that is not a decimal number of 64 bits. Nothing was applied")
	case result.Rejection == transaction.Overflow:
		return integerOverflow.with(name + " has a sum that does not fit into 64 bits. Nothing was applied")
	case transaction.Writes(branch):
		return valueTooLarge.with(name + " makes the transaction too large: a touch writes the value again, and all values together may have " + strconv.Itoa(transaction.MaxBytes) + " bytes. Nothing was applied")
	default:
		return responseTooLarge.with(name + " makes the response too large; all values together may have " + strconv.Itoa(transaction.MaxBytes) + " bytes")
	}
}

func transactionValue(resp *replica.Response, v *transaction.Value) operationResult {
	return valueResult(entry.ETag{Lineage: resp.Lineage, Sequence: v.Sequence}, v.Format, v.ExpiresIn, v.Data)
}

// transactionResult returns the JSON of an operation's result.
func transactionResult(resp *replica.Response, o *transaction.Op, r *transaction.OperationResult) (out operationResult) {
	switch o.Action {
	case transaction.Get:
		if r.Value != nil {
			out = transactionValue(resp, r.Value)
		}
	case transaction.Put, transaction.Increment:
		out.ETag = etagOf(resp).String()
	case transaction.Touch:
		if r.Existed {
			out.ETag = etagOf(resp).String()
		}
	case transaction.Delete:
	}
	if o.Action == transaction.Increment {
		out.Value = new(strconv.FormatInt(r.Sum, 10))
	}
	out.Existed = &r.Existed
	return out
}
