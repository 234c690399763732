package replica

import (
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// Senders retry on the strength of an Outcome, so "nothing was logged" must be a proof. An operation is logged only in
// the epoch that it names, and before its deadline. Once a write is logged, its outcome is Done or Unknown. Otherwise a
// retry could apply it twice (Q4). A Prepare is the exception: even NotPrimary or TimedOut may leave its lock behind.
//
// A response that relies on the lease is valid only after CheckLease, because the process may have paused since the
// replica gave the response (L3, W5).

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
