package simulation

import (
	"bytes"
	"math"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
)

// checkTransaction checks a transaction within one partition, without relying on the reference store.
// If the transaction was logged, evaluating it against the committed state before its entry must yield the same
// result and exactly the entry's writes. Otherwise the result must match the committed state at some moment
// since the call began.
func (t *groundTruth) checkTransaction(c *call, resp *replica.Response) {
	w := t.w
	if t.wasUnsafelyRecovered() {
		return // an unsafe recovery discarded some of the history
	}

	encoded := resp.Value
	if resp.Outcome == replica.Done {
		encoded = []byte(resp.Result.Details)
	}
	got, err := transaction.DecodeResult(encoded)
	if err != nil {
		w.fail(violation.Internal, "%s: decode the result: %v", c, err)
		return
	}

	if resp.Outcome == replica.Done {
		t.checkLoggedTransaction(c, got, resp.Result.Sequence)
	} else {
		t.checkUnloggedTransaction(c, got)
	}
}

// checkLoggedTransaction checks the result and the writes of a transaction against the state just before its entry.
// It also records that the client has seen the transaction's keys.
func (t *groundTruth) checkLoggedTransaction(c *call, got *transaction.Result, sequence uint64) {
	w := t.w
	w.coverage[transactionsApplied]++
	want, writes := t.contentsAt(sequence-1).evaluate(c.transaction, got.FailedCheck)
	if !sameResult(got, want) {
		w.fail(violation.WrongResult, "%s has result %+v at sequence %d, want %+v", c, got, sequence, want)
	}
	t.checkWrites(c, t.log[sequence-1], writes)

	for key := range c.transaction.Keys {
		t.recordSeen(key, sequence)
	}
}

// checkUnloggedTransaction searches for a committed state in which a transaction has this result and writes nothing.
// It records the earliest such state as seen, because the result does not prove that the client saw a later one.
func (t *groundTruth) checkUnloggedTransaction(c *call, got *transaction.Result) {
	w := t.w
	w.coverage[transactionsDecided]++
	for at := c.partitionSeenBefore; at <= uint64(len(t.log)); at++ {
		want, writes := t.contentsAt(at).evaluate(c.transaction, got.FailedCheck)
		if len(writes) > 0 || !sameResult(got, want) {
			continue
		}
		for key := range c.transaction.Keys {
			t.recordSeen(key, at)
		}
		return
	}
	w.fail(violation.WrongResult, "%s has result %+v, which no committed state between sequences %d and %d gives",
		c, got, c.partitionSeenBefore, len(t.log))
}

// recordSeen notes that a client has seen a key as it was at a sequence.
func (t *groundTruth) recordSeen(name []byte, at uint64) {
	k := t.key(name)
	if versions := k.versionsUpTo(at); len(versions) > 0 {
		newest := versions[len(versions)-1].sequence
		k.lastSeen = max(k.lastSeen, newest)
		t.lastSeen = max(t.lastSeen, newest)
	}
}

// checkWrites checks that an entry changes the keys of a transaction as expected, and no others.
func (t *groundTruth) checkWrites(c *call, e *entry.Entry, want []keyVersion) {
	for i := range want {
		if i >= e.WriteCount() {
			break
		}
		got := e.Write(i)
		sameKind := (got.Kind == entry.Put) == want[i].present
		if !sameKind || !bytes.Equal(got.Value, want[i].value) || !bytes.Equal(got.Key, want[i].write.Key) {
			t.w.fail(violation.TornTransaction, "%s writes %s %q to %q at sequence %d, want %q (present: %v) in %q",
				c, entryNames[got.Kind], got.Value, got.Key, e.Sequence,
				want[i].value, want[i].present, want[i].write.Key)
		}
		if got.NoEffect && !want[i].noEffect {
			t.w.fail(violation.WrongResult, "%s changes %q at sequence %d, but its write has no effect", c, got.Key, e.Sequence)
		}
	}

	if e.WriteCount() != len(want) {
		t.w.fail(violation.TornTransaction, "%s has %d writes at sequence %d, want %d", c, e.WriteCount(), e.Sequence, len(want))
	}
}

// contentsAt returns the committed state after a sequence.
func (t *groundTruth) contentsAt(sequence uint64) contents {
	return func(name []byte) keyVersion { return t.versionAt(name, sequence) }
}

// versionAt returns the version of a key after a sequence. The zero version has no value. checkWrites verifies
// the mark of the writes that have no effect.
func (t *groundTruth) versionAt(name []byte, at uint64) keyVersion {
	for _, v := range slices.Backward(t.key(name).versionsUpTo(at)) {
		if !v.write.NoEffect {
			return v
		}
	}
	return keyVersion{}
}

func sameResult(a, b *transaction.Result) bool {
	sameChecks := a.FailedCheck == b.FailedCheck && sameValue(a.Current, b.Current)
	sameRejection := a.Rejection == b.Rejection && a.Rejected == b.Rejected
	if !sameChecks || !sameRejection || len(a.Operations) != len(b.Operations) {
		return false
	}

	for i := range a.Operations {
		x, y := &a.Operations[i], &b.Operations[i]
		if x.Existed != y.Existed || x.Sum != y.Sum || !sameValue(x.Value, y.Value) {
			return false
		}
	}
	return true
}

func sameValue(a, b *transaction.Value) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.Sequence == b.Sequence && bytes.Equal(a.Data, b.Data)
}

// transactionSpans returns the writes of committed transactions to a key, as calls of their own.
func (w *world) transactionSpans(k *key) (out []*span) {
	t := w.truth[k.partition]
	if t.wasUnsafelyRecovered() {
		return nil
	}

	for _, e := range t.log {
		c := w.callOf(e)
		if c == nil || c.transaction == nil {
			continue
		}
		for i := range e.WriteCount() {
			if write := e.Write(i); bytes.Equal(write.Key, k.name) {
				out = append(out, c.spanOfWrite(k, e, write))
			}
		}
	}
	return out
}

// spanOfWrite presents one write of the call's transaction as a put or a delete. The write is part of the log entry e.
func (c *call) spanOfWrite(k *key, e, write *entry.Entry) *span {
	action := replica.Put
	if write.Kind == entry.Delete {
		action = replica.Delete
	}

	// The span stays open unless the response has named this entry. A response never names a Finish, because its
	// sequence belongs to the log of the transaction's home.
	end := int64(math.MaxInt64)
	if c.outcome == callApplied && c.sequence == e.Sequence && e.Kind != entry.Finish {
		end = int64(c.returnedAt) << tieBits
	}

	return &span{
		call: &call{
			w:          c.w,
			index:      c.index,
			key:        k,
			action:     action,
			outcome:    callApplied,
			sequence:   e.Sequence,
			existed:    write.Existed,
			startedAt:  c.startedAt,
			returnedAt: c.returnedAt,
		},
		start: int64(c.startedAt) << tieBits,
		end:   end,
	}
}
