//go:build !noassertions

package storage

import (
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/invariant"
)

func TestAssertionsStopEarlyTruncation(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	f.CreatePartition(1, lineage)

	// The entry is never applied, so it cannot be flushed. A new segment follows it.
	synced := make(chan struct{})
	f.Append([]entry.Record{{Partition: 1, Lineage: lineage, Entry: put(1, "k", "v")}}, func() { close(synced) })
	<-synced
	f.writer.append(appendRequest{internal: &record{kind: idleRecord}, newSegment: true})
	if !f.writer.barrier() {
		t.Fatal("the WAL has failed")
	}

	for rule, before := range map[string]uint64{
		"every unflushed entry": f.retention.lastSegment(),
		"synced checkpoint":     f.wal.LastIndex() + 1000,
	} {
		if got := invariant.Catch(func() { f.flusher.truncateBefore(before) }); !strings.Contains(got, rule) {
			t.Errorf("truncation before batch %d: got a violation of %q, want one of %q", before, got, rule)
		}
	}
}
