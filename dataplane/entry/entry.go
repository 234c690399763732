// Package entry defines the entries of a partition's log, with their positions, request IDs,
// results and ETags, and their encoding for disk and wire. The packages replica, storage and
// wire use it. It does no I/O.
package entry

import (
	"time"

	"github.com/holdfast-io/holdfast/dataplane/codec"
	"github.com/holdfast-io/holdfast/partition"
)

// Position identifies an entry of a partition's log. Two different entries never have the
// same position. If two logs have the same position, they are equal up to there.
type Position struct {
	Sequence uint64
	Epoch    partition.Epoch
}

// Less reports whether a log that ends at p is older than one that ends at q. The epoch
// counts first, then the sequence.
func (p Position) Less(q Position) bool {
	return p.Epoch < q.Epoch || p.Epoch == q.Epoch && p.Sequence < q.Sequence
}

// Kind says what an entry does to the partition's state.
type Kind uint8

const (
	// Noop changes nothing. It is the first entry of a new primary.
	Noop Kind = iota + 1
	// Put sets a key to a value.
	Put
	// Delete removes a key. If the key has no value, a delete is logged only to remember
	// its idempotency key.
	Delete
	// Transaction changes several keys at one moment: see Entry.Write.
	Transaction
)

// RequestID identifies a client request: the incarnation of the node that received it, and a
// counter (RIFL, Lee et al. 2015). It has the incarnation's random ID too, because a copied
// data directory repeats incarnation numbers. Entries without a client request have the zero
// value.
type RequestID struct {
	Origin        partition.StoreID // of the node that received the request
	Incarnation   uint64
	IncarnationID partition.IncarnationID
	Counter       uint64 // from 1
}

// IsZero reports whether there is no request ID.
func (id RequestID) IsZero() bool { return id == RequestID{} }

// Entry is one entry of a partition's log. It holds the effect of a request, not the request
// itself (rule W1). Entries are immutable, Key and Value included.
type Entry struct {
	Position
	Kind    Kind
	Existed bool // the key had a value before; part of the remembered result
	// Refreshed means that a Put only changes when the value expires. It has the value again.
	Refreshed bool
	Request   RequestID
	// LowestOpen is the lowest counter of Request's incarnation that is still in use. The
	// results of all lower ones are dropped (rule Q3).
	LowestOpen uint64
	LoggedAt   LoggedTime
	// Expires is the logged time at which the value of a Put expires; 0: never.
	Expires LoggedTime
	// Idempotency is set if the client sent an Idempotency-Key. The result is then
	// remembered for that key (rule Q2).
	Idempotency *Idempotency
	Format      Format // of the value of a Put
	Key         []byte
	Value       []byte // of a Transaction: the encoding of its writes

	writes  []Entry // of a Transaction
	details string  // of the result of a Transaction
}

// LoggedTime is a partition's own clock, in milliseconds since the partition was created. The
// primary advances it by its steady clock, and the next primary continues it. It stands still
// while no replica is alive (rule Q5).
type LoggedTime uint64

// IdempotencyRetention is how long a result is remembered for an Idempotency-Key: 10 minutes
// (rule Q2).
const IdempotencyRetention LoggedTime = 10 * 60 * 1000

// IdempotencyID is a hash of the caller, the key and the Idempotency-Key.
type IdempotencyID [16]byte

// Fingerprint is a hash of a request's method, key, body, conditions and ttl. Two requests
// with the same IdempotencyID but different fingerprints are different requests.
type Fingerprint [16]byte

// Idempotency identifies a request with an Idempotency-Key (rule Q2).
type Idempotency struct {
	ID          IdempotencyID
	Fingerprint Fingerprint
}

// IdempotencyResult is the remembered result of a request with an Idempotency-Key.
type IdempotencyResult struct {
	Fingerprint Fingerprint
	LoggedAt    LoggedTime
	Result      Result
}

// Size returns the approximate size of the entry in memory and in messages, in bytes.
func (e *Entry) Size() int {
	return 136 + 192*len(e.writes) + len(e.Format) + len(e.Key) + len(e.Value)
}

// Version returns the version of the value that a Put sets.
func (e *Entry) Version() Version {
	return Version{Sequence: e.Sequence, Expires: e.Expires, Format: e.Format}
}

// Version describes a key's current value.
type Version struct {
	Sequence uint64     // of the entry that set it; also part of the ETag
	Expires  LoggedTime // 0: never
	Format   Format
}

// TimeLeft returns how long after a logged time the value expires: at least 1 ms, or zero if it
// never expires.
func (v Version) TimeLeft(now LoggedTime) time.Duration {
	if v.Expires == 0 {
		return 0
	}
	return time.Duration(max(v.Expires, now+1)-now) * time.Millisecond
}

// Result is the result of an applied request (rule Q1).
type Result struct {
	Sequence uint64 // of the request's entry
	Existed  bool   // the key had a value before
	// Details is the rest of a transaction's result, as package transaction encodes it; otherwise
	// empty.
	Details string
}

// Record is one record of the log that a node's partitions share. Either Entry or Adopted is
// set.
type Record struct {
	Partition partition.ID
	Lineage   uint32
	// Entry replaces all entries of the partition's log from its sequence on.
	Entry *Entry
	// Adopted is the highest epoch that the replica has adopted, and Configuration is the
	// partition's configuration in that epoch.
	Adopted       partition.Epoch
	Configuration *partition.Configuration
}

// ETag identifies one value of a key for ever. The values that a transaction sets have the same one.
// String returns its text form.
type ETag struct {
	Lineage  uint32 // of the partition
	Sequence uint64 // of the entry that set the value
}

// Walk encodes or decodes the ETag, as a field of a message.
func (t *ETag) Walk(w *codec.Walker) {
	codec.Fixed32(w, &t.Lineage, "lineage")
	codec.Uint(w, &t.Sequence, "sequence")
}
