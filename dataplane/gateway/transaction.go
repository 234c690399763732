package gateway

import (
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/dataplane/routing"
	"github.com/holdfast-io/holdfast/dataplane/transaction"
)

// transactionResponse is the result of a transaction.
type transactionResponse struct {
	Succeeded   bool              `json:"succeeded"`              // all checks held, and then has run
	FailedCheck *int              `json:"failed_check,omitempty"` // the index of the first that did not hold
	Current     *operationResult  `json:"current,omitempty"`      // with return_current: what its key has
	Results     []operationResult `json:"results"`                // of the operations that have run
}

// transact runs a transaction on keys of one hash slot.
func (g *Gateway) transact(w http.ResponseWriter, r *http.Request) {
	req := kvRequest{gateway: g, w: w.(*responseWriter), r: r, action: replica.Transact, startedAt: time.Now(), trace: newTrace(r)}
	defer req.finish()
	if p, detail := req.parseJSONHeader(); p != nil {
		req.reject(p, detail)
		return
	}
	if !req.readBody(maxJSONBytes) {
		return
	}
	t, p, detail := parseTransaction(req.body.bytes)
	if p != nil {
		req.reject(p, detail)
		return
	}
	for key := range t.Keys {
		req.key = string(key)
		break
	}
	if p, detail = req.authorizeTransaction(t); p != nil {
		req.reject(p, detail)
		return
	}
	if req.awaitPartition() {
		req.serveTransaction(t)
	}
}

// serveTransaction sends a transaction to the primary. If the result is large, it reserves memory and
// sends the transaction again: such a result has changed nothing.
func (req *kvRequest) serveTransaction(t *transaction.Transaction) {
	f := req.gateway.acquireForwarder(req.body.reserved)
	defer f.finish()
	req.body.body = body{} // the forwarder releases its memory
	o := f.add(replica.Operation{Action: replica.Transact, Partition: req.partition.id, Value: t.Encode(), MaxValueSize: req.unreservedSize()})
	if int64(t.LargestValue()) > req.gateway.limits.MaxValueBytes {
		req.reject(&valueTooLarge, "a value of the transaction is too large; the limit is "+strconv.FormatInt(req.gateway.limits.MaxValueBytes, 10)+" bytes. Nothing was applied")
		return
	}
	if len(o.op.Value) > transaction.MaxBytes {
		req.reject(&valueTooLarge, "the transaction is too large; the limit is "+strconv.Itoa(transaction.MaxBytes)+" bytes. Nothing was applied")
		return
	}
	var err error
	if o.op.Transaction, err = transaction.Decode(o.op.Value); err != nil { // parseTransaction has checked it
		panic(err)
	}
	req.transaction = o.op.Transaction
	if req.idempotencyKey != "" {
		o.op.Idempotency = newIdempotency(req.role, req.idempotencyKey, &o.op)
	}
	req.trace.endPhase(phaseBody)
	for {
		d := req.forward(f) // each round has a new ID: the primary may refuse first attempts of the last ID (Q4)
		if d.Verdict != routing.Answered || d.Answer.OmittedSize == 0 {
			req.respondVerdict(d)
			return
		}
		if !req.reserveResponse(2 * d.Answer.OmittedSize) { // the response has each value a second time, as JSON
			req.reject(&overloaded, "")
			return
		}
		o.op.MaxValueSize = d.Answer.OmittedSize
	}
}

// respondTransaction responds with the result of a transaction.
func (req *kvRequest) respondTransaction(a *replica.Answer) {
	encoded := a.Value
	if a.Outcome == replica.Done {
		encoded = []byte(a.Result.Details)
	}
	result, err := transaction.DecodeResult(encoded)
	if err != nil {
		req.fail(&unavailable, "the primary sent a result that this node does not understand; run the same version of holdfast everywhere")
		return
	}
	succeeded, branch := result.FailedCheck < 0, req.transaction.Then
	if !succeeded {
		branch = req.transaction.Else
	}
	if result.Refusal != transaction.NotRefused {
		name := "then"
		if !succeeded {
			name = "else"
		}
		req.rejectOperation(result, branch, fmt.Sprintf("%s[%d]", name, result.Refused))
		return
	}
	out := transactionResponse{Succeeded: succeeded, Results: make([]operationResult, len(result.Operations))}
	if !succeeded {
		out.FailedCheck = &result.FailedCheck
	}
	if req.transaction.ReturnCurrent && !succeeded {
		existed := result.Current != nil
		out.Current = &operationResult{}
		if existed {
			*out.Current = transactionValue(a, result.Current)
		}
		out.Current.Existed = &existed
	}
	s := req.gateway.session(req.r)
	for i := range out.Results {
		out.Results[i] = transactionResult(a, &branch[i], &result.Operations[i])
		if !s.MayRead(string(branch[i].Key)) {
			out.Results[i].Existed = nil
		}
	}
	req.setHeaders(a)
	req.valuesRight = transactionRight(req.transaction)
	req.respondJSON(out)
}

func (req *kvRequest) rejectOperation(result *transaction.Result, branch []transaction.Op, name string) {
	switch {
	case result.Refusal == transaction.NotAnInteger:
		req.reject(&notAnInteger, name+" increments a value that is not a decimal number of 64 bits. Nothing was applied")
	case result.Refusal == transaction.Overflow:
		req.reject(&integerOverflow, name+" has a sum that does not fit into 64 bits. Nothing was applied")
	case transaction.Writes(branch):
		req.reject(&valueTooLarge, name+" makes the transaction too large: a touch writes the value again, and all values together may have "+strconv.Itoa(transaction.MaxBytes)+" bytes. Nothing was applied")
	default:
		req.reject(&answerTooLarge, name+" makes the response too large; all values together may have "+strconv.Itoa(transaction.MaxBytes)+" bytes")
	}
}

func transactionValue(a *replica.Answer, v *transaction.Value) operationResult {
	return valueResult(entry.ETag{Lineage: a.Lineage, Sequence: v.Sequence}, v.Format, v.ExpiresIn, v.Data)
}

// transactionResult returns the JSON of an operation's result.
func transactionResult(a *replica.Answer, o *transaction.Op, r *transaction.OperationResult) (out operationResult) {
	switch o.Action {
	case transaction.Get:
		if r.Value != nil {
			out = transactionValue(a, r.Value)
		}
	case transaction.Put, transaction.Increment:
		out.ETag = etagOf(a).String()
	case transaction.Touch:
		if r.Existed {
			out.ETag = etagOf(a).String()
		}
	case transaction.Delete:
	}
	if o.Action == transaction.Increment {
		sum := strconv.FormatInt(r.Sum, 10)
		out.Value = &sum
	}
	out.Existed = &r.Existed
	return out
}
