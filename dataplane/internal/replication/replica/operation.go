package replica

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/partition"
)

// This file has what a driver asks of a primary, and the responses. Each operation gets exactly one response.
//
// Senders retry on the strength of an Outcome, so "nothing was logged" must be a proof. An operation is logged only in
// the epoch that it names, and before its deadline. Once a write is logged, its outcome is Done or Unknown. Otherwise a
// retry could apply it twice (Q4). A Prepare differs: its vote is a verdict, so NotPrimary or TimedOut may leave a
// lock.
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
	// Remember restores the result of an Idempotency-Key from a backup, for TTL. The first byte of Value is 1 if
	// the key existed, and the details follow.
	Remember
	// Inspect evaluates a Part without a lock (X11).
	Inspect
	// Prepare evaluates a Part at a participant, and locks its keys (X1).
	Prepare
	// Decide evaluates a Part at the home, and commits the transaction (X4).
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

// IsTwoPhase reports whether the action belongs to a transaction across partitions. Its operations have a Part.
func (a Action) IsTwoPhase() bool { return a >= Inspect }

// EndsTransaction reports whether the action helps to remove a lock or a commit record. No limit may reject it, because
// keys would stay locked (X7).
func (a Action) EndsTransaction() bool { return a >= Resolve }

// Condition must hold for a key before a write changes it. The zero value always holds.
type Condition struct {
	IfMatch        []entry.ETag // the key's value has one of these ETags
	IfMatchAny     bool         // If-Match: *, the key has a value
	IfNoneMatch    []entry.ETag // the key's value has none of these ETags
	IfNoneMatchAny bool         // If-None-Match: *, the key has no value
}

// holds evaluates the condition against a key's newest version. ok is false if the key has no
// value.
func (c *Condition) holds(v entry.Version, ok bool, lineage uint32) bool {
	matches := func(tags []entry.ETag) bool {
		return ok && slices.Contains(tags, entry.ETag{Lineage: lineage, Sequence: v.Sequence})
	}
	switch {
	case c.IfMatchAny && !ok, len(c.IfMatch) > 0 && !matches(c.IfMatch):
		return false
	case c.IfNoneMatchAny && ok, len(c.IfNoneMatch) > 0 && matches(c.IfNoneMatch):
		return false
	}
	return true
}

// Operation is one attempt at a client's request, for the partition's primary. The caller does not
// change Key and Value after ExecutorGroup.Propose.
type Operation struct {
	Action    Action
	Partition partition.ID
	// Epoch is the partition's epoch in the sender's map. The operation is rejected in any other
	// epoch, before it is logged (Q4). A replica in a lower epoch queues the operation until the
	// replica adopts Epoch.
	Epoch      partition.Epoch
	Key, Value []byte // Transact: no key, and the encoding of Transaction
	Condition  Condition
	// Transaction is the decoded Value of a Transact, and shares memory with Value.
	Transaction *transaction.Transaction
	// Part is the decoded Value of an action of two-phase commit. Transaction is the part's then. The sender sets no
	// Value, which would be a second copy of its request: package wire encodes the part.
	Part    *transaction.Part
	TTL     time.Duration // Put, Touch: in whole milliseconds; zero: no expiry
	KeepTTL bool          // a Put keeps the expiry of the key's value, if there is one; TTL is zero then
	Format  entry.Format  // Put: the format of the value
	// MaxValueSize is the size of the largest value or result, in bytes, that the sender of a Get or a Transact has
	// memory for; zero: any size. The response omits a larger one.
	MaxValueSize int
	Request      entry.RequestID    // only writes have a request ID (Q3)
	Idempotency  *entry.Idempotency // a write may have a client's Idempotency-Key; nil: it has none (Q2)
	LowestOpen   uint64             // the lowest open counter of Request's origin and incarnation (Q3)
	// Attempt counts the attempts of Request, if an earlier attempt in Epoch got no response; otherwise
	// Attempt is zero. The primary rejects all earlier attempts from then on (Q4).
	Attempt  int
	Turn     Turn // zero unless the sender expects other writes of the keys
	Deadline Time // the operation is not logged after this time of this node's clock
	Tag      any  // the driver gets the Tag back in the Response

	lateAt Time // half of the time had passed then that the operation had when it began to wait for a lock; or NoTime
}

