package redis

import (
	"bytes"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// operationFor returns the operation for a write. It prefers a plain operation on one key, which costs less than a
// transaction. With logsDelete, the deletion of a missing key is logged too, which only a transaction does.
func operationFor(t *transaction.Transaction, logsDelete bool) (replica.Operation, error) {
	w := &t.Then[0]
	op := replica.Operation{
		Action: plainActions[w.Action],
		Key:    w.Key,
		Write:  replica.Write{Value: w.Value, Format: w.Format, TTL: w.TTL, KeepTTL: w.KeepTTL},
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
	return transactOperation(t), nil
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

func transactOperation(t *transaction.Transaction) replica.Operation {
	return replica.NewOperation(replica.Transact, t)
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
