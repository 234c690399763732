package replica

import (
	"errors"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/partition"
)

// A host submits operations to a primary, and each operation receives exactly one response.
//
// Senders retry on the strength of an Outcome, so "nothing was logged" must be a proof. An operation is logged only in
// the epoch that it names, and before its deadline. Once a write is logged, its outcome is Done or Unknown. Otherwise a
// retry could apply it twice (Q4). A Prepare is the exception: even NotPrimary or TimedOut may leave its lock behind.
//
// A response that relies on the lease is valid only after CheckLease, because the process may have paused since the
// replica gave the response (L3, W5).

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
	Tag        any             // the host gets the Tag back in the Response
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
	// WantsAbsence is set in a forwarded Get whose sender can decode Response.Absence: see SetClusterVersion.
	WantsAbsence bool

	// The header ends here. The comment above lists which of these payloads each action uses.
	Key []byte
	Write
	Result      *RestoredResult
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
	ExpiresAt time.Time     // as in transaction.Op: see Operation.UpdateTTLs
	KeepTTL   bool          // a Put keeps the key's current expiry, if any; TTL must be zero
	Condition Condition
}

// RestoredResult is the payload of a Remember. Its fields mean the same as in entry.Result, but Details shares the
// memory of the request, because no budget covers a copy.
type RestoredResult struct {
	Existed bool
	Details []byte
}

// NewOperation returns a Transact, or an action of a turn, with its payload.
func NewOperation(action Action, t *transaction.Transaction) Operation {
	return Operation{Action: action, Transaction: t, encoded: t.Encode()}
}

// SetClusterVersion chooses the format in which the operation is forwarded, and so that of its response.
func (op *Operation) SetClusterVersion(v partition.ClusterVersion) {
	op.WantsAbsence = op.Action == Get && v >= partition.ClusterVersion5
}

// HasExpiresAt reports whether the sender must call UpdateTTLs before each attempt.
func (op *Operation) HasExpiresAt() bool {
	if op.Transaction != nil {
		return op.Transaction.HasExpiresAt()
	}
	return !op.ExpiresAt.IsZero()
}

// UpdateTTLs gives each write with an ExpiresAt the TTL that remains now. It replaces a Transaction or a Part instead
// of changing it, because an earlier attempt may still use it.
func (op *Operation) UpdateTTLs(now time.Time) {
	switch {
	case op.Part != nil:
		part := *op.Part
		part.Transaction = part.Transaction.WithTTLsAt(now)
		op.Part = &part
		op.Transaction = &part.Transaction
	case op.Transaction != nil:
		op.Transaction = new(op.Transaction.WithTTLsAt(now))
		op.encoded = op.Transaction.Encode()
	default:
		op.TTL = transaction.TTLUntil(op.ExpiresAt, now)
	}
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
		op.Result = &RestoredResult{Existed: body[0] == 1, Details: body[1:]}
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

// onlyReads reports whether the operation neither writes nor asks for a turn.
func (op *Operation) onlyReads() bool {
	if op.Action == Transact {
		return op.Transaction.IsReadOnly()
	}
	return op.Action == Get || op.Action == Inspect || op.Action == CancelTurn
}

// takesKeys reports whether the operation waits to reserve its keys, with a lock or a turn.
func (op *Operation) takesKeys() bool { return op.Action == Prepare || op.Action == TakeTurn }

// hasRoomFor reports whether the operation's sender has memory for values of that size.
func (op *Operation) hasRoomFor(size int) bool {
	isUnlimited := op.MaxValueSize == 0
	return isUnlimited || size <= op.MaxValueSize
}

// Outcome is the result of an Operation.
type Outcome uint8

const (
	// Done means that a write is committed, and applied on this replica, or that a Delete found nothing to remove.
	// See Response.Result for details.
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
	Absence       entry.Absence // NotFound: the version of a Get's key, if it is known (R3)
	Configuration *partition.Configuration
	IsLocked      bool // TimedOut: a key of the operation is locked (X3)
	// Leased means that the response is valid only before LeaseUntil (L3, W5). See CheckLease.
	Leased     bool
	LeaseUntil Time
}

// IsSameVersion reports whether the responses to two Gets of a key prove that it has not changed between them.
func (r *Response) IsSameVersion(other *Response) bool {
	if r.Outcome == Found && other.Outcome == Found {
		return r.Lineage == other.Lineage && r.Result.Sequence == other.Result.Sequence
	}
	return r.Absence.Overlaps(other.Absence)
}

// OmitAbsence removes the version of an absent key from the response to a forwarded operation, unless isWanted.
func (r *Response) OmitAbsence(isWanted bool) {
	if !isWanted {
		r.Absence = entry.Absence{}
	}
}

// OmitLongValue removes a value larger than maxSize bytes, and sets OmittedSize. Zero means no
// limit.
func (r *Response) OmitLongValue(maxSize int) {
	if maxSize > 0 && len(r.Value) > maxSize {
		r.OmittedSize = len(r.Value)
		r.Value = nil
	}
}

// CheckLease returns the response, or LeaseExpired if the response's lease has expired. The host reads
// the clock after the input that produced the response, and passes that reading as now. The host may
// retry an operation whose lease expired.
func (r Response) CheckLease(now Time) Response {
	if r.Leased && now >= r.LeaseUntil {
		return Response{Tag: r.Tag, Outcome: LeaseExpired, Partition: r.Partition, Epoch: r.Epoch}
	}
	return r
}
