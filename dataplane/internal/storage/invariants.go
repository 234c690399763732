package storage

import (
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/invariant"
)

// truncation describes a WAL truncation in the message of a failed assertion. Its fields are indexes of batches.
type truncation struct {
	before, lastSynced, firstUnflushed uint64
}

// String implements fmt.Stringer.
func (t truncation) String() string {
	return fmt.Sprintf("truncating the WAL before batch %d; synced up to batch %d; unflushed entries from batch %d on",
		t.before, t.lastSynced, t.firstUnflushed)
}

// assertMayTruncate checks that recovery will not need the WAL before a batch. Unlike firstNeeded, which chose that
// batch, it does not rely on the order of a partition's spans.
func (r *retention) assertMayTruncate(before, lastSynced uint64) {
	if !invariant.Enabled {
		return
	}

	t := truncation{before: before, lastSynced: lastSynced, firstUnflushed: lastSynced + 1}
	r.mu.Lock()
	for _, u := range r.unflushed {
		for _, span := range u.spans {
			t.firstUnflushed = min(t.firstUnflushed, span.segment)
		}
	}
	r.mu.Unlock()

	invariant.Assert(before <= lastSynced, "a truncated WAL begins with a synced checkpoint", t)
	invariant.Assert(before <= t.firstUnflushed, "the WAL keeps every unflushed entry", t)
}
