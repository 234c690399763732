package replica

import (
	"errors"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/partition"
)

// This file defines the operations that a driver submits to a primary. Each operation receives exactly one response.
//
// An operation is logged only in the epoch that it names, and before its deadline. Its sender can therefore tell when
// an attempt can no longer take effect (Q4). response.go defines what each outcome proves.

// Action is what an operation does. It determines which payload the operation carries.
type Action uint8

const (
	// Get reads the value.
	Get Action = iota + 1
	// Put sets the value.
	Put
	// Delete removes the value.
	Delete
	// Touch keeps the value and changes when it expires.
	Touch
	// Transact runs a Transaction.
	Transact
	// Remember restores the Result of an Idempotency-Key from a backup, and keeps it for TTL.
	Remember
	// Inspect evaluates a Part without a lock (X11).
	Inspect
	// Prepare evaluates a Part at a participant, and locks its keys (X1).
	Prepare
	// Decide evaluates a Part at the home, the partition that decides the outcome, and commits the transaction (X4).
	Decide
	// Resolve asks the home for its decision (X5).
	Resolve
	// Finish applies the decision at a participant, and removes the lock (X7).
	Finish
	// Forget removes the home's commit record (X8).
	Forget
	// TakeTurn waits until the keys of a Transaction are free, and begins a Turn for them. The response is Decided.
	TakeTurn
	// TryTurn is like TakeTurn, but responds with Aborted if a write of the keys would have to wait.
	TryTurn
	// CancelTurn ends a Turn, or the wait for it.
	CancelTurn
)

// IsTwoPhase reports whether the action belongs to a transaction across partitions. Such operations carry a Part.
func (a Action) IsTwoPhase() bool { return a >= Inspect && a <= Forget }

// EndsTransaction reports whether the action helps to remove a lock or a commit record. No limit may reject it, because
// keys would stay locked (X7).
func (a Action) EndsTransaction() bool { return a >= Resolve && a <= Forget }

// IsTurn reports whether the action only begins or ends a Turn. Its Transaction lists the keys, and is not evaluated.
func (a Action) IsTurn() bool { return a >= TakeTurn && a <= CancelTurn }

// BeginsTurn reports whether the action asks for a Turn.
func (a Action) BeginsTurn() bool { return a == TakeTurn || a == TryTurn }

// Condition must hold for a key before a write changes it. The zero value always holds.
type Condition struct {
	IfMatch        []entry.ETag // the key must match one of these ETags
	IfNoneMatch    []entry.ETag // the key must match none of these ETags
	IfMatchAny     bool         // If-Match: *, the key must exist
	IfNoneMatchAny bool         // If-None-Match: *, the key must not exist
}

// holds evaluates the condition against a key's newest version.
func (c *Condition) holds(v entry.Version, exists bool, lineage uint32) bool {
	matches := func(tags []entry.ETag) bool {
		return exists && slices.Contains(tags, entry.ETag{Lineage: lineage, Sequence: v.Sequence})
	}

	switch {
	case c.IfMatchAny && !exists:
		return false
	case len(c.IfMatch) > 0 && !matches(c.IfMatch):
		return false
	case c.IfNoneMatchAny && exists:
		return false
	case len(c.IfNoneMatch) > 0 && matches(c.IfNoneMatch):
		return false
	}
	return true
}

