package walk

import (
	"bytes"
	"slices"
	"strconv"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
)

// reference is one store for the keys of all partitions. A transaction takes effect there when its home commits. The
// reference evaluates the client's whole transaction, with none of the replicas' code.
type reference struct {
	history []contents                // each write or transaction adds an element
	calls   map[entry.RequestID]*call // the transaction of each routed operation
}

// contents has the value of each key at one instant.
type contents []*value

// value is the effect of a put or a delete.
type value struct {
	key       byte   // the walk's keys are single letters
	data      string // empty: the key is absent
	isPending bool   // the key's partition has not committed the write yet
	sequence  uint64 // the entry that has the write
}

// version returns the sequence in the value's ETag; zero for an absent key.
func (v *value) version() uint64 {
	if v.data == "" {
		return 0
	}
	return v.sequence
}

func (v *value) read() *transaction.Value {
	if v.data == "" {
		return nil
	}
	return &transaction.Value{Lineage: lineage, Sequence: v.sequence, Data: []byte(v.data)}
}

func newReference(keys [][]byte) reference {
	var empty contents
	for _, key := range keys {
		empty = append(empty, &value{key: key[0]})
	}
	return reference{history: []contents{empty}, calls: map[entry.RequestID]*call{}}
}

func (r *reference) now() contents { return r.history[len(r.history)-1] }

func (c contents) index(key byte) int {
	return slices.IndexFunc(c, func(v *value) bool { return v.key == key })
}

func (c contents) get(key []byte) *value { return c[c.index(key[0])] }

func isPending(v *value) bool { return v.isPending }

// commit takes a committed entry of any partition. Each of its writes must be pending.
func (r *reference) commit(e *entry.Entry) (err error) {
	switch e.Kind {
	case entry.Put, entry.Delete:
		err = r.write(&value{key: e.Key[0], data: string(e.Value)})
	case entry.Transaction, entry.Decide:
		err = r.run(r.calls[e.Request])
	default:
	}
	if err != nil {
		return err
	}

	for i := range e.WriteCount() {
		write := e.Write(i)
		v := r.now().get(write.Key)
		if !v.isPending || v.data != string(write.Value) {
			return violation.WrongResult.Errorf("the reference has %+v for %s", *v, write.Key)
		}
		v.isPending = false
		v.sequence = e.Sequence
	}
	return nil
}

func (r *reference) run(c *call) error {
	if c.result != nil {
		return violation.Duplicate.Errorf("transaction %d has committed before", c.number)
	}
	if c.hasNoEffect {
		return violation.FalseRejection.Errorf("the client of transaction %d has learned that it has no effect", c.number)
	}
	c.hasCommitted = true
	c.result, c.writes = r.now().evaluate(&c.Transaction)
	return r.write(c.writes...)
}

func (r *reference) write(values ...*value) error {
	next := slices.Clone(r.now())
	for _, v := range values {
		i := next.index(v.key)
		if next[i].isPending {
			return violation.TornTransaction.Errorf("an earlier transaction has not written %c yet", v.key)
		}
		v.isPending = true
		next[i] = v
	}
	r.history = append(r.history, next)
	return nil
}

// couldRead reports whether the call's transaction had this result, and no writes, at some instant since the call began.
func (r *reference) couldRead(c *call, result []byte) bool {
	return slices.ContainsFunc(r.history[c.begin:], func(instant contents) bool {
		want, writes := instant.evaluate(&c.Transaction)
		return len(writes) == 0 && bytes.Equal(want.Encode(), result)
	})
}

// evaluate returns the result and the writes of a transaction.
func (c contents) evaluate(t *transaction.Transaction) (result *transaction.Result, writes []*value) {
	result = &transaction.Result{FailedCheck: transaction.NoFailedCheck}
	branch := t.Then
	if i := slices.IndexFunc(t.Checks, c.fails); i >= 0 {
		result.FailedCheck = i
		branch = t.Else
		if t.ReturnCurrent {
			result.Current = c.get(t.Checks[i].Key).read()
		}
	}

	for i, op := range branch {
		old := c.get(op.Key)
		effect := transaction.OperationResult{Existed: old.data != ""}
		switch op.Action {
		case transaction.Get:
			effect.Value = old.read()
		case transaction.Increment:
			number, err := strconv.ParseInt(old.data, 10, 64)
			if err != nil && effect.Existed {
				return &transaction.Result{FailedCheck: result.FailedCheck, Rejection: transaction.NotAnInteger, Rejected: i}, nil
			}
			effect.Sum = number + op.Delta
			writes = append(writes, &value{key: old.key, data: strconv.FormatInt(effect.Sum, 10)})
		default:
			writes = append(writes, &value{key: old.key, data: string(op.Value)})
		}
		result.Operations = append(result.Operations, effect)
	}
	return result, writes
}

func (c contents) fails(check transaction.Check) bool {
	switch v := c.get(check.Key); {
	case v.data == "":
		return check.Condition != transaction.Absent
	case check.Condition == transaction.HasETag:
		return v.sequence != check.ETag.Sequence
	case check.Condition == transaction.HasValue:
		return v.data != string(check.Value)
	}
	return check.Condition == transaction.Absent
}
