package simulation

import (
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// key is one of the few keys that the clients use.
type key struct {
	name      []byte
	partition partition.ID
	etags     []entry.ETag  // the last few ETags that clients have seen
	absences  []seenAbsence // all versions of its absence that clients have seen
}

func (k *key) rememberETag(tag entry.ETag) {
	k.etags = append(k.etags, tag)
	if len(k.etags) > rememberedETags {
		k.etags = k.etags[1:]
	}
}

// callOutcome is what a client knows about its call.
type callOutcome uint8

const (
	callUnknown         callOutcome = iota // a write without a response, or with an unknown outcome
	callApplied                            // an applied write
	callFound                              // a read that found a value
	callAbsent                             // a read or touch that found no value
	callConditionFailed                    // a write whose condition did not hold
	callDecided                            // a transaction that wrote nothing
	callNotApplied                         // a write that was not applied and never will be, or a read that failed
)

var callOutcomeNames = [...]string{
	callUnknown:         "outcome unknown",
	callApplied:         "applied",
	callFound:           "found",
	callAbsent:          "not found",
	callConditionFailed: "precondition failed",
	callDecided:         "decided",
	callNotApplied:      "not applied",
}

// call is a client's request, and its response.
type call struct {
	w         *world
	index     int
	key       *key
	action    replica.Action
	value     []byte
	condition replica.Condition
	// transaction is set if the action is Transact. Its home, the partition that decides whether it commits, is
	// that of key unless transactionDriver.HotKey picks another.
	transaction *transaction.Transaction
	ttl         time.Duration
	keepTTL     bool // puts and increments keep the expiry; ttl is zero then
	format      entry.Format
	// idempotency is shared with the calls that retry this one. It is nil without an Idempotency-Key.
	idempotency *entry.Idempotency
	timeout     time.Duration
	node        *node
	probe       bool // the call is sent after all faults have ended, and must get a response

	// sendCall records what the response must be consistent with.
	startedAt           instant
	startMoment         uint64 // the number of commits in all partitions before the call
	keySeenBefore       uint64 // the newest sequence of the key that any client had seen before the call
	partitionSeenBefore uint64 // the same for the whole partition

	// These fields record what the cluster does with the call. The client does not see them.
	request     entry.RequestID
	committedAs *entry.Entry // the entry that has committed the transaction
	tries       int          // the number of tries of two-phase commit

	// recordOutcome sets these fields from the response.
	returnedAt instant
	outcome    callOutcome
	sequence   uint64 // the sequence of the value that was written, found, or compared with the condition
	existed    bool   // an applied write replaced a value
	readValue  []byte
	readFormat entry.Format
}

func (c *call) String() string {
	s := fmt.Sprintf("call %d %s %s (%s)", c.index, actionNames[c.action], c.key.name, c.key.partition)
	s += describeTransaction(c.transaction)
	if c.request.Counter != 0 {
		s += fmt.Sprintf(" request %d", c.request.Counter)
	}
	if c.idempotency != nil {
		s += fmt.Sprintf(" idempotency key %x of %x", c.idempotency.ID[6:8], c.idempotency.Fingerprint[6:8])
	}
	if c.ttl > 0 {
		s += fmt.Sprintf(" ttl %v", c.ttl)
	}
	if c.keepTTL {
		s += " keep ttl"
	}

	switch {
	case c.condition.IfMatchAny:
		s += " if there is a value"
	case c.condition.IfNoneMatchAny:
		s += " if there is no value"
	case len(c.condition.IfMatch) > 0:
		s += fmt.Sprintf(" if it is %d", c.condition.IfMatch[0].Sequence)
	}
	return s
}

// sendCall sends a call to a node. If the node is down, the call does not take place.
func (w *world) sendCall(c *call, n *node) {
	c.node = n
	if !n.up {
		return
	}

	if c.action == replica.Put && c.value == nil {
		c.value = fmt.Appendf(nil, "value-%d", c.index)
		if w.profile.spanning > 0 && c.index%8 != 0 {
			c.value = fmt.Append(nil, c.index) // otherwise increments would reject most transactions
		}
	}

	c.startedAt = w.now
	c.startMoment = w.reference.moment()
	c.keySeenBefore = w.truth[c.key.partition].key(c.key.name).lastSeen
	c.partitionSeenBefore = w.truth[c.key.partition].lastSeen
	w.calls = append(w.calls, c)
	w.coverage[callsMade]++

	p := n.process
	p.later(w.between(50*time.Microsecond, time.Millisecond), func() { p.handleCall(c) })
}

// respond sends the response to the client.
func (c *call) respond(verdict routing.Verdict, resp replica.Response) {
	c.w.after(c.w.between(100*time.Microsecond, time.Millisecond), func() { c.handleResponse(verdict, resp) })
}

// handleResponse records and checks the response that reaches the client.
func (c *call) handleResponse(verdict routing.Verdict, resp replica.Response) {
	c.recordOutcome(verdict, &resp)
	c.checkOutcome(&resp)
}

// recordOutcome translates a response into what the client knows about its call. The verdict is examined first,
// because resp counts only if a replica has responded.
func (c *call) recordOutcome(verdict routing.Verdict, resp *replica.Response) {
	w := c.w
	c.returnedAt = w.now
	switch verdict {
	case routing.Unavailable:
		c.outcome = callNotApplied
		w.coverage[callsUnavailable]++
	case routing.OutcomeUnknown: // the outcome remains callUnknown
		w.coverage[callsOutcomeUnknown]++
		if c.isRead() {
			w.fail(violation.Internal, "%s: a read has an unknown outcome, want a response or unavailable", c)
		}
	default:
		c.recordResponse(resp)
	}
	if w.trace.text {
		w.logf("%s ends: %s, sequence %d", c, callOutcomeNames[c.outcome], c.sequence)
	}
}

// recordResponse records the response of a replica.
func (c *call) recordResponse(resp *replica.Response) {
	switch resp.Outcome {
	case replica.Done:
		c.outcome = callApplied
		c.sequence = resp.Result.Sequence
		c.existed = resp.Result.Existed
	case replica.Decided:
		c.outcome = callDecided
	case replica.Found:
		c.outcome = callFound
		c.sequence = resp.Result.Sequence
		c.readValue = resp.Value
		c.readFormat = resp.Format
	case replica.NotFound:
		c.outcome = callAbsent
	case replica.PreconditionFailed:
		c.outcome = callConditionFailed
		c.sequence = resp.Result.Sequence
	case replica.InProgress, replica.KeyReused, replica.Overloaded, replica.DiskFull:
		c.outcome = callNotApplied
	default:
		c.w.fail(violation.Internal, "%s: the client gets outcome %d, which is internal", c, resp.Outcome)
	}
}

// checkOutcome compares a response with the reference store and the committed log. It also remembers the response's
// ETag for the conditions of later calls.
func (c *call) checkOutcome(resp *replica.Response) {
	w := c.w
	w.reference.checkResponse(c, resp)
	if c.transaction != nil {
		if (c.outcome == callApplied || c.outcome == callDecided) && !c.spansPartitions() {
			w.truth[c.key.partition].checkTransaction(c, resp)
		}
		return
	}

	if c.outcome == callAbsent && resp.Absence.IsKnown {
		w.maybeWatch(c.key, resp.Absence)
	}
	if c.outcome != callUnknown && c.outcome != callNotApplied {
		if c.sequence != 0 && !w.mayChangeLineage() {
			c.key.rememberETag(entry.ETag{Lineage: resp.Lineage, Sequence: c.sequence})
		}
		w.truth[c.key.partition].checkReturned(c)
	}
}