// Operation is one attempt at a client's request, addressed to the partition's primary. It consists of a header, and
// the payload of its family of actions:
//
//	Get                            Key
//	Put, Delete, Touch             Key and Write
//	Remember                       Key, Result and the TTL of Write
//	Transact                       Transaction
//	TakeTurn, TryTurn, CancelTurn  Transaction, which only lists the keys
//	Inspect to Forget              Part, into which Transaction points
//
// The caller must not modify the payload after ExecutorGroup.Propose.
type Operation struct {
	Action    Action
	Partition partition.ID
	// Epoch is the partition's epoch in the sender's map. The operation is rejected in any other
	// epoch, before it is logged (Q4). A replica in a lower epoch queues the operation until the
	// replica adopts Epoch.
	Epoch      partition.Epoch
	Deadline   Time            // the operation is not logged after this time of this node's clock
	Tag        any             // the driver gets the Tag back in the Response
	Request    entry.RequestID // the ID of a write; zero for reads (Q3)
	LowestOpen uint64          // the sender has finished all its requests with a lower counter (Q3)
	// Attempt counts the attempts of Request, if an earlier attempt in Epoch got no response; otherwise
	// Attempt is zero. The primary rejects all earlier attempts from then on (Q4).
	Attempt     int
	Idempotency *entry.Idempotency // the client's Idempotency-Key, or nil (Q2)
	Turn        Turn               // zero unless the sender expects other writes of the keys
	// MaxValueSize is the largest value or result, in bytes, that the sender of a Get or a Transact can accept. The
	// response omits a larger one. Zero means no limit.
	MaxValueSize int

	// These are the payloads.
	Key []byte
	Write
	Result      *entry.Result
	Transaction *transaction.Transaction
	Part        *transaction.Part

	// encoded caches the encoding of Result, Transaction or Part. The sender of a Part leaves it unset, to avoid a
	// second copy of its request.
	encoded []byte
	// lateAt is halfway between the start of the operation's wait for a lock and its deadline, or NoTime.
	lateAt Time
}

// Write is the payload of a write of one key.
type Write struct {
	Value     []byte        // the value that a Put stores
	Format    entry.Format  // the format of that value
	TTL       time.Duration // whole milliseconds; zero means no expiry
	KeepTTL   bool          // a Put keeps the key's current expiry, if any; TTL must be zero
	Condition Condition
}

// NewOperation returns a Transact, or an action of a turn, with its payload.
func NewOperation(action Action, t *transaction.Transaction) Operation {
	return Operation{Action: action, Transaction: t, encoded: t.Encode()}
}

// Body returns the part of the payload that may be large: the Value, or the encoded Result, Transaction or Part.
func (op *Operation) Body() []byte {
	switch {
	case op.encoded != nil:
		return op.encoded
	case op.Part != nil:
		return op.Part.Encode()
	}
	return op.Value
}

// BodySize returns the length of Body, or an estimate if a Part is not encoded yet.
func (op *Operation) BodySize() int {
	if op.Part != nil && op.encoded == nil {
		return op.Part.Size()
	}
	return len(op.Value) + len(op.encoded)
}

// SetBody is the inverse of Body. It decodes the payload of op.Action, which then shares memory with body.
func (op *Operation) SetBody(body []byte) (err error) {
	switch {
	case op.Action == Transact || op.Action.IsTurn():
		op.Transaction, err = transaction.Decode(body)
	case op.Action.IsTwoPhase():
		op.Part, err = transaction.DecodePart(body)
		op.Transaction = &op.Part.Transaction
	case op.Action == Remember:
		if len(body) == 0 {
			return errors.New("the result to remember is empty")
		}
		op.Result = &entry.Result{Existed: body[0] == 1, Details: string(body[1:])}
	default:
		op.Value = body
		return nil
	}
	op.Value = nil
	op.encoded = body
	return err
}

// itemBytes is roughly the memory of a decoded check or operation, with its part of the vote or the result.
const itemBytes = 256

// Weight returns BodySize plus itemBytes for each check and operation of a transaction. Many short keys cost more
// memory and time than their encoding suggests.
func (op *Operation) Weight() int {
	if op.Transaction == nil {
		return op.BodySize()
	}
	return op.BodySize() + itemBytes*op.Transaction.ItemCount()
}

// IsClientWrite reports whether the operation may log an entry that a client waits for. Taking a Turn only reserves
// keys, but the operation that ends it may be such a write.
func (op *Operation) IsClientWrite() bool {
	return !op.onlyReads() && !op.Action.EndsTransaction() && !op.Action.BeginsTurn()
}

// keys calls yield for each key of the operation. A key may be yielded more than once.
func (op *Operation) keys(yield func(key []byte) bool) {
	if op.Transaction != nil {
		op.Transaction.Keys(yield)
	} else {
		yield(op.Key)
	}
}
