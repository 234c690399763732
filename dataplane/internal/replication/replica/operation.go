package replica

import (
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

// Action is what a client's request does to a key.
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
	// Remember restores the result of an Idempotency-Key from a backup, and keeps it for TTL. The first byte of Value
	// is 1 if the key existed, and the rest is the result's details.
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

	// LastAction is the highest Action.
	LastAction = Forget
)

// IsTwoPhase reports whether the action belongs to a transaction across partitions. Such operations carry a Part.
func (a Action) IsTwoPhase() bool { return a >= Inspect }

// EndsTransaction reports whether the action helps to remove a lock or a commit record. No limit may reject it, because
// keys would stay locked (X7).
func (a Action) EndsTransaction() bool { return a >= Resolve }

// Condition must hold for a key before a write changes it. The zero value always holds.
type Condition struct {
	IfMatch        []entry.ETag // the key must match one of these ETags
	IfMatchAny     bool         // If-Match: *, the key must exist
	IfNoneMatch    []entry.ETag // the key must match none of these ETags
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

// Operation is one attempt at a client's request, addressed to the partition's primary. The caller must not
// modify Key or Value after ExecutorGroup.Propose.
type Operation struct {
	Action    Action
	Partition partition.ID
	// Epoch is the partition's epoch in the sender's map. The operation is rejected in any other
	// epoch, before it is logged (Q4). A replica in a lower epoch queues the operation until the
	// replica adopts Epoch.
	Epoch      partition.Epoch
	Key, Value []byte // for a Transact, Key is empty and Value is the encoded Transaction
	Condition  Condition
	// Transaction is the decoded Value of a Transact, and shares memory with Value.
	Transaction *transaction.Transaction
	// Part is the decoded Value of a two-phase action, in which case Transaction points into it. The sender leaves
	// Value unset to avoid a second copy of its request, and package wire encodes the part directly.
	Part    *transaction.Part
	TTL     time.Duration // for Put and Touch, in whole milliseconds; zero means no expiry
	KeepTTL bool          // a Put keeps the key's current expiry, if any; TTL must be zero
	Format  entry.Format  // the format of a Put's value
	// MaxValueSize is the largest value or result, in bytes, that the sender of a Get or a Transact can accept. The
	// response omits a larger one. Zero means no limit.
	MaxValueSize int
	Request      entry.RequestID    // the ID of a write; zero for reads (Q3)
	Idempotency  *entry.Idempotency // the client's Idempotency-Key, or nil (Q2)
	LowestOpen   uint64             // the sender has finished all its requests with a lower counter (Q3)
	// Attempt counts the attempts of Request, if an earlier attempt in Epoch got no response; otherwise
	// Attempt is zero. The primary rejects all earlier attempts from then on (Q4).
	Attempt  int
	Turn     Turn // zero unless the sender expects other writes of the keys
	Deadline Time // the operation is not logged after this time of this node's clock
	Tag      any  // the driver gets the Tag back in the Response

	// lateAt is halfway between the start of the operation's wait for a lock and its deadline, or NoTime.
	lateAt Time
}

// ValueSize returns the size of Value in bytes, even if it is not encoded yet.
func (op *Operation) ValueSize() int {
	if op.Part != nil && op.Value == nil {
		return op.Part.Size()
	}
	return len(op.Value)
}

// itemBytes is roughly the memory of a decoded check or operation, with its part of the vote or the result.
const itemBytes = 256

// Weight returns ValueSize plus itemBytes for each check and operation of a transaction. Many short keys cost more
// memory and time than their encoding suggests.
func (op *Operation) Weight() int {
	if op.Transaction == nil {
		return op.ValueSize()
	}
	return op.ValueSize() + itemBytes*op.Transaction.ItemCount()
}

// IsClientWrite reports whether the operation may log an entry that a client waits for. Taking a Turn only reserves
// keys, but the operation that ends it may be such a write.
func (op *Operation) IsClientWrite() bool {
	return !op.onlyReads() && !op.Action.EndsTransaction() && !op.Turn.Begins()
}

// keys calls yield for each key of the operation. A key may be yielded more than once.
func (op *Operation) keys(yield func(key []byte) bool) {
	if op.Transaction != nil {
		op.Transaction.Keys(yield)
	} else {
		yield(op.Key)
	}
}
