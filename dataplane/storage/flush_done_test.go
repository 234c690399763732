package storage

import (
	"testing"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// When the log has waited for disk space, the records of many flushes are synced at once. The log must not keep the
// entries of any of them.
func TestNoFlushIsForgotten(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	flush := func() {
		t.Helper()
		f.write(1, f.CreatePartition(1, lineage), put(1, "a", "x"))
		if err := f.flush(1, true); err != nil || !f.writer.barrier() {
			t.Fatal("not flushed:", err)
		}
	}
	called, resume := make(chan struct{}, 10), make(chan struct{})
	f.SetOnFlushed(func(partition.ID, uint64) { called <- struct{}{}; <-resume })
	flush()
	<-called // the flusher is busy
	for range 16_384 {
		f.notifyFlushDone(flushDone{id: 2})
	}
	flush()
	close(resume)
	waittest.Eventually(t, "all entries are flushed", func() bool {
		entries, _ := f.retention.unflushedEntries(1)
		return len(entries) == 0
	})
}
