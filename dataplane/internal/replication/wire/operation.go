package wire

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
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
	value := op.Body()
	f := operationFields{action: op.Action, step: keepTurn, remaining: remaining, bodySize: len(value)}
	if op.Action.IsTurn() {
		f.action = replica.Transact
		f.step = turnStep(slices.Index(turnActions, op.Action))
	} else if op.Turn.Ends {
		f.step = endTurn
	}
	if op.WantsAbsence {
		f.action = getWithAbsence
	}
	walkOperation(&w, op, &f)

	if detached == nil || f.bodySize < detachedValueSize {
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
	var f operationFields
	w.Decode("operation", ErrMalformed, b)
	walkOperation(&w, &op, &f)
	body := w.Bytes(uint64(f.bodySize), "value")
	if err := w.End(); err != nil {
		return replica.Operation{}, err
	}

	op.Deadline = deadline(now, f.remaining)
	if f.action == getWithAbsence {
		f.action = replica.Get
		op.WantsAbsence = true
	}
	op.Action = cmp.Or(turnActions[f.step], f.action)
	op.Turn.Ends = f.step == endTurn

	// A small value is copied even from an owned input, so that it does not keep a much larger buffer alive.
	if input == borrowedInput || f.bodySize < len(b)/2 {
		op.Key, body = copyKeyValue(op.Key, body)
	} else if len(op.Key) == 0 {
		op.Key = nil // an empty key is nil whether or not it was copied
	}

	if err := op.SetBody(body); err != nil {
		return replica.Operation{}, fmt.Errorf("operation: %w: %w", ErrMalformed, err)
	}
	return op, nil
}

// From cluster version 5 on, these first bytes mark a Get that asks for the version of an absent key, and the NotFound
// that contains it. They leave room for further actions and outcomes.
const (
	getWithAbsence      replica.Action  = 0x40
	notFoundWithAbsence replica.Outcome = 0x40
)

// turnStep is what an operation does with its turn. The encoding has no actions for turns: they travel as a Transact
// with one of the steps in turnActions.
type turnStep uint8

const (
	keepTurn turnStep = iota
	takeTurn
	endTurn
	cancelTurn
	tryTurn
)

var turnActions = []replica.Action{takeTurn: replica.TakeTurn, cancelTurn: replica.CancelTurn, tryTurn: replica.TryTurn}

// operationFields are the fields whose encoding differs from their form in a replica.Operation.
type operationFields struct {
	action    replica.Action
	step      turnStep
	remaining time.Duration
	bodySize  int
}

// walkOperation visits all fields except the bytes of the body, which come last.
func walkOperation(w *codec.Walker, op *replica.Operation, f *operationFields) {
	codec.Uint(w, &f.action, "action")
	w.Check((f.action >= replica.Get && f.action <= replica.Forget) || f.action == getWithAbsence, "action")
	codec.Uint(w, &op.Partition, "partition")
	codec.Uint(w, &op.Epoch, "epoch")
	codec.Duration(w, &f.remaining, "remaining time")

	codec.Fixed64(w, &op.Request.Origin, "origin")
	codec.Uint(w, &op.Request.Incarnation, "incarnation")
	codec.Fixed64(w, &op.Request.IncarnationID, "incarnation ID")
	codec.Uint(w, &op.Request.Counter, "counter")
	codec.Uint(w, &op.LowestOpen, "lowest open")
	codec.Size(w, &op.Attempt, "attempt")

	codec.Uint(w, &op.Turn.ID, "turn")
	codec.Uint(w, &f.step, "step of the turn")
	isTurnAction := f.action == replica.Transact && f.step <= tryTurn
	w.Check(f.step == keepTurn || f.step == endTurn || isTurnAction, "step of the turn")

	if codec.Optional(w, &op.Idempotency, "idempotency") {
		codec.Array(w, op.Idempotency.ID[:], "idempotency ID")
		codec.Array(w, op.Idempotency.Fingerprint[:], "fingerprint")
	}

	walkETags(w, &op.Condition.IfMatch, &op.Condition.IfMatchAny, "if-match")
	walkETags(w, &op.Condition.IfNoneMatch, &op.Condition.IfNoneMatchAny, "if-none-match")
	codec.Duration(w, &op.TTL, "ttl")
	codec.Bool(w, &op.KeepTTL, "keep ttl")
	w.Check(!op.KeepTTL || (f.action == replica.Put && op.TTL == 0), "keep ttl")

	codec.Size(w, &op.MaxValueSize, "max value size")
	op.Format.Walk(w)
	codec.Bytes(w, &op.Key, "key")
	codec.Size(w, &f.bodySize, "value length")
	if f.action == replica.Remember {
		w.Check(op.Idempotency != nil && f.bodySize > 0 && op.Format == "", "result to remember")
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
// caller checks a leased response (replica.Response.CheckLease) before this call, and clears its Absence unless the
// operation wants it.
func AppendResponse(dst []byte, r *replica.Response) []byte {
	w := codec.Walker{Out: dst}
	outcome := r.Outcome
	if r.Absence.IsKnown {
		outcome = notFoundWithAbsence
	}
	walkResponse(&w, r, &outcome)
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
	walkResponse(&w, &r, &r.Outcome)
	if err := w.End(); err != nil {
		return replica.Response{}, err
	}

	if r.Outcome == notFoundWithAbsence {
		r.Outcome = replica.NotFound
		r.Absence.IsKnown = true
		r.Absence.Lineage = r.Lineage
	}
	return r, nil
}

// walkResponse visits a response whose first byte is outcome.
func walkResponse(w *codec.Walker, r *replica.Response, outcome *replica.Outcome) {
	codec.Uint(w, outcome, "outcome")
	switch *outcome {
	case replica.TimedOut:
		codec.Bool(w, &r.IsLocked, "locked")
	case notFoundWithAbsence:
		codec.Uint(w, &r.Absence.From, "absent from")
		codec.Uint(w, &r.Absence.Until, "absent until")
	default:
		w.Check(*outcome >= replica.Done && *outcome <= replica.LastOutcome, "outcome")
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
