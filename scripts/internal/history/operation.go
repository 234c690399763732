// Package history records the operations of a cluster's clients, and checks with porcupine
// that they are linearizable. A write of unknown outcome may take effect at any time after its
// call, or never. scripts/chaos uses the package, which sends no requests.
package history

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// Outcome is what a client knows about the result of its operation.
type Outcome string

// The outcomes of an operation.
const (
	Applied         Outcome = "applied"     // a write was applied, or a read was served
	ConditionFailed Outcome = "failed-test" // 412: the condition did not hold
	NotApplied      Outcome = "not-applied" // the operation was not applied and never will be
	Unknown         Outcome = "unknown"     // the operation may have been applied, or may still be
)

// Kind is the kind of an operation.
type Kind string

// The kinds of operations.
const (
	Get    Kind = "get"
	Put    Kind = "put"
	Delete Kind = "delete"
	Create Kind = "create" // a put that needs the key to have no value
	Swap   Kind = "swap"   // a put that needs the key to have the expected value
	Touch  Kind = "touch"  // a change of the value's TTL

	Increment Kind = "increment" // an addition of Delta to a decimal number; a missing value counts as 0
	List      Kind = "list"      // a read of all keys in a range: see Operation.Page
	Transact  Kind = "transact"  // several operations at one moment: see Operation.Transaction
)

// Operation is one operation of a client. All written values are unique, so each value
// identifies its write. Only the results of increments may be equal.
type Operation struct {
	Client   int           `json:"client"`
	Node     string        `json:"node"`
	Kind     Kind          `json:"kind"`
	Key      string        `json:"key"`                // transact: the unit of its keys, see UnitOf
	Value    string        `json:"value,omitempty"`    // the written value
	Size     int           `json:"size,omitempty"`     // the written value, or one that a Redis command has read, was padded to this many bytes; 0: not padded
	TTL      time.Duration `json:"ttl,omitempty"`      // the TTL of the written or touched value, if it has one
	KeepTTL  bool          `json:"keep_ttl,omitempty"` // put and swap: the value expires when the replaced one would have
	Expected string        `json:"expected,omitempty"` // swap: the value that the key must have
	IfMatch  string        `json:"if_match,omitempty"` // swap: the ETag of that value, as the client knows it; empty: only the value counts
	Call     time.Duration `json:"call"`               // the times count from the start of the run
	Return   time.Duration `json:"return"`
	Outcome  Outcome       `json:"outcome"`
	Found    bool          `json:"found,omitempty"` // get and touch: the key has a value; put and delete: the key had one before
	Read     string        `json:"read,omitempty"`  // get: the value; increment: the new value
	// get: the response lacks the value; put, delete and increment: the response does not say whether there was one
	Blind   bool   `json:"blind,omitempty"`
	ETag    string `json:"etag,omitempty"`     // the ETag of the value that was read or written
	Detail  string `json:"detail,omitempty"`   // the error's text
	Delta   int64  `json:"delta,omitempty"`    // increment: what is added
	IsBatch bool   `json:"is_batch,omitempty"` // the operation was part of a batch
	IsRedis bool   `json:"is_redis,omitempty"` // the operation was a command of the Redis protocol, so it has no ETag
	// IsWatch marks a get that follows a WATCH of its key. See Condition.IsWatched.
	IsWatch bool `json:"is_watch,omitempty"`

	// Pipeline and Turn order the commands of a pipeline, which overlap in time. A client's operations with the same
	// Pipeline take effect in the order of their turns, if they take effect at all. Pipeline 0 has no order.
	Pipeline int `json:"pipeline,omitempty"`
	Turn     int `json:"turn,omitempty"`
	// IsUnanswered means that the outcome is unknown because the connection broke. No later command of the pipeline
	// may then take effect without this one.
	IsUnanswered bool `json:"is_unanswered,omitempty"`

	Page        *Page        `json:"page,omitempty"`        // only a list has a page
	Transaction *Transaction `json:"transaction,omitempty"` // only the kind Transact has a transaction
}

// ParseETag returns the lineage and the sequence of an ETag such as "0badcafe-17", with its quotes.
func ParseETag(etag string) (lineage string, sequence uint64, ok bool) {
	lineage, digits, _ := strings.Cut(strings.Trim(etag, `"`), "-")
	sequence, err := strconv.ParseUint(digits, 10, 64)
	return lineage, sequence, err == nil
}

// IsWrite reports whether the operation may change its key.
func (o *Operation) IsWrite() bool {
	if o.Transaction != nil {
		return anyWrite(o.Transaction.Then) || anyWrite(o.Transaction.Else)
	}
	return o.Kind != Get && o.Kind != List
}

// IsRestored reports whether the operation lists a restored point in time.
func (o *Operation) IsRestored() bool { return o.Page != nil && o.Page.IsRestored }

// isConditional reports whether the operation's effect depends on a condition.
func (o *Operation) isConditional() bool {
	if o.Transaction != nil {
		return len(o.Transaction.Checks) > 0
	}
	return o.Kind == Create || o.Kind == Swap || o.Kind == Touch
}

// WritesValue reports whether the operation writes a new value.
func (o *Operation) WritesValue() bool {
	return o.Kind == Put || o.Kind == Create || o.Kind == Swap
}

// IsAcknowledged reports whether the operation is a write that was reported as applied.
func (o *Operation) IsAcknowledged() bool {
	if o.Transaction != nil {
		return o.Outcome == Applied && anyWrite(o.Transaction.Branch())
	}
	return o.IsWrite() && o.Outcome == Applied && (o.Kind != Touch || o.Found)
}

// String returns the operation and its outcome in one line.
func (o *Operation) String() string {
	switch {
	case o.Kind == Get && o.Outcome == Applied:
		if o.Found {
			return "get -> " + o.Read
		}
		return "get -> (none)"
	case o.Page != nil && o.Outcome == Applied:
		return o.Page.String()
	}
	text := fmt.Sprintf("%s -> %s", o.request(), o.Outcome)
	if o.Kind != Transact && o.IsAcknowledged() && o.Found {
		text += ", replaced a value"
	}
	return text
}

// request returns what the client asked for. The operations of a transaction have their results too.
func (o *Operation) request() string {
	text := string(o.Kind)
	switch o.Kind {
	case Swap:
		text += fmt.Sprintf(" %s for %s", o.Expected, o.Value)
	case Put, Create:
		text += " " + o.Value
	case Get, Increment:
		text += fmt.Sprintf(" %+d", o.Delta)
		if o.Kind == Get {
			text = "get"
		}
		if o.Read != "" {
			text += " -> " + o.Read
		}
	case Transact:
		return o.Transaction.String()
	default:
	}
	if o.TTL > 0 {
		text += fmt.Sprintf(" (ttl %v)", o.TTL)
	} else if o.KeepTTL {
		text += " (keep ttl)"
	}
	return text
}
