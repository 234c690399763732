package simulation

import (
	"encoding/binary"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// The parts of the workload that are the same in every schedule. The profile decides the rest.
const (
	callBurstChance        = 0.1 // several calls start at the same instant
	listChance             = 0.1
	shortTimeoutChance     = 0.4
	localTransactionChance = 0.1 // a call becomes a transaction within one partition
	deleteShare            = 0.12
	deleteOrTouchShare     = 0.2 // includes deleteShare
	earlierKeyChance       = 0.6 // an idempotent write takes the Idempotency-Key of a recent call
	misusedKeyChance       = 0.1 // such a write is a different request rather than a retry

	maxCallBurst    = 10
	recentCalls     = 12 // how far back a write looks for an Idempotency-Key
	rememberedETags = 4
)

// runClients starts calls until the faults end: one at a time, and sometimes several at
// once.
func (w *world) runClients() {
	if w.healed {
		return
	}

	if w.chance(callBurstChance) {
		for range w.pick(maxCallBurst) {
			w.startCall()
		}
	}
	w.startCall()
	if w.chance(listChance) {
		w.startList()
	}

	w.after(w.exponential(w.profile.callInterval), w.runClients)
}

// startCall sends a random request to a random node.
func (w *world) startCall() {
	c := w.drawCall()
	target := w.nodes[w.pick(len(w.nodes))]
	if !target.up { // the spare machine is usually down, so draw again without it
		target = w.nodes[w.pick(w.profile.nodes)]
	}
	w.sendCall(c, target)
}

// drawCall draws a request.
func (w *world) drawCall() *call {
	c := &call{w: w, index: len(w.calls), key: &w.keys[w.pick(len(w.keys))], timeout: 10 * time.Second}
	if w.chance(shortTimeoutChance) && !w.profile.longTimeouts {
		c.timeout = w.between(50*time.Millisecond, 3*time.Second)
	}
	c.drawOperation()

	maySpan := w.profile.spanning > 0 && w.chance(w.profile.spanning)
	if maySpan || w.chance(localTransactionChance) {
		c.condition = replica.Condition{}
		c.format = ""
		c.drawTransaction(maySpan)
	}

	if !c.isRead() && w.chance(w.profile.idempotent) {
		c.setIdempotencyKey()
	}
	return c
}

// drawOperation draws what the call does to its key: the action, and the condition and TTL if the action takes them.
func (c *call) drawOperation() {
	w := c.w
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
		c.condition = c.drawCondition()
	}
	takesTTL := c.action == replica.Put || c.action == replica.Touch
	if takesTTL && w.chance(w.profile.ttls) {
		c.ttl = w.drawDuration(3 * time.Second).Round(time.Millisecond)
	} else if c.action == replica.Put {
		c.keepTTL = w.chance(w.profile.ttls)
	}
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
	c.idempotency = id

	switch {
	case earlier == nil:
		w.idempotentCalls = append(w.idempotentCalls, c)
	case w.chance(misusedKeyChance):
		c.misuseKeyOf(earlier)
		w.coverage[keysReused]++
	default:
		c.becomeRetryOf(earlier)
		w.coverage[retriedCalls]++
	}
}

// misuseKeyOf makes the call a different write of an earlier call's key, with the same Idempotency-Key.
func (c *call) misuseKeyOf(earlier *call) {
	c.key = earlier.key
	c.condition = replica.Condition{} // c's ETags belong to another key
	c.idempotency.ID = earlier.idempotency.ID
	if c.transaction != nil {
		c.action = replica.Put
		c.transaction = nil // the transaction's keys may be in another partition
	}
}

// becomeRetryOf makes the call the same request as an earlier one.
func (c *call) becomeRetryOf(earlier *call) {
	c.key = earlier.key
	c.action = earlier.action
	c.value = earlier.value
	c.condition = earlier.condition
	c.ttl = earlier.ttl
	c.format = earlier.format
	c.idempotency = earlier.idempotency
	c.transaction = earlier.transaction
	c.keepTTL = earlier.keepTTL
}

// drawCondition draws a precondition for a write. The thresholds are cumulative probabilities.
func (c *call) drawCondition() replica.Condition {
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
		i := w.pick(len(etags))
		return replica.Condition{IfMatch: etags[i : i+1]}
	}
}
