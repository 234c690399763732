package replica

import (
	"math"
	"strconv"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
)

// transact judges a transaction against the newest state, uncommitted entries included, and logs the
// effect of the chosen branch as one entry (W1). If the branch writes nothing, the answer is a verdict
// (W5).
func (r *replica) transact(op Operation) {
	if r.role < Serving {
		r.queue = append(r.queue, op)
		return
	}
	if r.answerKnownRequest(&op) || r.answerKnownIdempotencyKey(&op) {
		return
	}
	switch isStalled, err := r.deleteDueKeys(op.Transaction); {
	case err != nil:
		r.answer(Answer{Tag: op.Tag, Outcome: StorageFailed})
		return
	case isStalled:
		r.queue = append(r.queue, op)
		return
	}
	j := judgement{replica: r, result: transaction.Result{FailedCheck: transaction.AllHeld}}
	branch, err := j.choose(op.Transaction)
	var writes []entry.Entry
	if err == nil {
		writes, err = j.run(branch)
	}
	if err != nil {
		r.answer(Answer{Tag: op.Tag, Outcome: StorageFailed})
		return
	}
	if len(writes) == 0 {
		r.answerUnlogged(&op, j.newest, Answer{Tag: op.Tag, Outcome: Decided, Value: j.result.Encode()})
		return
	}
	if outcome := r.backpressure().refusalOf(writes); outcome != notRefused {
		r.answer(Answer{Tag: op.Tag, Outcome: outcome})
		return
	}
	if r.isCommitStalled() {
		r.queue = append(r.queue, op)
		return
	}
	e := entry.NewTransaction(string(j.result.Encode()), writes)
	e.Request = op.Request
	e.LowestOpen = op.LowestOpen
	e.Idempotency = op.Idempotency
	r.appendOwnEntry(e)
	r.addWaiter(waiter{sequence: e.Sequence, tag: op.Tag, deadline: op.Deadline})
}

// deleteDueKeys logs the deletion of the transaction's keys whose values have expired. If entries do
// not commit now, it logs nothing and returns true.
func (r *replica) deleteDueKeys(t *transaction.Transaction) (isStalled bool, err error) {
	for key := range t.Keys {
		version, ok, err := r.newestVersion(key)
		if err != nil {
			return false, err
		}
		if !ok || !r.isExpired(version) {
			continue
		}
		if r.isCommitStalled() {
			return true, nil
		}
		r.deleteExpired(key)
	}
	return false, nil
}

// judgement is the evaluation of one transaction.
type judgement struct {
	*replica
	result transaction.Result
	newest uint64 // the newest entry that the result relies on
	bytes  int    // the size of the values that the branch returns or writes
}

// version returns the newest version of a key, and notes that the result relies on that version.
func (j *judgement) version(key []byte) (entry.Version, bool, error) {
	v, ok, err := j.newestVersion(key)
	j.newest = max(j.newest, v.Sequence)
	return v, ok, err
}

// choose judges the checks, and returns the chosen branch.
func (j *judgement) choose(t *transaction.Transaction) ([]transaction.Op, error) {
	for i := range t.Checks {
		c := &t.Checks[i]
		holds, err := j.holds(c)
		if err != nil {
			return nil, err
		}
		if holds {
			continue
		}
		j.result.FailedCheck = i
		if t.ReturnCurrent {
			j.result.Current, err = j.value(c.Key)
		}
		return t.Else, err
	}
	return t.Then, nil
}

func (j *judgement) holds(c *transaction.Check) (bool, error) {
	version, ok, err := j.version(c.Key)
	if err != nil {
		return false, err
	}
	switch c.Condition {
	case transaction.Absent:
		return !ok, nil
	case transaction.Exists:
		return ok, nil
	case transaction.HasETag:
		return ok && c.ETag == entry.ETag{Lineage: j.lineage, Sequence: version.Sequence}, nil
	default:
		if !ok {
			return false, nil
		}
		value, _, err := j.newestValue(c.Key)
		return string(value) == string(c.Value), err
	}
}

