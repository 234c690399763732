package replica

import (
	"bytes"
	"math"
	"slices"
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
// entries. Its unlogged response waits for the newest of them, or it could report a value that a failover loses (W5).

// evaluateTransaction finds the effect of a Transact. If the chosen branch writes nothing, the response is unlogged.
func (r *replica) evaluateTransaction(op *Operation, ef *effect) error {
	ev := r.newEvaluation()
	branch, err := ev.choose(op.Transaction)
	if err != nil {
		return err
	}
	if ef.writes, err = ev.run(branch); err != nil {
		return err
	}

	if len(ef.writes) > 0 {
		if !r.group.cfg.reserve(op, Copies{Logged: ev.touchedBytes}) {
			return nil // the host has taken the operation back
		}
		ef.needsEntry = true
		ef.result = string(ev.result.Encode())
		return r.newest.copyTouched(ef.writes)
	}

	response := Response{Tag: op.Tag, Outcome: Decided}
	switch size := ev.result.Size() + ev.valueBytes; {
	case !op.hasRoomFor(ev.valueBytes):
		response.OmittedSize = size
	case !r.group.cfg.reserve(op, Copies{Returned: size}):
		return nil
	default:
		if err := ev.copyResult(op.Transaction, branch); err != nil {
			return err
		}
		response.Value = ev.result.Encode()
	}
	r.respondUnlogged(op, ev.newest, response)
	return nil
}

// logTransaction logs the effect of a Transact, a Prepare or a Decide. The response waits until the entry commits.
func (r *replica) logTransaction(op *Operation, ef *effect) {
	var e *entry.Entry
	switch op.Action {
	case Prepare:
		lock := ef.ballot.lock
		sortedKeys := slices.SortedFunc(op.Transaction.Keys, bytes.Compare)
		lock.Keys = slices.CompactFunc(sortedKeys, bytes.Equal)
		e = entry.NewPrepare(op.Part.Step, lock)
	case Decide:
		step := op.Part.Step
		step.Branch = ef.branch
		e = entry.NewDecide(step, ef.result, ef.writes)
	default:
		e = entry.NewTransaction(ef.result, ef.writes)
	}
	e.Request = op.Request
	e.LowestOpen = op.LowestOpen

	if op.Action == Prepare { // it has no result to remember, and responds with its vote (X1)
		r.appendOwnEntry(op, e)
		r.respondVote(op, ef.ballot.vote, e.Sequence)
		return
	}
	e.Idempotency = op.Idempotency
	r.appendOwnEntry(op, e)
	r.waiters.add(waiterFor(op, e.Sequence))
}

// evaluation is the state of one transaction while the primary evaluates it. It changes nothing in the replica.
type evaluation struct {
	state         *newestState
	now           entry.LoggedTime
	marksNoEffect bool

	result       transaction.Result
	newest       uint64 // the newest entry that the result relies on
	valueBytes   int    // the size of the values that the branch returns or writes
	touchedBytes int    // the size of the values that touches write again
}

func (r *replica) newEvaluation() evaluation {
	return evaluation{
		state:         &r.newest,
		now:           r.loggedNow(),
		marksNoEffect: r.marksNoEffect(),
		result:        transaction.Result{FailedCheck: transaction.NoFailedCheck},
	}
}

// observeVersion returns the newest version of a key, and notes that the result relies on that version. The sequence
// of an absent key is no lower than that of its last delete, so every change of a key raises its sequence (R3).
func (ev *evaluation) observeVersion(key []byte) (entry.Version, bool, error) {
	v, ok, err := ev.state.version(key)
	if !ok {
		v.Sequence = max(v.Sequence, ev.state.data.deletes.last(key))
	}
	ev.newest = max(ev.newest, v.Sequence)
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
		return ok && c.ETag == entry.ETag{Lineage: ev.state.data.lineage, Sequence: version.Sequence}, nil
	case transaction.StayedAbsent:
		return !ok && c.ETag.Lineage == ev.state.data.lineage && version.Sequence <= c.ETag.Sequence, nil
	case transaction.AtLeast, transaction.AtMost:
		return ev.isWithinBound(c, ok)
	default: // transaction.HasValue
		if !ok {
			return false, nil
		}
		return ev.hasValue(c.Key, c.Value)
	}
}

