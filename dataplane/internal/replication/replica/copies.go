package replica

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
)

// An operation of a few bytes can make the primary copy megabytes, either into its response or, for a touch, into the
// log. The primary therefore first evaluates an operation using only the sizes of the values. It then copies the values
// that fit into the sender's memory, after its own driver has reserved their total size. Both steps happen in one call
// to the executor group, so no value changes in between.

// Copies counts the bytes of stored values that a primary copies for one operation.
type Copies struct {
	Returned int // the response contains these bytes
	Logged   int // touches write these bytes to the log again
}

// reserve reports whether the primary may copy values for an operation. If not, the driver is responsible for the
// operation again, and the caller must neither log it nor respond.
func (r *replica) reserve(op *Operation, c Copies) bool {
	if c == (Copies{}) || r.group.cfg.Reserve == nil {
		return true
	}
	return r.group.cfg.Reserve(*op, c)
}

// hasRoomFor reports whether the operation's sender has memory for values of that size.
func (op *Operation) hasRoomFor(size int) bool {
	isUnlimited := op.MaxValueSize == 0
	return isUnlimited || size <= op.MaxValueSize
}

// newestSize returns the length of the value that newestValue would return.
func (r *replica) newestSize(key []byte) (int, error) {
	if e := r.uncommitted[string(key)]; e != nil {
		return len(e.Value), nil
	}
	return r.state.ValueSize(key)
}

// copyTouched fills in the values that touches write again.
func (r *replica) copyTouched(writes []entry.Entry) error {
	for i := range writes {
		if !writes[i].Refreshed {
			continue
		}

		value, _, err := r.newestValue(writes[i].Key)
		if err != nil {
			return err
		}
		writes[i].Value = value
	}
	return nil
}

// copyReturned fills in the data of a value, unless v is nil.
func (r *replica) copyReturned(key []byte, v *transaction.Value) (err error) {
	if v != nil {
		v.Data, _, err = r.newestValue(key)
	}
	return err
}

// copyResult fills in the values that a transaction returns.
func (ev *evaluation) copyResult(t *transaction.Transaction, branch []transaction.Op) error {
	if current := ev.result.Current; current != nil {
		if err := ev.copyReturned(t.Checks[ev.result.FailedCheck].Key, current); err != nil {
			return err
		}
	}

	for i := range ev.result.Operations {
		if err := ev.copyReturned(branch[i].Key, ev.result.Operations[i].Value); err != nil {
			return err
		}
	}
	return nil
}

// copyValues fills in the values that the lock's touches write again, and those that the vote returns.
func (b *ballot) copyValues(t *transaction.Transaction) error {
	if current := b.vote.Current.Value; current != nil {
		if err := b.copyReturned(t.Checks[b.result.FailedCheck].Key, current); err != nil {
			return err
		}
	}
	if err := b.copyBranch(t.Then, b.vote.Then, b.lock.Then); err != nil {
		return err
	}
	return b.copyBranch(t.Else, b.vote.Else, b.lock.Else)
}

func (b *ballot) copyBranch(branch []transaction.Op, effects []transaction.Effect, writes []entry.Entry) error {
	for i := range effects {
		if err := b.copyReturned(branch[i].Key, effects[i].Value); err != nil {
			return err
		}
	}
	return b.copyTouched(writes)
}
