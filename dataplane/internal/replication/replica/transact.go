package replica

import (
	"math"
	"strconv"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
)

// A transaction in one partition is evaluated without interruption, on the newest state, and all its writes form one
// entry. No other write can come between its checks and its writes, and no failover can keep only a part of them (W1).
// Its expired values are deleted first, so that all keys are evaluated at the same time of the partition's clock.
//
// The entry stores the result, so a retry returns the same one. A transaction without writes may have read uncommitted
// entries. Its response, called a verdict, waits for the newest of them, or it could report a value that a failover
// loses (W5).

// transact evaluates a transaction, and logs the effect of the chosen branch. If the branch writes nothing, the
// response is a verdict.
func (r *replica) transact(op Operation) {
	if r.role < Serving {
		r.queue = append(r.queue, op)
		return
	}
	if r.respondToKnownRequest(&op) || r.respondToKnownIdempotencyKey(&op) || !r.beginEvaluation(&op) {
		return
	}

	ev := newEvaluation(r)
	branch, err := ev.choose(op.Transaction)
	if err != nil {
		r.respond(Response{Tag: op.Tag, Outcome: StorageFailed})
		return
	}
	writes, err := ev.run(branch)
	if err != nil {
		r.respond(Response{Tag: op.Tag, Outcome: StorageFailed})
		return
	}
	if len(writes) == 0 {
		ev.respondWithResult(&op, branch)
		return
	}
	ev.logWrites(&op, writes)
}

// logWrites logs the writes of a transaction together with its result, unless they must wait or are rejected.
func (ev *evaluation) logWrites(op *Operation, writes []entry.Entry) {
	if !ev.reserve(op, Copies{Logged: ev.touchedBytes}) {
		return // the driver has taken the operation back
	}
	if err := ev.copyTouched(writes); err != nil {
		ev.respond(Response{Tag: op.Tag, Outcome: StorageFailed})
		return
	}
	if ev.admitWrites(op, writes) {
		ev.logTransaction(op, entry.NewTransaction(string(ev.result.Encode()), writes))
	}
}

// respondWithResult gives the verdict of a transaction that writes nothing.
func (ev *evaluation) respondWithResult(op *Operation, branch []transaction.Op) {
	verdict := Response{Tag: op.Tag, Outcome: Decided}
	size := ev.result.Size() + ev.valueBytes
	if !op.hasRoomFor(ev.valueBytes) {
		verdict.OmittedSize = size
		ev.respondUnlogged(op, ev.newest, verdict)
		return
	}

	if !ev.reserve(op, Copies{Returned: size}) {
		return // the driver has taken the operation back
	}
	if err := ev.copyResult(op.Transaction, branch); err != nil {
		ev.respond(Response{Tag: op.Tag, Outcome: StorageFailed})
		return
	}
	verdict.Value = ev.result.Encode()
	ev.respondUnlogged(op, ev.newest, verdict)
}

// admitWrites rejects or queues a transaction whose writes cannot be logged now. It returns true if they can.
func (r *replica) admitWrites(op *Operation, writes []entry.Entry) bool {
	if outcome := r.transactionRejection(writes); outcome != notRejected {
		r.rejectOrQueue(op, outcome)
		return false
	}
	if r.isCommitStalled() {
		r.queue = append(r.queue, *op)
		return false
	}
	return true
}

// logTransaction logs the entry of an operation. The response waits until the entry commits.
func (r *replica) logTransaction(op *Operation, e *entry.Entry) {
	e.Request = op.Request
	e.LowestOpen = op.LowestOpen
	e.Idempotency = op.Idempotency
	r.appendOwnEntry(op, e)
	r.addWaiter(waiter{sequence: e.Sequence, tag: op.Tag, deadline: op.Deadline})
}

// beginEvaluation logs the deletion of a transaction's expired values. It returns false if it has queued or rejected
// the operation instead, because a key is locked or unreadable, or because commits have stalled.
func (r *replica) beginEvaluation(op *Operation) bool {
	if r.queueIfBlocked(op) {
		return false
	}

	for key := range op.Transaction.Keys {
		version, ok, err := r.newestVersion(key)
		if err != nil {
			r.respond(Response{Tag: op.Tag, Outcome: StorageFailed})
			return false
		}
		if !ok || !r.isExpired(version) {
			continue
		}

		if r.isCommitStalled() {
			r.queue = append(r.queue, *op)
			return false
		}
		r.deleteExpired(key)
	}
	return true
}

