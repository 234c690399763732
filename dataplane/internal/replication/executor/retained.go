package executor

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// readRetained reads retained entries for a learner on another goroutine, and passes them to the primary.
func (e *Executor) readRetained(read replica.RetainedRead) {
	// finish waits for the executor, so that the entries' memory stays reserved while they are in its inbox.
	finish := func(run entry.Run) {
		e.Metrics.RetainedEntriesRead.Add(float64(len(run.Entries)))
		e.ask(func(t replica.Time) bool {
			e.touch(replica.ExecutorGroupOf(read.Partition)).FinishRetainedRead(t, read, run)
			return true
		})
	}

	published := e.Published.load(read.Partition)
	e.Workers.Go(func() {
		if published == nil {
			finish(entry.Run{})
			return
		}
		published.state.ReadRetained(read.Sequence, finish)
	})
}
