package replica

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/dataplane/transaction"
	"github.com/holdfast-io/holdfast/partition"
)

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

	// LastAction is the highest Action.
	LastAction = Transact
)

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
// change Key and Value after Shard.Propose.
type Operation struct {
	Action    Action
	Partition partition.ID
	// Epoch is the partition's epoch in the sender's map. The operation is refused in any other
	// epoch, before it is logged (Q4). A replica in a lower epoch queues it until it adopts Epoch.
	Epoch      partition.Epoch
	Key, Value []byte // Transact: no key, and the encoding of Transaction
	Condition  Condition
	// Transaction is that of a Transact, decoded. It shares memory with Value.
	Transaction *transaction.Transaction
	TTL         time.Duration // of a Put or Touch, in whole milliseconds; zero: no expiry
	Format      entry.Format  // of the value of a Put
	// MaxValueSize is the size of the largest value, in bytes, that the sender of a Get has memory
	// for; zero: any size. The driver omits larger values from the answer. The replica ignores it.
	MaxValueSize int
	Request      entry.RequestID    // writes only (Q3)
	Idempotency  *entry.Idempotency // from a client's Idempotency-Key; writes only; nil: none (Q2)
	LowestOpen   uint64             // the lowest open counter of Request's origin and incarnation (Q3)
	// Attempt counts the attempts of Request, if an earlier one in Epoch got no answer; otherwise it is
	// zero. The primary refuses all earlier attempts from then on (Q4).
	Attempt  int
	Deadline Time // on this node's clock; an operation not logged by then never is
	Tag      any  // for the driver: returned in the Answer
}