// evaluation is the state of one transaction while the primary evaluates it.
type evaluation struct {
	*replica
	result       transaction.Result
	newest       uint64 // the newest entry that the result relies on
	valueBytes   int    // the size of the values that the branch returns or writes
	touchedBytes int    // the size of the values that touches write again

	hasAbsentKey bool // the result relies on the absence of a value
}

func newEvaluation(r *replica) evaluation {
	return evaluation{replica: r, result: transaction.Result{FailedCheck: transaction.NoFailedCheck}}
}

// observeVersion returns the newest version of a key, and notes that the result relies on that version.
func (ev *evaluation) observeVersion(key []byte) (entry.Version, bool, error) {
	v, ok, err := ev.newestVersion(key)
	ev.newest = max(ev.newest, v.Sequence)
	ev.hasAbsentKey = ev.hasAbsentKey || !ok
	return v, ok, err
}

// choose evaluates the checks, and returns the chosen branch.
func (ev *evaluation) choose(t *transaction.Transaction) ([]transaction.Op, error) {
	for i := range t.Checks {
		c := &t.Checks[i]
		holds, err := ev.holds(c)
		if err != nil {
			return nil, err
		}
		if holds {
			continue
		}

		ev.result.FailedCheck = i
		if t.ReturnCurrent {
			ev.result.Current, err = ev.describeCurrent(c.Key)
			if err != nil {
				return nil, err
			}
		}
		return t.Else, nil
	}
	return t.Then, nil
}

func (ev *evaluation) holds(c *transaction.Check) (bool, error) {
	version, ok, err := ev.observeVersion(c.Key)
	if err != nil {
		return false, err
	}

	switch c.Condition {
	case transaction.Absent:
		return !ok, nil
	case transaction.Exists:
		return ok, nil
	case transaction.HasETag:
		return ok && c.ETag == entry.ETag{Lineage: ev.lineage, Sequence: version.Sequence}, nil
	default: // transaction.HasValue
		if !ok {
			return false, nil
		}
		return ev.hasValue(c.Key, c.Value)
	}
}

// hasValue reports whether an existing key has the given value. It reads the value only if the lengths match.
func (ev *evaluation) hasValue(key, want []byte) (bool, error) {
	size, err := ev.newestSize(key)
	if err != nil {
		return false, err
	}
	if size != len(want) {
		return false, nil
	}

	value, _, err := ev.newestValue(key)
	if err != nil {
		return false, err
	}
	return string(value) == string(want), nil
}

// describeCurrent describes the value of a failed check's key. It returns nil if the key has no value.
func (ev *evaluation) describeCurrent(key []byte) (*transaction.Value, error) {
	version, ok, err := ev.observeVersion(key)
	if err != nil || !ok {
		return nil, err
	}
	return ev.describe(key, version)
}

// describe returns a value for the client without its data, and counts the size of the data.
func (ev *evaluation) describe(key []byte, version entry.Version) (*transaction.Value, error) {
	size, err := ev.newestSize(key)
	if err != nil {
		return nil, err
	}

	ev.valueBytes += size
	return &transaction.Value{
		Lineage:   ev.lineage,
		Sequence:  version.Sequence,
		Format:    version.Format,
		ExpiresIn: version.TimeLeft(ev.loggedNow()),
	}, nil
}

// run evaluates a branch, and returns its writes. It returns none if the branch is rejected.
func (ev *evaluation) run(branch []transaction.Op) (writes []entry.Entry, err error) {
	if transaction.Writes(branch) {
		writes = make([]entry.Entry, 0, len(branch))
	}
	ev.result.Operations = make([]transaction.OperationResult, len(branch))

	for i := range branch {
		var rejection transaction.Rejection
		writes, rejection, err = ev.runOne(writes, &branch[i], &ev.result.Operations[i])
		if err != nil {
			return nil, err
		}
		if rejection != transaction.NotRejected {
			ev.reject(rejection, i)
			return nil, nil
		}
	}
	return writes, nil
}

