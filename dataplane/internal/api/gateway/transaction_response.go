package gateway

import (
	"strconv"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// transactionResponse is the result of a transaction.
type transactionResponse struct {
	Succeeded   bool              // all checks held, so the "then" branch has run
	FailedCheck *int              // the index of the first check that did not hold; nil if Succeeded
	Current     *operationResult  // the current value of that check's key, if return_current was set
	Results     []operationResult // one for each operation that has run
}

func (r *transactionResponse) write(w *jsonWriter) {
	w.text(`{"succeeded":` + strconv.FormatBool(r.Succeeded))
	if r.FailedCheck != nil {
		w.text(`,"failed_check":` + strconv.Itoa(*r.FailedCheck))
	}
	if r.Current != nil {
		w.text(`,"current":`)
		r.Current.write(w)
	}

	w.text(`,"results":[`)
	for i := range r.Results {
		w.separate(i)
		r.Results[i].write(w)
	}
	w.text("]}\n")
}

// response converts a result into its JSON form. branch contains the operations that ran.
func (req *transactionRequest) response(
	resp *replica.Response, result *transaction.Result, branch []transaction.Op,
) transactionResponse {
	succeeded := result.FailedCheck < 0
	out := transactionResponse{Succeeded: succeeded, Results: make([]operationResult, len(result.Operations))}
	if !succeeded {
		out.FailedCheck = &result.FailedCheck
	}
	if req.transaction.ReturnCurrent && !succeeded {
		existed := result.Current != nil
		out.Current = &operationResult{}
		if existed {
			*out.Current = transactionValue(result.Current)
		}
		out.Current.Existed = &existed
	}

	// An ETag is valid only within one partition. Report it only if all keys share a hash slot, which puts them into
	// one partition in any cluster, so that the response does not depend on the number of partitions.
	etag := ""
	if !req.transaction.Spans(partition.Slots) {
		etag = etagOf(resp).String()
	}

	s := req.session()
	for i := range out.Results {
		out.Results[i] = transactionResult(etag, &branch[i], &result.Operations[i])
		if !s.MayRead(string(branch[i].Key)) {
			out.Results[i].Existed = nil // the caller must not learn whether the key exists
		}
	}
	return out
}

// rejectionProblem returns the problem for an operation that the primary rejected. name identifies the operation, as
// in "then[2]".
func rejectionProblem(result *transaction.Result, branch []transaction.Op, name string) *problem {
	switch {
	case result.Rejection == transaction.NotAnInteger || result.Rejection == transaction.WrongType:
		return notAnInteger.with(name + " increments a value that is not a decimal number of 64 bits. " +
			"Nothing was applied")
	case result.Rejection == transaction.Overflow:
		return integerOverflow.with(name + " has a sum that does not fit into 64 bits. Nothing was applied")
	case transaction.Writes(branch): // the only remaining rejection is TooLarge
		return valueTooLarge.withf("%s makes the transaction too large: a touch writes the value again, "+
			"and the values may total at most %d bytes. Nothing was applied", name, transaction.MaxBytes)
	default:
		return responseTooLarge.withf("%s makes the response too large; the values may total at most %d bytes",
			name, transaction.MaxBytes)
	}
}

func transactionValue(v *transaction.Value) operationResult {
	return valueResult(entry.ETag{Lineage: v.Lineage, Sequence: v.Sequence}, v.Format, v.ExpiresIn, v.Data)
}

// transactionResult returns the JSON of an operation's result. etag belongs to the written values, and may be empty.
func transactionResult(etag string, o *transaction.Op, r *transaction.OperationResult) (out operationResult) {
	switch o.Action {
	case transaction.Get:
		if r.Value != nil {
			out = transactionValue(r.Value)
		}
	case transaction.Put:
		out.ETag = etag
	case transaction.Increment:
		out.ETag = etag
		out.Value = strconv.AppendInt(nil, r.Sum, 10)
	case transaction.Touch:
		if r.Existed {
			out.ETag = etag
		}
	case transaction.Delete:
		// A deletion reports only whether the key existed.
	}

	out.Existed = &r.Existed
	return out
}
