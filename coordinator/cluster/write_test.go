package cluster_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
)

// stopNode closes a node's client and waits until the node is removed from its partitions.
func stopNode(t *testing.T, c, seenBy *cluster.Client) {
	t.Helper()
	_ = c.Close(t.Context())
	coordinatortest.Eventually(t, "the removal of "+string(c.NodeID()), func() bool { return len(seenBy.GetPartitionsForNode(c.NodeID())) == 0 })
}

// configWithNewDisk returns the configuration of a node that lost its disk.
func configWithNewDisk(g *coordinatortest.Group, n int) cluster.Config {
	c := config(g, n)
	c.Protocol.Store = partition.StoreID(900 + n)
	c.Protocol.Incarnation = partition.Incarnation{Number: 5, ID: 5}
	return c
}

// A write is acknowledged after a learner's hook has copied the data but before it has
// returned. The learner must have the write when it is in sync, and later when it is the
// primary.
func TestNewReplicaHasWritesDuringCopy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, nodes := newCluster(t)
		all := newApp(nodes...)
		stopNode(t, nodes[2], nodes[0])
		all.putEventually(t, "before", "1", "n3")

		n3 := all.add(join(t, configWithNewDisk(g, 3)))
		p, err := nodes[0].GetPartition("during")
		if err != nil {
			t.Fatal(err)
		}

		copied := make(chan bool)
		proceed := make(chan bool)
		var once sync.Once
		all.copyFromPrimary(n3)
		n3.c.Protocol().OnCopy(func(_ context.Context, e cluster.CopyEvent) error { // called after the first hook
			if e.Partition == p.Number {
				once.Do(func() { close(copied) })
				<-proceed
			}
			return nil
		})

		<-copied
		all.putEventually(t, "during", "2")
		close(proceed)
		coordinatortest.Eventually(t, "n3 to be in sync again", func() bool { return len(nodes[0].GetPartitionsForNode("n3")) == 8 })

		// Only n3 remains, so it must serve both writes from its own copy.
		_ = nodes[0].Close(t.Context())
		_ = nodes[1].Close(t.Context())
		coordinatortest.Eventually(t, "n3 to be primary", func() bool {
			p, err := n3.c.GetPartition("during")
			return err == nil && n3.c.IsPrimary(p)
		})

		for key, want := range map[string]string{"before": "1", "during": "2"} {
			if got := n3.get(key); got != want {
				t.Errorf("n3 has %q = %q, want the acknowledged %q", key, got, want)
			}
		}
	})
}

// A write that started before the learner's request does not go to the learner. The copy
// must not open before this write has ended. Later writes go to the learner.
func TestCopyOpensAfterEarlierWrites(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, nodes := newCluster(t)
		all := newApp(nodes...)
		stopNode(t, nodes[2], nodes[0])
		p, err := nodes[0].GetPartition("k")
		if err != nil {
			t.Fatal(err)
		}
		primary := all.at(primaryOf(t, nodes[:2], p.Number).NodeID())
		if p, err = primary.c.GetPartition("k"); err != nil {
			t.Fatal(err)
		}

		started := make(chan uint64)
		proceed := make(chan bool)
		ended := make(chan error)
		go func() {
			ended <- primary.c.Protocol().Write(t.Context(), p, func(_ context.Context, w *cluster.Write) error {
				defer func() { <-proceed }()
				started <- w.Sequence
				return primary.store(p.Number, w.Epoch, "k", stored{w.Sequence, "early"})
			})
		}()
		early := <-started

		n3 := all.add(join(t, configWithNewDisk(g, 3)))
		called := make(chan cluster.CopyEvent, 100)
		n3.c.Protocol().OnCopy(func(_ context.Context, e cluster.CopyEvent) error {
			called <- e
			return nil
		})

		coordinatortest.Eventually(t, "new writes to go to the learner", func() bool {
			var targets []*cluster.Node
			now, err := primary.c.GetPartitionByID(p.Number)
			if err == nil {
				err = primary.c.Protocol().Write(t.Context(), now, func(_ context.Context, w *cluster.Write) error {
					targets = w.Targets()
					return nil
				})
			}
			return err == nil && slices.Contains(names(targets), "n3")
		})

		coordinatortest.Eventually(t, "the other partitions", func() bool { return len(nodes[0].GetPartitionsForNode("n3")) == 7 })
		for len(called) > 0 {
			if e := <-called; e.Partition == p.Number {
				t.Fatal("the copy opened while an earlier write was open")
			}
		}

		close(proceed)
		if err := <-ended; err != nil {
			t.Fatalf("got %v because of a new learner, want nil", err)
		}
		for e := range called {
			if e.Partition != p.Number {
				continue
			}
			if e.Sequence <= early {
				t.Errorf("got copy %d, want a higher sequence than the earlier write %d", e.Sequence, early)
			}
			break
		}
		coordinatortest.Eventually(t, "the last partition", func() bool { return len(nodes[0].GetPartitionsForNode("n3")) == 8 })
	})
}

