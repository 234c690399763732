package cluster_test

import (
	"bytes"
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
)

// logBuffer collects what a client logs.
type logBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *logBuffer) has(text string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Contains(l.b.String(), text)
}

func TestNothingToCopyIsPromotedWithoutHook(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, nodes := newCluster(t)
		stopNode(t, nodes[2], nodes[0])
		var log logBuffer
		c := configWithNewDisk(g, 3)
		c.NothingToCopy = true
		c.Logger = slog.New(slog.NewTextHandler(&log, nil))
		join(t, c)
		coordinatortest.Eventually(t, "n3 to be in sync", func() bool { return len(nodes[0].GetPartitionsForNode("n3")) == 8 })
		if !log.has("nothing to copy") {
			t.Error("got no log line about Config.NothingToCopy")
		}
	})
}

// An application may register its first hook late. Until then, its node stays a learner, and the
// client logs a warning. The node cannot promote itself.
func TestLearnerWithoutHooksIsNotPromoted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, nodes := newCluster(t)
		stopNode(t, nodes[2], nodes[0])

		var log logBuffer
		c := configWithNewDisk(g, 3)
		c.Logger = slog.New(slog.NewTextHandler(&log, nil))
		n3 := join(t, c)

		coordinatortest.Eventually(t, "the warning", func() bool {
			for i := range n3.Map().Partitions { // the coordinators must ignore a proposal in the primary's name
				p := &n3.Map().Partitions[i]
				self, _ := n3.Self()
				cluster.Propose(n3, partition.Change{
					Partition: p.ID, Epoch: p.Epoch, Primary: p.Primary, Proposer: p.Primary, Reason: "test",
					Replicas: append(slices.Clone(p.Replicas), partition.Replica{Node: "n3", Store: self.Store}),
					Promoted: []partition.Promoted{{Node: "n3", Incarnation: self.Incarnation()}},
				})
			}
			time.Sleep(100 * time.Millisecond) //nolint:forbidigo // virtual time; each round of proposals costs a write of Raft's log
			return log.has("stays a learner")
		})
		if got := len(nodes[0].GetPartitionsForNode("n3")); got != 0 {
			t.Errorf("n3 is in sync in %d partitions without a copy, want 0", got)
		}

		copyNothing(n3)
		coordinatortest.Eventually(t, "n3 to be in sync", func() bool { return len(nodes[0].GetPartitionsForNode("n3")) == 8 })
	})
}

// If the primary changes during a copy, the hook is called again to copy from the new
// primary. The new copy has a higher sequence.
func TestCopyRestartsWithNewPrimary(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, nodes := newCluster(t)
		for _, c := range nodes[:2] {
			copyNothing(c)
		}
		stopNode(t, nodes[2], nodes[0])
		n3 := join(t, configWithNewDisk(g, 3))
		p, err := nodes[0].GetPartition("k")
		if err != nil {
			t.Fatal(err)
		}

		calls := make(chan cluster.CopyEvent, 100)
		n3.Protocol().OnCopy(func(ctx context.Context, e cluster.CopyEvent) error {
			if e.Partition != p.Number {
				return nil
			}
			calls <- e
			<-ctx.Done()
			return nil // this result must not count for the next copy
		})
		first := <-calls

		old := primaryOf(t, nodes[:2], p.Number)
		now, err := old.GetPartitionByID(p.Number)
		if err != nil {
			t.Fatal(err)
		}
		change := withPrimary(now, old.GetReplicas(now)[0].ID)
		coordinatortest.Eventually(t, "the new primary", func() bool {
			cluster.Propose(old, change)
			later, err := old.GetPartitionByID(p.Number)
			return err == nil && later.Epoch > now.Epoch
		})

		second := <-calls
		if second.CopyFrom.ID == first.CopyFrom.ID {
			t.Errorf("got both copies from %s, want the second from the new primary", first.CopyFrom.ID)
		}
		if second.Sequence <= first.Sequence {
			t.Errorf("got sequence %d after %d, want a higher one", second.Sequence, first.Sequence)
		}
		if second.Epoch <= first.Epoch {
			t.Errorf("got epoch %d after %d, want a higher one", second.Epoch, first.Epoch)
		}
		if later, err := nodes[0].GetPartitionByID(p.Number); err != nil || slices.Contains(names(nodes[0].GetReplicas(later)), "n3") {
			t.Errorf("n3 is in sync without a copy, or %v", err)
		}
	})
}
