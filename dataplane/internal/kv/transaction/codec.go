package transaction

import (
	"errors"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
)

// ErrMalformed is wrapped by the errors of Decode and DecodeResult.
var ErrMalformed = errors.New("malformed")

// These are generous estimates of the bytes that an encoding adds to the keys, values and formats.
const (
	headerOverhead          = 64 // for a transaction, a part or a vote
	itemOverhead            = 32 // for each check and operation
	resultOverhead          = 32
	operationResultOverhead = 16
	valueOverhead           = 40
)

// Each walk function below defines a format for both directions, because a codec.Walker either encodes or decodes the
// fields that it visits.

// Encode returns the encoding of a transaction.
func (t *Transaction) Encode() []byte {
	w := codec.Walker{Out: make([]byte, 0, t.size())}
	t.walk(&w)
	return w.Out
}

// size returns a buffer size that is large enough for the encoding.
func (t *Transaction) size() int {
	size := headerOverhead + t.valueBytes()
	for key := range t.Keys {
		size += itemOverhead + len(key)
	}
	return size
}

// valueBytes returns the size of the values and formats.
func (t *Transaction) valueBytes() (size int) {
	for i := range t.Checks {
		size += len(t.Checks[i].Value)
	}
	for _, branch := range [2][]Op{t.Then, t.Else} {
		for i := range branch {
			size += len(branch[i].Value) + len(branch[i].Format)
		}
	}
	return size
}

// Decode decodes a transaction that takes all of b. The transaction shares memory with b.
func Decode(b []byte) (*Transaction, error) {
	var w codec.Walker
	w.Decode("transaction", ErrMalformed, b)
	t := new(Transaction)
	t.walk(&w)
	return t, w.End()
}

func (t *Transaction) walk(w *codec.Walker) {
	codec.Bool(w, &t.ReturnCurrent, "return current")
	for c := range codec.List(w, &t.Checks, "checks") {
		c.walk(w)
	}
	walkBranch(w, &t.Then)
	walkBranch(w, &t.Else)
	w.Check(!t.ReturnCurrent || !Writes(t.Else), "return current") // see Transaction.ReturnCurrent
}

func (c *Check) walk(w *codec.Walker) {
	codec.Uint(w, &c.Condition, "condition")
	w.Check(c.Condition >= Absent && c.Condition <= lastCondition, "condition")
	walkKey(w, &c.Key)

	switch c.Condition {
	case HasETag, StayedAbsent:
		c.ETag.Walk(w)
	case HasValue:
		codec.Bytes(w, &c.Value, "value")
	case AtLeast, AtMost:
		codec.Int(w, &c.Bound, "bound")
	case Absent, Exists: // these conditions have no operand
	}
}

// walkBranch visits a list of operations. All of them read, or all write.
func walkBranch(w *codec.Walker, branch *[]Op) {
	for o := range codec.List(w, branch, "operations") {
		o.walk(w)
		w.Check(o.Writes() == (*branch)[0].Writes(), "action")
	}
}

func (o *Op) walk(w *codec.Walker) {
	codec.Uint(w, &o.Action, "action")
	w.Check(o.Action >= Get && o.Action <= lastAction, "action")
	walkKey(w, &o.Key)

	if codec.Bool(w, &o.KeepTTL, "keep ttl") {
		w.Check(o.Action == Put || o.Action == Increment, "keep ttl")
	} else {
		codec.Duration(w, &o.TTL, "ttl")
	}
	if codec.Bool(w, &o.HasFormat, "has format") {
		o.Format.Walk(w)
	}

	switch o.Action {
	case Put:
		codec.Bytes(w, &o.Value, "value")
	case Increment:
		codec.Int(w, &o.Delta, "delta")
	case Get, Delete, Touch: // these actions have no operand
	}
}

func walkKey(w *codec.Walker, key *[]byte) {
	codec.Bytes(w, key, "key")
	w.Check(len(*key) > 0, "key")
}

// Size returns a buffer size that is large enough for the encoding of a result.
func (r *Result) Size() int {
	size := resultOverhead + r.Current.size()
	for i := range r.Operations {
		size += operationResultOverhead + r.Operations[i].Value.size()
	}
	return size
}

// Encode returns the encoding of a result.
func (r *Result) Encode() []byte {
	w := codec.Walker{Out: make([]byte, 0, r.Size())}
	r.walk(&w)
	return w.Out
}

func (v *Value) size() int {
	if v == nil {
		return 0
	}
	return valueOverhead + len(v.Format) + len(v.Data)
}

// DecodeResult decodes a result that takes all of b. Its values share memory with b.
func DecodeResult(b []byte) (*Result, error) {
	var w codec.Walker
	w.Decode("transaction result", ErrMalformed, b)
	r := new(Result)
	r.walk(&w)
	return r, w.End()
}

func (r *Result) walk(w *codec.Walker) {
	codec.Int(w, &r.FailedCheck, "failed check")
	w.Check(r.FailedCheck >= NoFailedCheck, "failed check")
	codec.Uint(w, &r.Rejection, "rejection")
	w.Check(r.Rejection <= lastRejection, "rejection")
	if r.Rejection != NotRejected {
		codec.Size(w, &r.Rejected, "rejected operation")
	}

	for o := range codec.List(w, &r.Operations, "operations") {
		o.walk(w)
	}
	walkOptionalValue(w, &r.Current)
}

func (o *OperationResult) walk(w *codec.Walker) {
	codec.Bool(w, &o.Existed, "existed")
	codec.Int(w, &o.Sum, "sum")
	walkOptionalValue(w, &o.Value)
}

func walkOptionalValue(w *codec.Walker, optional **Value) {
	if !codec.Optional(w, optional, "value") {
		return
	}
	v := *optional
	codec.Fixed32(w, &v.Lineage, "lineage")
	codec.Uint(w, &v.Sequence, "sequence")
	v.Format.Walk(w)
	codec.Duration(w, &v.ExpiresIn, "expires in")
	codec.Bytes(w, &v.Data, "value")
}
