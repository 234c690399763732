package simulation

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/simulation/internal/model"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
)

// checkIdempotency checks that an entry carries the Idempotency-Key of its request, and that no two
// committed entries share a key within the time for which keys are remembered (rule Q2).
func (t *groundTruth) checkIdempotency(e *entry.Entry) {
	if c := t.w.callsByRequest[e.Request]; c != nil && !model.SameIdempotency(e.Idempotency, c.idempotency) {
		t.w.fail(violation.Duplicate, "%s is applied at sequence %d of %s without its Idempotency-Key", c, e.Sequence, t.id)
	}
	if e.Idempotency == nil {
		return
	}

	entries := t.idempotent[e.Idempotency.ID]
	skipped := t.timeline.skipped - t.skippedBefore[e.Idempotency.ID] // outages do not count (rule Q6)
	if n := len(entries); n > 0 && entries[n-1].LoggedAt+idempotencyRetention+skipped > e.LoggedAt {
		earlier := entries[n-1]
		t.w.fail(violation.Duplicate, "%s: idempotency key %x is applied twice: at sequence %d (logged time %d) and %d (logged time %d)",
			t.id, e.Idempotency.ID[:8], earlier.Sequence, earlier.LoggedAt, e.Sequence, e.LoggedAt)
	}

	t.idempotent[e.Idempotency.ID] = append(entries, e)
	t.skippedBefore[e.Idempotency.ID] = t.timeline.skipped
	if e.Kind == entry.Decide && !t.w.reference.isVoid {
		t.checkOtherHomes(e)
	}
}

// checkOtherHomes checks that a retried transaction has not committed before with another home, the partition that
// decides it. That is allowed only if the record there had expired when the retry locked its keys (rule X12).
func (t *groundTruth) checkOtherHomes(decide *entry.Entry) {
	for _, id := range decide.Step().Participants {
		other := t.w.truth[id]
		lock := findStep(other.log, entry.Prepare, decide.Step().ID)
		for _, earlier := range other.idempotent[decide.Idempotency.ID] {
			isRemembered := lock != nil && earlier.LoggedAt+idempotencyRetention > lock.LoggedAt
			if isRemembered && earlier.Idempotency.Fingerprint == decide.Idempotency.Fingerprint {
				t.w.fail(violation.Duplicate, "idempotency key %x is applied twice: with the homes %s and %s",
					decide.Idempotency.ID[:8], id, t.id)
			}
		}
	}
}

// partitionsOf returns the partitions of a transaction's keys, possibly with duplicates.
func (w *world) partitionsOf(c *call) (all []*groundTruth) {
	for key := range c.transaction.Keys {
		all = append(all, w.truth[w.keyNamed(key).partition])
	}
	return all
}

// idempotentEntry returns the committed entry with a sequence, if the entry carries this
// Idempotency-Key and comes from the same request. Otherwise the result is nil.
func (t *groundTruth) idempotentEntry(i *entry.Idempotency, sequence uint64) *entry.Entry {
	if i == nil {
		return nil
	}
	for _, e := range t.idempotent[i.ID] {
		if e.Sequence == sequence && e.Idempotency.Fingerprint == i.Fingerprint {
			return e
		}
	}
	return nil
}
