// Package entry defines the entries of a partition's log, with their positions, request IDs,
// results and ETags, and their encoding for disk and wire. The packages replica, storage and wire use
// package entry, which does no I/O.
package entry

import (
	"bytes"
	"time"
	"unsafe"

	"github.com/holdfast-io/holdfast/partition"
)

// Position identifies an entry of a partition's log. Two different entries never share a position, and two logs that
// contain the same position are identical up to there.
type Position struct {
	Sequence uint64
	Epoch    partition.Epoch
}

// Less reports whether a log that ends at p is older than one that ends at q. The epoch
// counts first, then the sequence.
func (p Position) Less(q Position) bool {
	return p.Epoch < q.Epoch || (p.Epoch == q.Epoch && p.Sequence < q.Sequence)
}

// Kind determines what an entry does to the partition's state.
type Kind uint8

const (
	// Noop changes no key. It is the first entry of a new primary, and may set the partition's Anchor.
	Noop Kind = iota + 1
	// Put sets a key to a value.
	Put
	// Delete removes a key. If the key has no value, a delete is logged only to remember
	// its idempotency key.
	Delete
	// Transaction changes several keys atomically: see Entry.Write.
	Transaction
	// Remember changes no key. It restores the result of an Idempotency-Key from a backup. Existed and Value hold the
	// result, and Expires is the logged time at which the result is forgotten.
	Remember
	// Prepare locks keys for a transaction across partitions: see Entry.Lock and Entry.Step.
	Prepare
	// Decide commits such a transaction at its home, the partition that decides it. The entry applies the home's
	// writes, and leaves a commit record as proof for the other partitions, which are called participants.
	Decide
	// Finish applies a participant's writes, and removes its lock.
	Finish
	// Forget removes a commit record.
	Forget
	lastKind = Forget
)

// isTransactional reports whether the value of such an entry is an encoded transaction.
func (k Kind) isTransactional() bool { return k == Transaction || k >= Prepare }

// RequestID identifies a client request: the incarnation of the node that received it, and a
// counter (RIFL, Lee et al. 2015). It includes the incarnation's random ID, because a copied data directory reuses
// incarnation numbers. The ID is zero in entries that no client requested.
type RequestID struct {
	Origin        partition.StoreID // the store of the node that received the request
	Incarnation   uint64
	IncarnationID partition.IncarnationID
	Counter       uint64 // the counter starts at 1
}

// IsZero reports whether there is no request ID.
func (id RequestID) IsZero() bool { return id == RequestID{} }

// Entry is one entry of a partition's log. It holds the effect of a request, not the request
// itself (rule W1). Entries are immutable, Key and Value included.
type Entry struct {
	Position
	Kind    Kind
	Existed bool // the key existed before this entry; this is part of the remembered result
	// Refreshed means that a Put only changes when the value expires. The entry still repeats the value.
	Refreshed bool
	// NoEffect means that the key of a Delete was absent all along, so its Absence stays valid (rule R3). Only cluster
	// version 5 and later set it.
	NoEffect bool
	// ClusterVersion is the primary's cluster version. It determines the entry's format, and everything that replicas
	// compute from the entry, because they learn a new cluster version at different times.
	ClusterVersion partition.ClusterVersion
	Request        RequestID
	// LowestOpen is the lowest counter of Request's incarnation that is still in use. The results of
	// all lower counters are dropped (rule Q3).
	LowestOpen uint64
	LoggedAt   LoggedTime
	// Expires is the logged time at which the value of a Put expires, or Never.
	Expires LoggedTime
	// Idempotency is set if the client sent an Idempotency-Key. The result is then
	// remembered for that key (rule Q2).
	Idempotency *Idempotency
	Format      Format // the format of a Put's value
	Key         []byte
	Value       []byte // for a Transaction and two-phase commit, the encoded transaction; for a Noop, any Anchor

	transaction *transaction // the pointer lets other entries take 160 bytes instead of 192
}

// transaction is the decoded value of a Transaction, or of an entry of two-phase commit.
type transaction struct {
	writes  []Entry
	details string // see Result.Details
	step    *Step  // nil in a Transaction
	lock    *Lock  // nil except in a Prepare

	prepared uint64 // see Entry.Prepared
}

// writes returns the writes of a Transaction, Decide or Finish, or nil for other entries.
func (e *Entry) writes() []Entry {
	if e.transaction == nil {
		return nil
	}
	return e.transaction.writes
}

// These are the approximate fixed sizes of an entry and of each item in its transaction, in bytes.
const (
	entryOverhead = 136
	itemOverhead  = 192
)

// Size returns the approximate size of the entry in memory and in messages, in bytes.
func (e *Entry) Size() int {
	return entryOverhead + itemOverhead*e.ItemCount() + len(e.Format) + len(e.Key) + len(e.Value)
}

// ItemCount returns the number of writes and locked keys in the entry. Each takes memory in addition to its encoding.
func (e *Entry) ItemCount() int {
	if l := e.Lock(); l != nil {
		return len(l.Keys) + len(l.Then) + len(l.Else)
	}
	return len(e.writes())
}

