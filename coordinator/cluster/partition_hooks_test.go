package cluster

import (
	"context"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

// The primary may open another copy while a hook still makes the last one. The result of that hook
// must not count for the new copy, which may lack writes.
func TestOutdatedHookDoesNotCount(t *testing.T) {
	t.Parallel()
	c := newPrimary(t)
	defer func() {
		c.cancel()
		c.hooks.waitDone()
	}()

	m := smallMap()
	learner := &m.Partitions[0]
	learner.Learners = learner.Replicas[:1]
	learner.Replicas = learner.Replicas[1:]
	learner.Primary = "n2"
	c.current.Store(c.partitions.viewOf(m, &view{m: &partition.Map{}}))

	calls := make(chan uint64)
	release := make(chan struct{})
	c.Protocol().OnCopy(func(_ context.Context, e CopyEvent) error {
		calls <- e.Sequence
		<-release
		return nil
	})

	c.hooks.handleMap(m)
	primary := protocol.IncarnationOf(&m.Nodes[1])
	open := func(sequence uint64) {
		c.hooks.copyOpened(primary, protocol.CopyHint{Kind: protocol.CopyOpened, Partition: 0, Epoch: 1, Sequence: sequence})
	}

	open(1)
	if got := <-calls; got != 1 {
		t.Errorf("the first call has sequence %d, want 1", got)
	}

	open(2)
	release <- struct{}{} // the first call returns nil
	select {
	case got := <-calls:
		if got != 2 {
			t.Errorf("the second call has sequence %d, want 2", got)
		}
	case <-time.After(time.Minute):
		t.Fatal("the new copy counts as finished before the hook has made it")
	}
	close(release)
}
