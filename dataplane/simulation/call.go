package simulation

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
)

// The parts of the workload that are the same in every schedule. The profile decides the rest.
const (
	callBurstChance        = 0.1 // several calls start at the same instant
	listChance             = 0.1
	shortTimeoutChance     = 0.4
	localTransactionChance = 0.1 // a call becomes a transaction within one partition
	deleteShare            = 0.12
	deleteOrTouchShare     = 0.2
	earlierKeyChance       = 0.6 // an idempotent write takes the Idempotency-Key of a recent call
	misusedKeyChance       = 0.1 // such a write is a different request rather than a retry

	maxCallBurst    = 10
	recentCalls     = 12 // how far back a write looks for an Idempotency-Key
	rememberedETags = 4
)

// key is one of the few keys that the clients use.
type key struct {
	name      []byte
	partition partition.ID
	etags     []entry.ETag // the last few ETags that clients have seen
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

// call is a client's request, and its response.
type call struct {
	w         *world
	index     int
	key       *key
	action    replica.Action
	value     []byte
	condition replica.Condition
	// transaction is set if the action is Transact. Its home is the partition of key, or that of a hot key.
	transaction *transaction.Transaction
	ttl         time.Duration
	keepTTL     bool // puts and increments keep the expiry; ttl is zero then
	format      entry.Format
	// idempotency is shared with the calls that retry this one. It is nil without an Idempotency-Key.
	idempotency *entry.Idempotency
	timeout     time.Duration
	node        *node
	probe       bool // the call is sent after all faults have ended, and must get a response

	request     entry.RequestID
	startedAt   instant
	returnedAt  instant
	outcome     callOutcome
	sequence    uint64 // the sequence of the value that was written, found, or compared with the condition
	existed     bool   // an applied write replaced a value
	readValue   []byte
	readFormat  entry.Format
	minSequence uint64 // the newest sequence of the key that any client had seen before the call
	// partitionSequence is the same for the whole partition.
	partitionSequence uint64
	startMoment       uint64       // see reference.now
	committedAs       *entry.Entry // the entry that has committed the transaction
	tries             int          // see twophase.Result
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

// runClients starts calls until the faults end: one at a time, and sometimes several at
// once.
func (w *world) runClients() {
	if w.healed {
		return
	}

	mean := w.profile.callInterval
	if w.chance(callBurstChance) {
		for range w.pick(maxCallBurst) {
			w.startCall()
		}
	}
	w.startCall()
	if w.chance(listChance) {
		w.startList()
	}

	w.after(w.exponential(mean), w.runClients)
}

// startCall sends a random request to a random node.
func (w *world) startCall() {
	c := &call{
		w: w, index: len(w.calls), key: &w.keys[w.pick(len(w.keys))], timeout: 10 * time.Second,
	}
	if w.chance(shortTimeoutChance) && !w.profile.longTimeouts {
		c.timeout = w.between(50*time.Millisecond, 3*time.Second)
	}

	switch x := w.random.Float64(); {
	case x < w.profile.reads:
		c.action = replica.Get
	case x < w.profile.reads+deleteShare:
		c.action = replica.Delete
	case x < w.profile.reads+deleteOrTouchShare:
		c.action = replica.Touch
	default:
		c.action = replica.Put
		c.format = [...]entry.Format{"", "text/plain", "text/html\ngzip"}[w.pick(3)]
	}

	if c.action != replica.Get && w.chance(w.profile.conditional) {
		c.condition = c.randomCondition()
	}
	if c.action != replica.Get && c.action != replica.Delete && w.chance(w.profile.ttls) {
		c.ttl = w.drawDuration(3 * time.Second).Round(time.Millisecond)
	} else if c.action == replica.Put {
		c.keepTTL = w.chance(w.profile.ttls)
	}

	maySpan := w.profile.spanning > 0 && w.chance(w.profile.spanning)
	if maySpan || w.chance(localTransactionChance) {
		c.condition = replica.Condition{}
		c.format = ""
		c.drawTransaction(maySpan)
	}

	if !c.isRead() && w.chance(w.profile.idempotent) {
		c.setIdempotencyKey()
	}

	at := w.nodes[w.pick(len(w.nodes))]
	if !at.up {
		at = w.nodes[w.pick(w.profile.nodes)]
	}
	w.sendCall(c, at)
}

// setIdempotencyKey gives a write an Idempotency-Key. The key is new, or that of an earlier
// call. With an earlier key, the write retries that call, or reuses the key for another
// request by mistake.
func (c *call) setIdempotencyKey() {
	w := c.w
	var earlier *call
	if n := len(w.idempotentCalls); n > 0 && w.chance(earlierKeyChance) {
		earlier = w.idempotentCalls[max(0, n-1-w.pick(recentCalls))]
	}

	id := new(entry.Idempotency)
	binary.BigEndian.PutUint64(id.ID[:], uint64(len(w.idempotentCalls)+1))
	w.fingerprints++ // the call's index is not unique, because a call to a node that is down is never recorded
	binary.BigEndian.PutUint64(id.Fingerprint[:], w.fingerprints)

	switch {
	case earlier == nil:
		w.idempotentCalls = append(w.idempotentCalls, c)
	case w.chance(misusedKeyChance):
		c.key = earlier.key
		c.condition = replica.Condition{} // c's ETags belong to another key
		id.ID = earlier.idempotency.ID
		if c.transaction != nil {
			c.action = replica.Put
			c.transaction = nil // the transaction's keys may be in another partition
		}
		w.coverage[keysReused]++
	default:
		c.key = earlier.key
		c.action = earlier.action
		c.value = earlier.value
		c.condition = earlier.condition
		c.ttl = earlier.ttl
		c.format = earlier.format
		id = earlier.idempotency
		c.transaction = earlier.transaction
		c.keepTTL = earlier.keepTTL
		w.coverage[retriedCalls]++
	}
	c.idempotency = id
}

// randomCondition draws a precondition for a write. The thresholds are cumulative probabilities.
func (c *call) randomCondition() replica.Condition {
	w := c.w
	etags := c.key.etags
	switch x := w.random.Float64(); {
	case x < 0.15:
		return replica.Condition{IfMatchAny: true}
	case x < 0.35:
		return replica.Condition{IfNoneMatchAny: true}
	case len(etags) == 0:
		return replica.Condition{}
	case x < 0.9: // the newest ETag may still match
		return replica.Condition{IfMatch: etags[len(etags)-1:]}
	default:
		return replica.Condition{IfMatch: etags[w.pick(len(etags)):][:1]}
	}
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
	c.startMoment = w.reference.now()
	c.minSequence = w.truth[c.key.partition].key(c.key.name).lastSeen
	c.partitionSequence = w.truth[c.key.partition].lastSeen
	w.calls = append(w.calls, c)
	w.coverage[callsMade]++

	p := n.process
	p.later(w.between(50*time.Microsecond, time.Millisecond), func() { p.handleCall(c) })
}

// respond sends the response to the client.
func (c *call) respond(v routing.Verdict, a replica.Response) {
	c.w.after(c.w.between(100*time.Microsecond, time.Millisecond), func() { c.handleResponse(v, a) })
}

// handleResponse records the response that reaches the client.
func (c *call) handleResponse(v routing.Verdict, a replica.Response) {
	w := c.w
	c.returnedAt = w.now
	switch {
	case v == routing.Unavailable:
		c.outcome = callNotApplied
		w.coverage[callsUnavailable]++
	case v == routing.OutcomeUnknown:
		w.coverage[callsOutcomeUnknown]++
		if c.isRead() {
			w.fail("%s: a read has an unknown outcome, want a response or unavailable", c)
		}
	case a.Outcome == replica.Done:
		c.outcome = callApplied
		c.sequence = a.Result.Sequence
		c.existed = a.Result.Existed
	case a.Outcome == replica.Decided:
		c.outcome = callDecided
	case a.Outcome == replica.Found:
		c.outcome = callFound
		c.sequence = a.Result.Sequence
		c.readValue = a.Value
		c.readFormat = a.Format
	case a.Outcome == replica.NotFound:
		c.outcome = callAbsent
	case a.Outcome == replica.PreconditionFailed:
		c.outcome = callConditionFailed
		c.sequence = a.Result.Sequence
	case a.Outcome == replica.InProgress || a.Outcome == replica.KeyReused:
		c.outcome = callNotApplied
	case a.Outcome == replica.Overloaded, a.Outcome == replica.DiskFull:
		c.outcome = callNotApplied
	default:
		w.fail("%s: the client gets outcome %d, which is internal", c, a.Outcome)
	}
	if w.trace.text {
		w.logf("%s ends: %s, sequence %d", c, callOutcomeNames[c.outcome], c.sequence)
	}

	w.reference.checkResponse(c, &a)
	if c.transaction != nil {
		if (c.outcome == callApplied || c.outcome == callDecided) && !c.spansPartitions() {
			w.truth[c.key.partition].checkTransaction(c, &a)
		}
		return
	}

	if c.outcome != callUnknown && c.outcome != callNotApplied {
		if c.sequence != 0 && !w.mayChangeLineage() {
			c.key.etags = append(c.key.etags, entry.ETag{Lineage: a.Lineage, Sequence: c.sequence})
			if len(c.key.etags) > rememberedETags {
				c.key.etags = c.key.etags[1:]
			}
		}
		w.truth[c.key.partition].checkReturned(c)
	}
}

var callOutcomeNames = [...]string{
	callUnknown: "outcome unknown", callApplied: "applied", callFound: "found", callAbsent: "not found",
	callConditionFailed: "precondition failed", callDecided: "decided", callNotApplied: "not applied",
}