// KeyString returns the entry's key as a string, without a copy. That is safe because entries never change.
func (e *Entry) KeyString() string { return unsafe.String(unsafe.SliceData(e.Key), len(e.Key)) }

// Version returns the version of the value that a Put sets.
func (e *Entry) Version() Version {
	return Version{Sequence: e.Sequence, Expires: e.Expires, Format: e.Format}
}

// WriteCount returns how many keys the entry changes.
func (e *Entry) WriteCount() int {
	switch e.Kind {
	case Noop, Remember:
		return 0
	case Transaction, Prepare, Decide, Finish, Forget:
		return len(e.writes())
	default:
		return 1
	}
}

// Write returns the entry's change of one key: a Put or a Delete at the entry's position. For a
// Put or a Delete, the change is the entry itself. A Delete without Existed changes nothing.
func (e *Entry) Write(i int) *Entry {
	if e.transaction != nil {
		return &e.transaction.writes[i]
	}
	return e
}

// SetsExpiry reports whether the entry gives a value a TTL, or locks keys for such a write.
func (e *Entry) SetsExpiry() bool {
	if e.transaction == nil {
		return e.Kind == Put && e.Expires != Never
	}

	anyExpires := func(writes []Entry) bool {
		for i := range writes {
			if writes[i].Expires != Never {
				return true
			}
		}
		return false
	}
	l := e.Lock()
	return anyExpires(e.writes()) || (l != nil && (anyExpires(l.Then) || anyExpires(l.Else)))
}

// Place gives a new entry its position and its time in the log. All other fields must already be set, because Place
// copies some of them to the writes of a transaction.
func (e *Entry) Place(at Position, logged LoggedTime) {
	e.Position = at
	e.LoggedAt = logged

	for i := range e.writes() {
		w := &e.transaction.writes[i]
		w.Position = at
		w.LoggedAt = logged
		w.Request = e.Request
		if e.Kind == Finish { // a Finish lacks a request ID, but a Delete without one would count as an expiry
			w.Request = RequestID(e.Step().ID)
		}
		w.ClusterVersion = e.ClusterVersion
	}
}

// Clone returns an entry that shares no memory with e.
func (e *Entry) Clone() *Entry {
	c := *e

	// One allocation holds both key and value. The key's capacity ends where the value begins.
	data := bytes.Join([][]byte{e.Key, e.Value}, nil)
	keyEnd := len(e.Key)
	c.Key = data[:keyEnd:keyEnd]
	c.Value = data[keyEnd:]
	if len(c.Key) == 0 {
		c.Key = nil
	}
	if len(c.Value) == 0 {
		c.Value = nil
	}

	if e.transaction != nil {
		_ = c.decodeTransaction() // the same bytes have been decoded before
	}
	return &c
}

// Result returns the result of the entry's request.
func (e *Entry) Result() Result {
	r := Result{Sequence: e.Sequence, Existed: e.Existed}
	switch {
	case e.transaction != nil:
		r.Details = e.transaction.details
	case e.Kind == Remember:
		r.Details = string(e.Value)
	}
	return r
}

// IdempotencyResult returns what a partition remembers about the entry. Idempotency must be set.
func (e *Entry) IdempotencyResult() IdempotencyResult {
	r := IdempotencyResult{Fingerprint: e.Idempotency.Fingerprint, LoggedAt: e.LoggedAt, Result: e.Result()}
	if e.Kind == Remember {
		// Backdate a restored result, so that it is forgotten at e.Expires. Logged time cannot be negative, so a
		// partition that is younger than the result keeps the result longer.
		r.LoggedAt = max(e.Expires, IdempotencyRetention) - IdempotencyRetention
	}
	return r
}

// LoggedTime is a partition's own clock, in milliseconds since the partition was created. The primary
// advances the logged time by the node's monotonic clock, and the next primary continues from there.
// After a time in which no replica was alive, the primary skips forward: see Anchor (rules Q5, Q6).
type LoggedTime uint64

// Never is the expiry time of a value without a TTL.
const Never LoggedTime = 0

// Version describes a key's current value.
type Version struct {
	Sequence uint64     // the entry that set the value, which is also the sequence in its ETag
	Expires  LoggedTime // Never if the value has no TTL
	Format   Format
}

// TimeLeft returns how long after a logged time the value expires: at least 1 ms, or zero if the value
// never expires.
func (v Version) TimeLeft(now LoggedTime) time.Duration {
	if v.Expires == Never {
		return 0
	}
	return time.Duration(max(v.Expires, now+1)-now) * time.Millisecond
}

// Result is the result of an applied request (rule Q1).
type Result struct {
	Sequence uint64 // the sequence of the request's entry
	Existed  bool   // the key had a value before
	// Details is the rest of a transaction's result, as package transaction encodes it; otherwise
	// empty.
	Details string
}