// value returns the value of a key for the client; nil if the key has no value.
func (j *judgement) value(key []byte) (*transaction.Value, error) {
	version, ok, err := j.version(key)
	if err != nil || !ok {
		return nil, err
	}
	data, _, err := j.newestValue(key)
	j.bytes += len(data)
	return &transaction.Value{Sequence: version.Sequence, Format: version.Format, ExpiresIn: version.TimeLeft(j.loggedNow()), Data: data}, err
}

// run runs a branch, and returns its writes. A refused branch has no writes.
func (j *judgement) run(branch []transaction.Op) ([]entry.Entry, error) {
	var writes []entry.Entry
	if transaction.Writes(branch) {
		writes = make([]entry.Entry, 0, len(branch))
	}
	j.result.Operations = make([]transaction.OperationResult, len(branch))
	for i := range branch {
		o := &branch[i]
		result := &j.result.Operations[i]
		version, ok, err := j.version(o.Key)
		if err != nil {
			return nil, err
		}
		result.Existed = ok
		if o.Action == transaction.Get {
			if result.Value, err = j.value(o.Key); err != nil {
				return nil, err
			}
		} else {
			w := entry.Entry{Kind: entry.Put, Key: o.Key, Existed: ok, Format: o.Format}
			refusal, err := j.fill(&w, o, version, result)
			if err != nil {
				return nil, err
			}
			if refusal != transaction.NotRefused {
				j.refuse(refusal, i)
				return nil, nil
			}
			j.bytes += len(w.Value)
			writes = append(writes, w)
		}
		if j.bytes > transaction.MaxBytes {
			j.refuse(transaction.TooLarge, i)
			return nil, nil
		}
	}
	return writes, nil
}

func (j *judgement) refuse(why transaction.Refusal, operation int) {
	j.result.Refusal = why
	j.result.Refused = operation
	j.result.Operations = nil
	j.result.Current = nil
}

// fill sets the effect of a writing operation. version describes the key's value, if the key has a value.
func (j *judgement) fill(w *entry.Entry, o *transaction.Op, version entry.Version, result *transaction.OperationResult) (transaction.Refusal, error) {
	if o.TTL > 0 {
		w.Expires = j.loggedNow() + entry.LoggedTime(o.TTL/time.Millisecond)
	} else if o.KeepTTL && w.Existed {
		w.Expires = version.Expires
	}
	switch o.Action {
	case transaction.Put:
		w.Value = o.Value
		return transaction.NotRefused, nil
	case transaction.Touch:
		if w.Existed {
			value, _, err := j.newestValue(o.Key)
			w.Refreshed = true
			w.Value = value
			w.Format = version.Format
			return transaction.NotRefused, err
		}
	case transaction.Increment:
		return j.increment(w, o, version, result)
	default:
	}
	w.Kind = entry.Delete
	w.Expires = entry.Never
	w.Format = ""
	return transaction.NotRefused, nil
}

func (j *judgement) increment(w *entry.Entry, o *transaction.Op, version entry.Version, result *transaction.OperationResult) (transaction.Refusal, error) {
	old := int64(0)
	if w.Existed {
		value, _, err := j.newestValue(o.Key)
		if err != nil {
			return transaction.NotRefused, err
		}
		if old, err = strconv.ParseInt(string(value), 10, 64); err != nil || strconv.FormatInt(old, 10) != string(value) {
			return transaction.NotAnInteger, nil
		}
		if !o.HasFormat {
			w.Format = version.Format
		}
	}
	if (o.Delta > 0 && old > math.MaxInt64-o.Delta) || (o.Delta < 0 && old < math.MinInt64-o.Delta) {
		return transaction.Overflow, nil
	}
	result.Sum = old + o.Delta
	w.Value = strconv.AppendInt(nil, result.Sum, 10)
	return transaction.NotRefused, nil
}