// A replica fails a write. The write is acknowledged only when the map does not name that
// replica any more. Until then, no other write starts.
func TestFailedReplicaIsRemovedBeforeAck(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, nodes := newCluster(t)
		all := newApp(nodes...)
		for _, c := range nodes {
			all.copyFromPrimary(all.at(c.NodeID()))
		}

		p, err := nodes[0].GetPartition("k")
		if err != nil {
			t.Fatal(err)
		}
		primary := all.at(primaryOf(t, nodes, p.Number).NodeID())
		failed := primary.c.GetReplicas(p)[0].ID

		g.Stop(g.IDs...) // now the replica cannot be removed
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		if err := all.put(ctx, primary, "k", "1", failed); !errors.Is(err, cluster.ErrOutcomeUnknown) || !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("got %v while %s is in sync without the write, want an unknown outcome", err, failed)
		}

		other := "other" // another key of the same partition
		for partition.OfString(other, len(primary.c.Map().Partitions)) != p.Number {
			other += "x"
		}
		ctx, cancel = context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		if err := all.put(ctx, primary, other, "1"); err == nil || errors.Is(err, cluster.ErrOutcomeUnknown) {
			t.Errorf("second write: got %v, want it not to start", err)
		}

		g.Start()
		all.putEventually(t, "k", "2", failed)
		now, err := primary.c.GetPartitionByID(p.Number)
		if err != nil || now.Epoch == p.Epoch {
			t.Errorf("acknowledged in epoch %d, %v, want a later epoch", now.Epoch, err)
		}

		coordinatortest.Eventually(t, string(failed)+" to be in sync again", func() bool {
			now, err := primary.c.GetPartitionByID(p.Number)
			return err == nil && len(now.Configuration.Replicas) == 3
		})
		if got := all.at(failed).get("k"); got != "2" {
			t.Errorf("%s is in sync with %q, want 2", failed, got)
		}
	})
}

// A learner that fails a write does not delay the write, and copies again.
func TestFailedLearnerRestartsCopy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, nodes := newCluster(t)
		all := newApp(nodes...)
		stopNode(t, nodes[2], nodes[0])
		n3 := all.add(join(t, configWithNewDisk(g, 3)))
		p, err := nodes[0].GetPartition("k")
		if err != nil {
			t.Fatal(err)
		}

		called := make(chan cluster.CopyEvent, 100)
		n3.c.Protocol().OnCopy(func(ctx context.Context, e cluster.CopyEvent) error {
			if e.Partition != p.Number {
				return nil
			}
			called <- e
			<-ctx.Done() // the context of an invalid copy is cancelled
			return ctx.Err()
		})

		first := <-called
		begin := time.Now()
		all.putEventually(t, "k", "1", "n3")
		if took := time.Since(begin); took > 5*time.Second {
			t.Errorf("the write took %v because of a learner, want less than 5s", took)
		}

		second := <-called
		if second.Sequence <= first.Sequence {
			t.Errorf("got copy %d after copy %d, want a higher one", second.Sequence, first.Sequence)
		}
	})
}

// Sequences order all writes of a partition, across all primaries.
func TestSequencesGrowAcrossPrimaries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		p, err := nodes[0].GetPartition("k")
		if err != nil {
			t.Fatal(err)
		}

		var last uint64
		for turn := range 6 {
			primary := nodes[0]
			coordinatortest.Eventually(t, "a write", func() bool {
				for _, c := range nodes {
					now, err := c.GetPartitionByID(p.Number)
					if err != nil {
						t.Fatal(err)
					}
					err = c.Protocol().Write(t.Context(), now, func(_ context.Context, w *cluster.Write) error {
						if w.Sequence <= last {
							t.Errorf("%s in epoch %d: got sequence %d after %d", c.NodeID(), w.Epoch, w.Sequence, last)
						}
						last = w.Sequence
						return nil
					})
					if err == nil {
						primary = c
						return true
					}
				}
				return false
			})

			now, err := primary.GetPartitionByID(p.Number)
			if err != nil {
				t.Fatal(err)
			}
			next := primary.NodeID() // the same primary, in a higher epoch
			if turn%2 == 0 {
				next = primary.GetReplicas(now)[turn/2%2].ID
			}
			change := withPrimary(now, next)
			coordinatortest.Eventually(t, "the next epoch", func() bool {
				cluster.Propose(primary, change)
				later, err := primary.GetPartitionByID(p.Number)
				return err == nil && later.Epoch > now.Epoch
			})
		}
	})
}

// withPrimary returns the change that makes another replica the primary.
func withPrimary(p *cluster.Partition, id partition.NodeID) partition.Change {
	return partition.Change{Partition: p.Number, Epoch: p.Epoch, Primary: id, Replicas: p.Configuration.Replicas, Reason: "test"}
}
