package request

import (
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// expiredBackend looks up all keys of a batch, and then finds that its lease has expired.
type expiredBackend struct {
	scriptedBackend
	lookups int
}

func (b *expiredBackend) ReadBatch(ops []*replica.Operation, _ []replica.Response) (served int, isRefused bool) {
	b.lookups += len(ops)
	return 0, true
}

func TestExpiredLeaseWastesFewLookups(t *testing.T) {
	t.Parallel()
	b := new(expiredBackend)
	s, err := New(Options{Backend: b})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)

	const reads = 128
	results := 0
	get := &replica.Operation{Action: replica.Get}
	s.ReadEach(reads, func(int) *replica.Operation { return get }, func(int, *replica.Response) { results++ })
	if limit := 2*reads + replica.MaxBatchReads; results != reads || b.lookups > limit {
		t.Errorf("got %d results from %d lookups, want %d from at most %d", results, b.lookups, reads, limit)
	}
}