// runOne sets the result of an operation, and appends its write.
func (ev *evaluation) runOne(
	writes []entry.Entry, o *transaction.Op, result *transaction.OperationResult,
) ([]entry.Entry, transaction.Rejection, error) {
	rejection := transaction.NotRejected
	version, ok, err := ev.observeVersion(o.Key)
	if err != nil {
		return nil, rejection, err
	}

	result.Existed = ok
	if o.Writes() {
		w := entry.Entry{Kind: entry.Put, Key: o.Key, Existed: ok, Format: o.Format}
		rejection, err = ev.fillWrite(&w, o, version, result)
		if err != nil {
			return nil, rejection, err
		}
		ev.valueBytes += len(w.Value)
		writes = append(writes, w)
	} else if ok {
		result.Value, err = ev.describe(o.Key, version)
		if err != nil {
			return nil, rejection, err
		}
	}

	if rejection == transaction.NotRejected && ev.valueBytes > transaction.MaxBytes {
		rejection = transaction.TooLarge
	}
	return writes, rejection, nil
}

// reject records that the operation at that index has made the branch fail, and discards the results so far.
func (ev *evaluation) reject(why transaction.Rejection, operation int) {
	ev.result.Rejection = why
	ev.result.Rejected = operation
	ev.result.Operations = nil
	ev.result.Current = nil
	ev.valueBytes = 0
}

// fillWrite stores the effect of a writing operation in w. version describes the key's value, if it exists.
func (ev *evaluation) fillWrite(
	w *entry.Entry, o *transaction.Op, version entry.Version, result *transaction.OperationResult,
) (transaction.Rejection, error) {
	if o.TTL > 0 {
		w.Expires = ev.loggedNow() + entry.LoggedTime(o.TTL/time.Millisecond)
	} else if o.KeepTTL && w.Existed {
		w.Expires = version.Expires
	}

	switch {
	case o.Action == transaction.Put:
		w.Value = o.Value
	case o.Action == transaction.Increment:
		return ev.increment(w, o, version, result)
	case o.Action == transaction.Touch && w.Existed:
		return transaction.NotRejected, ev.touch(w, version)
	default: // a delete, or a touch of an absent key
		w.Kind = entry.Delete
		w.Expires = entry.Never
		w.Format = ""
	}
	return transaction.NotRejected, nil
}

// touch stores the effect of a Touch of an existing key in w. It only counts the size of the value, which copyTouched
// fills in once its memory is reserved.
func (ev *evaluation) touch(w *entry.Entry, version entry.Version) error {
	size, err := ev.newestSize(w.Key)
	if err != nil {
		return err
	}

	ev.valueBytes += size
	ev.touchedBytes += size
	w.Refreshed = true
	w.Format = version.Format
	return nil
}

// maxIntegerLength is the length of the longest int64 in decimal.
const maxIntegerLength = len("-9223372036854775808")

// readInteger parses the value of an existing key. Only the canonical form counts as an integer, so "+1" and "01" do
// not. A value that is too long for an integer is not read.
func (ev *evaluation) readInteger(key []byte) (n int64, isInteger bool, err error) {
	size, err := ev.newestSize(key)
	if err != nil {
		return 0, false, err
	}
	if size > maxIntegerLength {
		return 0, false, nil
	}

	value, _, err := ev.newestValue(key)
	if err != nil {
		return 0, false, err
	}
	n, parseErr := strconv.ParseInt(string(value), 10, 64)
	return n, parseErr == nil && strconv.FormatInt(n, 10) == string(value), nil
}

// increment stores the effect of an Increment in w. An absent key counts as zero.
func (ev *evaluation) increment(
	w *entry.Entry, o *transaction.Op, version entry.Version, result *transaction.OperationResult,
) (transaction.Rejection, error) {
	old := int64(0)
	if w.Existed {
		if version.Format.IsCollection() {
			return transaction.WrongType, nil
		}
		stored, isInteger, err := ev.readInteger(o.Key)
		if err != nil {
			return transaction.NotRejected, err
		}
		if !isInteger {
			return transaction.NotAnInteger, nil
		}

		old = stored
		if !o.HasFormat {
			w.Format = version.Format
		}
	}

	overflows := o.Delta > 0 && old > math.MaxInt64-o.Delta
	underflows := o.Delta < 0 && old < math.MinInt64-o.Delta
	if overflows || underflows {
		return transaction.Overflow, nil
	}
	result.Sum = old + o.Delta
	w.Value = strconv.AppendInt(nil, result.Sum, 10)
	return transaction.NotRejected, nil
}
