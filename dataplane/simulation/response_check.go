package simulation

import (
	"bytes"
	"math"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
)

// checkResponse checks a primary's response to a write: the write must be committed, with the
// result that the response reports.
func (t *groundTruth) checkResponse(q *request, resp replica.Response) {
	w := t.w
	if resp.Outcome != replica.Done || resp.Result.Sequence == noValue {
		return // the response claims no log entry
	}

	// A retry with an Idempotency-Key gets the result of another request, whose entry then stands for this one.
	sequence, isCommitted := t.requests[q.op.Request]
	if e := t.idempotentEntry(q.op.Idempotency, resp.Result.Sequence); e != nil && e.Request != q.op.Request {
		w.coverage[responsesReplayed]++
		sequence = e.Sequence
		isCommitted = true
	}

	if !isCommitted && q.call.startedAt < t.recoveredAt {
		return // an old primary replays the result of a write that an unsafe recovery has lost
	}
	if !isCommitted {
		w.fail(violation.LostWrite, "%s is acknowledged at sequence %d, but was never committed", q.call, resp.Result.Sequence)
		return
	}
	if sequence != resp.Result.Sequence || t.log[sequence-1].Existed != resp.Result.Existed {
		w.fail(violation.WrongResult, "%s returned %+v, but was applied at sequence %d: %s",
			q.call, resp.Result, sequence, describeEntry(t.log[sequence-1]))
	}
}

// recordNotApplied records a write that returned "not applied". It must never be
// applied.
func (t *groundTruth) recordNotApplied(c *call) {
	if at, ok := t.requests[c.request]; ok {
		t.w.fail(violation.FalseRejection, "%s returned \"not applied\", but was applied at sequence %d", c, at)
	}
	t.notApplied[c.request] = c
}

// checkReturned checks a response that reaches a client. The key must have been in the state
// that the response shows at some time since the call.
func (t *groundTruth) checkReturned(c *call) {
	w := t.w
	k := t.key(c.key.name)
	if c.startedAt < t.recoveredAt {
		return // an unsafe recovery may have discarded what the call saw
	}

	k.lastSeen = max(k.lastSeen, c.sequence)
	t.lastSeen = max(t.lastSeen, c.sequence)
	if c.action != replica.Get && c.isWrite() {
		return // checkResponse has checked the write
	}

	seen, replacedAt := k.findSeen(c.sequence)
	if seen != nil && c.outcome == callFound {
		c.checkReadValue(seen)
	}
	if c.probe && c.outcome == callFound && c.sequence != noValue {
		t.checkNotOverdue(k, c)
	}

	switch {
	case seen == nil && c.sequence != noValue: // noValue needs no version, because every key starts without a value
		w.fail(violation.DirtyRead, "%s returns sequence %d, which was never committed", c, c.sequence)
	case replacedAt <= c.keySeenBefore: // a client had seen the newer version before the call
		w.fail(violation.StaleRead, "%s returns sequence %d, but a client had seen sequence %d before the call, and %d replaced it",
			c, c.sequence, c.keySeenBefore, replacedAt)
	}
}

// findSeen returns the newest version that a client would see as the given sequence, which is noValue for a delete.
// If there is none, it returns nil, which stands for the state before the first write. replacedAt is the sequence of
// the next version, or math.MaxUint64 if none follows.
func (k *keyHistory) findSeen(sequence uint64) (seen *keyVersion, replacedAt uint64) {
	replacedAt = math.MaxUint64
	for i := len(k.versions) - 1; i >= 0; i-- {
		v := &k.versions[i]
		if (v.present && sequence == v.sequence) || (!v.present && sequence == noValue) {
			return v, replacedAt
		}
		replacedAt = v.sequence
	}
	return nil, replacedAt
}

// checkReadValue checks that a read has returned the bytes and the format of a version.
func (c *call) checkReadValue(v *keyVersion) {
	if !bytes.Equal(v.value, c.readValue) || v.write.Format != c.readFormat {
		c.w.fail(violation.WrongResult, "%s returns %q of format %q, but the value with sequence %d is %q of format %q",
			c, c.readValue, c.readFormat, v.sequence, v.value, v.write.Format)
	}
}

// checkNotOverdue checks that a read has not found a value that should have expired before the read began.
func (t *groundTruth) checkNotOverdue(k *keyHistory, c *call) {
	for i := range k.versions {
		if v := &k.versions[i]; v.sequence == c.sequence && t.w.isOverdue(t, v, c.startedAt) {
			t.w.fail(violation.Expiry, "%s finds the value with sequence %d, whose TTL has passed", c, c.sequence)
		}
	}
}

// recordFinished records the end of a request at the node that received it. After "not
// applied" the write must never be applied.
func (w *world) recordFinished(q *request, verdict routing.Verdict, resp replica.Response) {
	notApplied := verdict == routing.Unavailable || (verdict == routing.Responded && wroteNothing(&resp))
	if notApplied && !q.call.isRead() {
		w.truth[q.op.Partition].recordNotApplied(q.call)
	}
}

// wroteNothing reports whether a response promises that the request changed nothing.
func wroteNothing(resp *replica.Response) bool {
	switch resp.Outcome {
	case replica.NotFound, replica.PreconditionFailed, replica.Decided,
		replica.InProgress, replica.KeyReused, replica.Overloaded, replica.DiskFull:
		return true
	case replica.Done:
		return resp.Result.Sequence == noValue // a delete has found no value
	default:
		return false
	}
}
