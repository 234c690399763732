package replica

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

// A primary evaluates each write against its newest state, which includes the entries that are not yet committed (W1).
// Without this index, two conditional writes could both succeed, and a retry could be logged twice (Q1, Q2).

// uncommittedIndex indexes a primary's uncommitted entries by key, request ID and idempotency key.
type uncommittedIndex struct {
	uncommitted            map[string]*entry.Entry // the newest entry of each key
	uncommittedRequests    map[entry.RequestID]*entry.Entry
	uncommittedIdempotency map[entry.IdempotencyID]*entry.Entry
	unindexedUpTo          uint64 // entries up to this one are in none of the maps
	// lastDelete is the last indexed entry that removes a value. It serves as the version of absent keys (X11).
	lastDelete uint64
}

func (x *uncommittedIndex) hasIndexedEntries() bool {
	return len(x.uncommitted)+len(x.uncommittedRequests)+len(x.uncommittedIdempotency) > 0
}

// indexUncommitted indexes all uncommitted entries of the log.
func (r *replica) indexUncommitted() {
	r.uncommitted = map[string]*entry.Entry{}
	r.uncommittedRequests = map[entry.RequestID]*entry.Entry{}
	r.uncommittedIdempotency = nil
	r.unindexedUpTo = r.committed

	for s := r.committed + 1; ; s++ {
		e := r.log.at(s)
		if e == nil {
			return
		}
		r.indexEntry(e)
	}
}

func (r *replica) indexEntry(e *entry.Entry) {
	for i := range e.WriteCount() {
		w := e.Write(i)
		r.uncommitted[w.KeyString()] = w
		if w.Kind == entry.Delete && w.Existed {
			r.lastDelete = e.Sequence
		}
	}

	if !e.Request.IsZero() {
		r.uncommittedRequests[e.Request] = e
	}
	r.indexIdempotency(e)
}

// unindexUpTo removes the entries up to sequence, which are committed and applied now.
func (r *replica) unindexUpTo(sequence uint64) {
	for s := sequence; s > r.unindexedUpTo && r.hasIndexedEntries(); s-- {
		e := r.log.at(s)
		if e == nil {
			break
		}

		// A key stays in the index if a later entry has written it again.
		for i := range e.WriteCount() {
			if w := e.Write(i); r.uncommitted[string(w.Key)] == w {
				delete(r.uncommitted, string(w.Key))
			}
		}
		if r.uncommittedRequests[e.Request] == e {
			delete(r.uncommittedRequests, e.Request)
		}
		r.unindexIdempotency(e)
	}
	r.unindexedUpTo = sequence
}

func (r *replica) indexIdempotency(e *entry.Entry) {
	if e.Idempotency != nil {
		if r.uncommittedIdempotency == nil {
			r.uncommittedIdempotency = map[entry.IdempotencyID]*entry.Entry{}
		}
		r.uncommittedIdempotency[e.Idempotency.ID] = e
	}
}

func (r *replica) unindexIdempotency(e *entry.Entry) {
	if e.Idempotency != nil && r.uncommittedIdempotency[e.Idempotency.ID] == e {
		delete(r.uncommittedIdempotency, e.Idempotency.ID)
	}
}
