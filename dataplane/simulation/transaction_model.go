package simulation

import (
	"bytes"
	"strconv"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
)

// contents returns the version of each key in some state. The zero version has no value.
type contents func(name []byte) keyVersion

// satisfies reports whether a check holds for this version of its key.
func (v keyVersion) satisfies(c *transaction.Check) bool {
	switch c.Condition {
	case transaction.Absent:
		return !v.present
	case transaction.Exists:
		return v.present
	case transaction.HasETag:
		return v.present && v.sequence == c.ETag.Sequence
	case transaction.HasValue:
		return v.present && bytes.Equal(v.value, c.Value)
	case transaction.StayedAbsent:
		return !v.present && v.sequence <= c.ETag.Sequence
	case transaction.AtLeast:
		n, why := v.plus(0)
		return why == transaction.NotRejected && n >= c.Bound
	case transaction.AtMost:
		n, why := v.plus(0)
		return why == transaction.NotRejected && n <= c.Bound
	}
	return false
}

func isStayedAbsent(c transaction.Check) bool { return c.Condition == transaction.StayedAbsent }

// evaluate returns the result of a transaction, and the writes of its branch. It shares no code with the product.
// reported is the check that has failed in the product. The model accepts that for StayedAbsent, which may always fail.
func (versionOf contents) evaluate(tx *transaction.Transaction, reported int) (*transaction.Result, []keyVersion) {
	result, branch := versionOf.chooseBranch(tx, reported)

	// A branch uses each key at most once, so every operation sees the state from before the transaction.
	var writes []keyVersion
	for i := range branch {
		o := &branch[i]
		current := versionOf(o.Key)
		r := transaction.OperationResult{Existed: current.present}
		next := keyVersion{write: &entry.Entry{Key: o.Key}}
		switch o.Action {
		case transaction.Get:
			r.Value = current.resultValue()
		case transaction.Put:
			next.present = true
			next.value = o.Value
		case transaction.Touch:
			next.present = current.present
			next.value = current.value
		case transaction.Increment:
			sum, why := current.plus(o.Delta)
			if why != transaction.NotRejected {
				return rejected(result, why, i), nil
			}
			r.Sum = sum
			next.present = true
			next.value = []byte(strconv.FormatInt(sum, 10))
		case transaction.Delete: // next has no value
		}

		next.noEffect = !current.present && !next.present && !o.IsSetAndDelete()
		result.Operations = append(result.Operations, r)
		if o.Writes() {
			writes = append(writes, next)
		}
	}
	return result, writes
}

// chooseBranch returns the result of a transaction's checks, and the branch to run: Else if any check fails.
func (versionOf contents) chooseBranch(tx *transaction.Transaction, reported int) (*transaction.Result, []transaction.Op) {
	for i := range tx.Checks {
		c := &tx.Checks[i]
		current := versionOf(c.Key)
		failsWithoutNeed := i == reported && isStayedAbsent(*c)
		if current.satisfies(c) && !failsWithoutNeed {
			continue
		}

		result := &transaction.Result{FailedCheck: i}
		if tx.ReturnCurrent {
			result.Current = current.resultValue()
		}
		return result, tx.Else
	}
	return &transaction.Result{FailedCheck: transaction.NoFailedCheck}, tx.Then
}

// resultValue returns the value as a transaction reports it, or nil if there is none.
func (v keyVersion) resultValue() *transaction.Value {
	if !v.present {
		return nil
	}
	return &transaction.Value{Sequence: v.sequence, Data: v.value}
}

// plus returns the result of an increment, or why it is rejected. A missing value counts as zero.
func (v keyVersion) plus(delta int64) (sum int64, why transaction.Rejection) {
	text := "0"
	if v.present {
		text = string(v.value)
	}
	old, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return 0, transaction.NotAnInteger
	}

	sum = old + delta
	if (sum > old) != (delta > 0) { // the sum has wrapped around
		return 0, transaction.Overflow
	}
	return sum, transaction.NotRejected
}

// rejected returns the result of a transaction that is rejected because of the operation at an index.
func rejected(partial *transaction.Result, why transaction.Rejection, index int) *transaction.Result {
	return &transaction.Result{FailedCheck: partial.FailedCheck, Rejection: why, Rejected: index}
}
