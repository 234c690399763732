package executor

import (
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

func TestSlowWALLimitsEntriesOfOtherNodes(t *testing.T) {
	t.Parallel()
	var d testDisk
	e := New(Config{InboxBytes: maxLargeBytes, WAL: &d, Metrics: metrics.NewCounters(metrics.NewRegistry(nil), nil)})
	large := &entry.Entry{Value: make([]byte, maxLargeBytes)}
	small := &entry.Entry{Value: make([]byte, 1<<10)}
	fill := func(with *entry.Entry) (bytes int) {
		for bytes < 1<<30 && e.admitMessage(&replica.Message{Entries: []*entry.Entry{with}}) {
			e.appendToWAL(&ownedGroup{output: replica.Output{Records: []entry.Record{{Entry: with}}}})
			bytes += len(with.Value)
		}
		return bytes
	}

	for range 2 {
		if got := fill(large); got != minUnsyncedBytes {
			t.Errorf("got %d bytes of large entries, want %d", got, minUnsyncedBytes)
		}
		if got := fill(small); got == 0 || got > maxLargeBytes {
			t.Errorf("got %d bytes of small entries, want up to %d", got, maxLargeBytes)
		}
		if !e.admitMessage(&replica.Message{}) {
			t.Error("a message without entries was dropped")
		}
		d.sync()
	}
}