// ValueSize returns the size of Value in bytes, also if it is not encoded yet.
func (op *Operation) ValueSize() int {
	if op.Part != nil && op.Value == nil {
		return op.Part.Size()
	}
	return len(op.Value)
}

// itemBytes is roughly the memory of a decoded check or operation, with its part of the vote or the result.
const itemBytes = 256

// Weight returns ValueSize, and itemBytes for each check and operation of a transaction. Many short keys cost more
// memory and time than their encoding suggests.
func (op *Operation) Weight() int {
	if op.Transaction == nil {
		return op.ValueSize()
	}
	return op.ValueSize() + itemBytes*op.Transaction.ItemCount()
}

// IsClientWrite reports whether the operation may log an entry that a client waits for. A turn is not such a
// write, but the operation that ends it may be.
func (op *Operation) IsClientWrite() bool {
	return !op.onlyReads() && !op.Action.EndsTransaction() && !op.Turn.Begins()
}

// keys calls yield for each key of the operation. Keys may come several times.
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
	// Done means that a write is committed, and applied on this replica. Response.Result has details.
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
	// Forgotten means that the request ID is below its origin's lowest open counter (Q3).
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
	// Decided means that a transaction wrote nothing: its branch is empty, reads, or was rejected.
	// Response.Value has the encoded transaction.Result. For a Resolve, it has the committed entry.Branch.
	Decided
	// Voted means that Response.Value has an encoded transaction.Vote, which relies on the entries up to
	// Result.Sequence. A Prepare has locked its keys. A Decide has logged nothing.
	Voted
	// Aborted means that this try of a transaction across partitions cannot commit. Nothing was logged.
	Aborted
	// Duplicate means that a Prepare or a Decide has the Idempotency-Key of a committed transaction. Nothing was logged.
	// The other fields are those of Done for that transaction.
	Duplicate

	// LastOutcome is the highest Outcome.
	LastOutcome = Duplicate
)

// Response ends an Operation.
type Response struct {
	Tag       any // the Tag of the Operation
	Outcome   Outcome
	Partition partition.ID
	Epoch     partition.Epoch // the replica responded in this epoch; zero: the replica had no epoch
	Lineage   uint32
	// Result is set for Done. For Found and PreconditionFailed, Result.Sequence belongs to the current
	// value, and is zero if the key has no value.
	Result entry.Result
	// Replicas is set for Done if the write was logged: this many other in-sync replicas have the entry on
	// disk (W6). It is zero if nothing was logged; Result.Sequence is zero then. A Finish
	// has the number even if an earlier Finish has logged the entry.
	Replicas      int
	Value         []byte        // Found, Decided
	OmittedSize   int           // Found, Decided: the size of a value omitted because of MaxValueSize, else zero
	Format        entry.Format  // Found
	ExpiresIn     time.Duration // Found: time until the value expires, in whole milliseconds; zero: the value never expires
	Configuration *partition.Configuration
	IsLocked      bool // TimedOut: a key of the operation is locked (X3)
	// Leased means that the response is valid only before LeaseUntil (L3, W5). See CheckLease.
	Leased     bool
	LeaseUntil Time
}

// OmitLongValue removes a value larger than maxSize bytes, and sets OmittedSize. Zero means no
// limit.
func (a *Response) OmitLongValue(maxSize int) {
	if maxSize > 0 && len(a.Value) > maxSize {
		a.OmittedSize = len(a.Value)
		a.Value = nil
	}
}

// CheckLease returns the response, or LeaseExpired if the response's lease has expired. The driver reads
// the clock after the input that produced the response, and passes that reading as now. The driver may
// retry an operation whose lease expired.
func (a Response) CheckLease(now Time) Response {
	if a.Leased && now >= a.LeaseUntil {
		return Response{Tag: a.Tag, Outcome: LeaseExpired, Partition: a.Partition, Epoch: a.Epoch}
	}
	return a
}
