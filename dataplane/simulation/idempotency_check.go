package simulation

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/simulation/internal/model"
)

// checkIdempotency checks that an entry has the Idempotency-Key of its request, and that no two
// committed entries have the same one within the time for which keys are remembered (rule Q2).
func (t *groundTruth) checkIdempotency(e *entry.Entry) {
	if c := t.w.callsByRequest[e.Request]; c != nil && !model.SameIdempotency(e.Idempotency, c.idempotency) {
		t.w.fail("%s is applied at sequence %d of %s without its Idempotency-Key", c, e.Sequence, t.id)
	}
	if e.Idempotency == nil {
		return
	}
	all := t.idempotent[e.Idempotency.ID]
	if n := len(all); n > 0 && all[n-1].LoggedAt+idempotencyRetention > e.LoggedAt {
		was := all[n-1]
		t.w.fail("%s: idempotency key %x is applied twice: at sequence %d (logged time %d) and %d (logged time %d)", t.id, e.Idempotency.ID[:8], was.Sequence, was.LoggedAt, e.Sequence, e.LoggedAt)
	}
	t.idempotent[e.Idempotency.ID] = append(all, e)
}

// idempotentEntry returns the committed entry with a sequence, if the entry has this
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
