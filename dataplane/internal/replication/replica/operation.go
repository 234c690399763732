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
// Senders retry on the strength of an Outcome, so "nothing was logged" must be a proof. An operation is logged only in
// the epoch that it names, and before its deadline. Once a write is logged, its outcome is Done or Unknown. Otherwise a
// retry could apply it twice (Q4). A Prepare is the exception: even NotPrimary or TimedOut may leave its lock behind.
//
// A response that relies on the lease is valid only after CheckLease, because the process may have paused since the
// replica gave the response (L3, W5).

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

// Outcome is the result of an Operation.
type Outcome uint8

const (
	// Done means that a write is committed, and applied on this replica. See Response.Result for details.
	Done Outcome = iota + 1
	// Found means that a read found a value.
	Found
	// NotFound means that a Get or Touch found no value. Nothing was logged.
	NotFound
	// PreconditionFailed means that the condition does not hold. Nothing was logged.
	PreconditionFailed
	// NotPrimary means that this replica is not the partition's primary in the operation's epoch.
	// Nothing was logged. Response.Configuration is the newest that the replica knows.
	NotPrimary
	// TimedOut means that the deadline passed, or a later attempt arrived, before the operation was
	// logged. This attempt will not be logged later.
	TimedOut
	// Unknown means that the write was logged, and that this replica cannot tell whether the write commits.
	Unknown
	// Forgotten means that the result is no longer kept, because the sender has declared the request finished (Q3).
	Forgotten
	// StorageFailed means that this replica cannot read its own storage. Nothing was logged.
	StorageFailed
	// LeaseExpired means that the response was delayed past its lease, and so proves nothing. See
	// Response.CheckLease.
	LeaseExpired
	// Overloaded means that this node, or another node that must log the write, has too little memory.
	// Nothing was logged. If Response.Epoch is set, the replica looked up the request ID first. If not,
	// the operation never reached the replica.
	Overloaded
	// DiskFull means that the disk of this node, or of another node that must log the write, is
	// nearly full. Nothing was logged.
	DiskFull
	// InProgress means that another attempt with the same Idempotency-Key is logged and not yet
	// committed. Nothing was logged for this attempt (Q2).
	InProgress
	// KeyReused means that the Idempotency-Key belongs to a different request. Nothing was logged for
	// this request (Q2).
	KeyReused
	// Decided means that a transaction wrote nothing, because its branch is empty, only reads, or was rejected.
	// Response.Value contains the encoded transaction.Result or, for a Resolve, the committed entry.Branch.
	Decided
	// Voted means that Response.Value contains an encoded transaction.Vote, which relies on the entries up to
	// Result.Sequence. A Prepare has locked its keys. A Decide has logged nothing.
	Voted
	// Aborted means that this try of a transaction across partitions cannot commit. Nothing was logged.
	Aborted
	// Duplicate means that a Prepare or a Decide carries the Idempotency-Key of a committed transaction. Nothing was
	// logged. The other fields are set as in that transaction's Done response.
	Duplicate

	// LastOutcome is the highest Outcome.
	LastOutcome = Duplicate
)

// Response ends an Operation.
type Response struct {
	Tag       any // the Tag of the Operation
	Outcome   Outcome
	Partition partition.ID
	Epoch     partition.Epoch // the epoch in which the replica responded, or zero if there was none
	Lineage   uint32
	// Result is set for Done. For Found and PreconditionFailed, Result.Sequence belongs to the current
	// value, and is zero if the key has no value.
	Result entry.Result
	// Replicas is the number of other in-sync replicas that store the entry of a Done write on disk (W6). If nothing
	// was logged, both Replicas and Result.Sequence are zero. A Finish reports the number even if an earlier Finish
	// logged the entry.
	Replicas      int
	Value         []byte        // Found, Decided
	OmittedSize   int           // Found, Decided: the size of a value omitted because of MaxValueSize, else zero
	Format        entry.Format  // Found
	ExpiresIn     time.Duration // Found: the remaining TTL in whole milliseconds, or zero without a TTL
	Configuration *partition.Configuration
	IsLocked      bool // TimedOut: a key of the operation is locked (X3)
	// Leased means that the response is valid only before LeaseUntil (L3, W5). See CheckLease.
	Leased     bool
	LeaseUntil Time
}

// OmitLongValue removes a value larger than maxSize bytes, and sets OmittedSize. Zero means no
// limit.
func (r *Response) OmitLongValue(maxSize int) {
	if maxSize > 0 && len(r.Value) > maxSize {
		r.OmittedSize = len(r.Value)
		r.Value = nil
	}
}

// CheckLease returns the response, or LeaseExpired if the response's lease has expired. The driver reads
// the clock after the input that produced the response, and passes that reading as now. The driver may
// retry an operation whose lease expired.
func (r Response) CheckLease(now Time) Response {
	if r.Leased && now >= r.LeaseUntil {
		return Response{Tag: r.Tag, Outcome: LeaseExpired, Partition: r.Partition, Epoch: r.Epoch}
	}
	return r
}