// isWithinBound evaluates AtLeast or AtMost. As for an Increment, an absent key counts as zero. A value that is no
// integer is within no bound.
func (ev *evaluation) isWithinBound(c *transaction.Check, exists bool) (bool, error) {
	var n int64
	if exists {
		stored, isInteger, err := ev.readInteger(c.Key)
		if !isInteger {
			return false, err
		}
		n = stored
	}

	if c.Condition == transaction.AtLeast {
		return n >= c.Bound, nil
	}
	return n <= c.Bound, nil
}

// hasValue reports whether an existing key has the given value. It reads the value only if the lengths match.
func (ev *evaluation) hasValue(key, want []byte) (bool, error) {
	size, err := ev.state.size(key)
	if err != nil {
		return false, err
	}
	if size != len(want) {
		return false, nil
	}

	value, _, err := ev.state.value(key)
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
	size, err := ev.state.size(key)
	if err != nil {
		return nil, err
	}

	ev.valueBytes += size
	return &transaction.Value{
		Lineage:   ev.state.data.lineage,
		Sequence:  version.Sequence,
		Format:    version.Format,
		ExpiresIn: version.TimeLeft(ev.now),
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
		w.Expires = ev.now + entry.LoggedTime(o.TTL/time.Millisecond)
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
		w.NoEffect = ev.marksNoEffect && !w.Existed && !o.IsSetAndDelete()
	}
	return transaction.NotRejected, nil
}

// touch stores the effect of a Touch of an existing key in w. It only counts the size of the value, which copyTouched
// fills in once its memory is reserved.
func (ev *evaluation) touch(w *entry.Entry, version entry.Version) error {
	size, err := ev.state.size(w.Key)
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
	size, err := ev.state.size(key)
	if err != nil {
		return 0, false, err
	}
	if size > maxIntegerLength {
		return 0, false, nil
	}

	value, _, err := ev.state.value(key)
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

// An operation of a few bytes can make the primary copy megabytes, either into its response or, for a touch, into the
// log. The primary therefore first evaluates an operation using only the sizes of the values. It then copies the values
// that fit into the sender's memory, after its own host has reserved their total size. Both steps happen in one call
// to the executor group, so no value changes in between.

// Copies counts the bytes of stored values that a primary copies for one operation.
type Copies struct {
	Returned int // the response contains these bytes
	Logged   int // touches write these bytes to the log again
}

// reserve reports whether the primary may copy values for an operation. If not, the host is responsible for the
// operation again, and the caller must neither log it nor respond.
func (c *Config) reserve(op *Operation, copies Copies) bool {
	if copies == (Copies{}) || c.Reserve == nil {
		return true
	}
	return c.Reserve(*op, copies)
}

// copyTouched fills in the values that touches write again.
func (n *newestState) copyTouched(writes []entry.Entry) error {
	for i := range writes {
		if !writes[i].Refreshed {
			continue
		}

		value, _, err := n.value(writes[i].Key)
		if err != nil {
			return err
		}
		writes[i].Value = value
	}
	return nil
}

// copyReturned fills in the data of a value, unless v is nil.
func (n *newestState) copyReturned(key []byte, v *transaction.Value) (err error) {
	if v != nil {
		v.Data, _, err = n.value(key)
	}
	return err
}

// copyResult fills in the values that a transaction returns.
func (ev *evaluation) copyResult(t *transaction.Transaction, branch []transaction.Op) error {
	if current := ev.result.Current; current != nil {
		if err := ev.state.copyReturned(t.Checks[ev.result.FailedCheck].Key, current); err != nil {
			return err
		}
	}

	for i := range ev.result.Operations {
		if err := ev.state.copyReturned(branch[i].Key, ev.result.Operations[i].Value); err != nil {
			return err
		}
	}
	return nil
}
