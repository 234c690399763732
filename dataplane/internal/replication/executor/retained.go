package executor

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// readRetained reads old entries that were kept on disk for a learner, and passes them to the primary. It does not
// block.
func (e *Executor) readRetained(read replica.RetainedRead) {
	// finish waits for the executor, so that the entries' memory stays reserved while they are in its inbox.
	finish := func(run entry.Run) {
		e.Metrics.RetainedEntriesRead.Add(float64(len(run.Entries)))
		e.await(func(t replica.Time) {
			e.touch(replica.ExecutorGroupOf(read.Partition)).FinishRetainedRead(t, read, run)
		})
	}

	published := e.Published.load(read.Partition)
	e.Workers.Go(func() {
		if published == nil { // the replica is gone
			finish(entry.Run{})
			return
		}
		published.state.ReadRetained(read.Sequence, finish)
	})
}
