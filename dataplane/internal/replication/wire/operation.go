package wire

import (
	"bytes"
	"fmt"
	"math"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// ownership says whether a decoder may keep its input.
type ownership bool

const (
	borrowedInput ownership = false
	ownedInput    ownership = true
)

// AppendOperation appends the encoding of an operation, without its Tag. It encodes the remaining
// time in place of the deadline, because clocks of different nodes are not compared.
func AppendOperation(dst []byte, op *replica.Operation, remaining time.Duration) []byte {
	return AppendOperationDetached(dst, nil, op, remaining)
}

// AppendOperationDetached is like AppendOperation, but leaves out a large value and appends it to detached.
// If detached is nil, the value is not left out.
func AppendOperationDetached(
	dst []byte, detached *[]DetachedValue, op *replica.Operation, remaining time.Duration,
) []byte {
	w := codec.Walker{Out: dst}
	value := op.Value
	if op.Part != nil && value == nil {
		value = op.Part.Encode()
	}
	valueSize := len(value)
	walkOperation(&w, op, &remaining, &valueSize)

	if detached == nil || valueSize < detachedValueSize {
		return append(w.Out, value...)
	}
	*detached = append(*detached, DetachedValue{Offset: len(w.Out), Value: value})
	return w.Out
}

// DecodeOperation decodes an operation that takes all of b. now is the receiver's clock, by
// which the operation's deadline is set. The operation shares no memory with b. An empty
// value is nil.
func DecodeOperation(b []byte, now replica.Time) (replica.Operation, error) {
	return decodeOperation(b, now, borrowedInput)
}

// DecodeOperationInPlace is like DecodeOperation, but takes ownership of b. A value that fills at least half of b is
// not copied, and points into b.
func DecodeOperationInPlace(b []byte, now replica.Time) (replica.Operation, error) {
	return decodeOperation(b, now, ownedInput)
}

func decodeOperation(b []byte, now replica.Time, input ownership) (op replica.Operation, err error) {
	var w codec.Walker
	var remaining time.Duration
	var valueSize int
	w.Decode("operation", ErrMalformed, b)
	walkOperation(&w, &op, &remaining, &valueSize)
	op.Value = w.Bytes(uint64(valueSize), "value")
	op.Deadline = deadline(now, remaining)
	if err := w.End(); err != nil {
		return replica.Operation{}, err
	}

	// A small value is copied even from an owned input, so that it does not keep a much larger buffer alive.
	if input == borrowedInput || valueSize < len(b)/2 {
		op.Key, op.Value = copyKeyValue(op.Key, op.Value)
	} else if len(op.Key) == 0 {
		op.Key = nil // an empty key is nil whether or not it was copied
	}

	op.Transaction, op.Part, err = decodeTransaction(op.Action, op.Value)
	if err != nil {
		return replica.Operation{}, fmt.Errorf("operation: %w: %w", ErrMalformed, err)
	}
	return op, nil
}

// decodeTransaction decodes the value of an operation that carries a transaction, or a part of one. For any other
// action it returns nil.
func decodeTransaction(action replica.Action, value []byte) (*transaction.Transaction, *transaction.Part, error) {
	switch {
	case action == replica.Transact:
		t, err := transaction.Decode(value)
		return t, nil, err
	case action.IsTwoPhase():
		part, err := transaction.DecodePart(value)
		if err != nil {
			return nil, nil, err
		}
		return &part.Transaction, part, nil
	}
	return nil, nil, nil
}

// walkOperation visits all fields except the bytes of the value, which come last.
func walkOperation(w *codec.Walker, op *replica.Operation, remaining *time.Duration, valueSize *int) {
	codec.Uint(w, &op.Action, "action")
	w.Check(op.Action >= replica.Get && op.Action <= replica.LastAction, "action")
	codec.Uint(w, &op.Partition, "partition")
	codec.Uint(w, &op.Epoch, "epoch")
	codec.Duration(w, remaining, "remaining time")

	codec.Fixed64(w, &op.Request.Origin, "origin")
	codec.Uint(w, &op.Request.Incarnation, "incarnation")
	codec.Fixed64(w, &op.Request.IncarnationID, "incarnation ID")
	codec.Uint(w, &op.Request.Counter, "counter")
	codec.Uint(w, &op.LowestOpen, "lowest open")
	codec.Size(w, &op.Attempt, "attempt")

	codec.Uint(w, &op.Turn.ID, "turn")
	codec.Uint(w, &op.Turn.Step, "step of the turn")
	w.Check(op.Turn.Step <= replica.TryTurn, "step of the turn")

	if codec.Optional(w, &op.Idempotency, "idempotency") {
		codec.Array(w, op.Idempotency.ID[:], "idempotency ID")
		codec.Array(w, op.Idempotency.Fingerprint[:], "fingerprint")
	}

	walkETags(w, &op.Condition.IfMatch, &op.Condition.IfMatchAny, "if-match")
	walkETags(w, &op.Condition.IfNoneMatch, &op.Condition.IfNoneMatchAny, "if-none-match")
	codec.Duration(w, &op.TTL, "ttl")
	codec.Bool(w, &op.KeepTTL, "keep ttl")
	w.Check(!op.KeepTTL || (op.Action == replica.Put && op.TTL == 0), "keep ttl")

	codec.Size(w, &op.MaxValueSize, "max value size")
	op.Format.Walk(w)
	codec.Bytes(w, &op.Key, "key")
	codec.Size(w, valueSize, "value length")
	if op.Action == replica.Remember {
		w.Check(op.Idempotency != nil && *valueSize > 0 && op.Format == "", "result to remember")
	}
}

func walkETags(w *codec.Walker, list *[]entry.ETag, matchesAny *bool, field string) {
	codec.Bool(w, matchesAny, field)
	for t := range codec.List(w, list, field) {
		t.Walk(w)
	}
}

// deadline returns now + remaining, limited to the largest Time.
func deadline(now replica.Time, remaining time.Duration) replica.Time {
	if now > 0 && int64(remaining) > math.MaxInt64-int64(now) {
		return math.MaxInt64
	}
	return now.Add(remaining)
}

// AppendResponse appends the encoding of a response, without Tag, Leased and LeaseUntil. The
// caller checks a leased response (replica.Response.CheckLease) before this call.
func AppendResponse(dst []byte, r *replica.Response) []byte {
	w := codec.Walker{Out: dst}
	walkResponse(&w, r)
	return w.Out
}

// DecodeResponse decodes a response that takes all of b. The response shares no memory with b. An
// empty value is nil.
func DecodeResponse(b []byte) (replica.Response, error) {
	r, err := DecodeResponseInPlace(b)
	if err != nil {
		return replica.Response{}, err
	}
	_, r.Value = copyKeyValue(nil, r.Value)
	return r, nil
}

// DecodeResponseInPlace is like DecodeResponse, but takes ownership of b. The value points into b.
func DecodeResponseInPlace(b []byte) (r replica.Response, err error) {
	var w codec.Walker
	w.Decode("response", ErrMalformed, b)
	walkResponse(&w, &r)
	if err := w.End(); err != nil {
		return replica.Response{}, err
	}
	return r, nil
}

func walkResponse(w *codec.Walker, r *replica.Response) {
	codec.Uint(w, &r.Outcome, "outcome")
	w.Check(r.Outcome >= replica.Done && r.Outcome <= replica.LastOutcome, "outcome")
	if r.Outcome == replica.TimedOut {
		codec.Bool(w, &r.IsLocked, "locked")
	}

	codec.Uint(w, &r.Partition, "partition")
	codec.Uint(w, &r.Epoch, "epoch")
	codec.Fixed32(w, &r.Lineage, "lineage")
	walkOptionalConfiguration(w, &r.Configuration)

	codec.Uint(w, &r.Result.Sequence, "sequence")
	codec.Bool(w, &r.Result.Existed, "existed")
	codec.String(w, &r.Result.Details, "details")
	codec.Size(w, &r.Replicas, "replicas")

	codec.Size(w, &r.OmittedSize, "omitted size")
	codec.Duration(w, &r.ExpiresIn, "expires in")
	r.Format.Walk(w)
	codec.Bytes(w, &r.Value, "value")
}

// copyKeyValue copies a key and a value with one allocation. An empty key or value becomes nil.
func copyKeyValue(key, value []byte) (k, v []byte) {
	if len(key)+len(value) == 0 {
		return nil, nil
	}

	b := bytes.Join([][]byte{key, value}, nil) // unlike make, Join does not clear the memory first
	keyEnd := len(key)
	if len(key) > 0 {
		k = b[:keyEnd:keyEnd]
	}
	if len(value) > 0 {
		v = b[keyEnd:len(b):len(b)]
	}
	return k, v
}
