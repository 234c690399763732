package cluster

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

// movedAway is a change for mapAtEpoch: three other nodes have the partition.
func movedAway(c *partition.Configuration) {
	c.Primary = "n2"
	c.Learners = nil
	c.Replicas = []partition.Replica{{Node: "n2", Store: 2}, {Node: "n3", Store: 3}, {Node: "n4", Store: 4}}
}

// newDropper returns the client of n1, which is the primary in epoch 5, and counts the calls of the
// drop hook.
func newDropper(t *testing.T, hook DropHook) (c *Client, calls *int) {
	t.Helper()
	c = newPrimary(t)
	calls = new(int)
	go c.deliverMaps()
	c.redeliver()
	c.OnDrop(func(ctx context.Context, id partition.ID) error {
		*calls++
		return hook(ctx, id)
	})
	synctest.Wait()
	return c, calls
}

func dropAtOnce(context.Context, partition.ID) error { return nil }

func publishAndWait(c *Client, m *partition.Map) {
	c.publish(m)
	synctest.Wait()
}

// Each condition of OnDrop keeps the data. Once it is met, the hook is called.
func TestDropConditions(t *testing.T) {
	t.Parallel()
	role := func(set func(c *partition.Configuration, r []partition.Replica)) func(*Client, *partition.Map) {
		return func(_ *Client, m *partition.Map) { set(&m.Partitions[0], []partition.Replica{{Node: "n1", Store: 1}}) }
	}
	for name, keep := range map[string]func(c *Client, m *partition.Map){
		"this node is a learner":           role(func(c *partition.Configuration, r []partition.Replica) { c.Learners = r }),
		"this node is eligible":            role(func(c *partition.Configuration, r []partition.Replica) { c.Eligible = r }),
		"this node is unavailable":         role(func(c *partition.Configuration, r []partition.Replica) { c.Unavailable = r }),
		"there are too few other replicas": role(func(c *partition.Configuration, _ []partition.Replica) { c.Replicas = c.Replicas[:2] }),
		"the cluster has lost data":        role(func(c *partition.Configuration, _ []partition.Replica) { c.Lineage++ }),
		"the disk has data of a later epoch": func(c *Client, _ *partition.Map) {
			c.copies.mu.Lock()
			defer c.copies.mu.Unlock()
			c.copies.get(0).epoch = 7
		},
		"the coordinators have gone back to an old map": func(c *Client, m *partition.Map) { c.copies.keepUntilAfter(m.Version) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, calls := newDropper(t, dropAtOnce)

				m := mapAtEpoch(6, movedAway)
				keep(c, m)
				publishAndWait(c, m)
				if *calls > 0 {
					t.Error("the data was dropped")
				}

				publishAndWait(c, mapAtEpoch(7, movedAway))
				if *calls != 1 {
					t.Errorf("got %d calls after the next map, want 1", *calls)
				}

				publishAndWait(c, mapAtEpoch(8, movedAway))
				if *calls != 1 {
					t.Errorf("got %d calls after the data was dropped, want 1", *calls)
				}
			})
		})
	}
}

// A process that was replaced deletes nothing. The operator may still need its disk.
func TestReplacedProcessDropsNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, calls := newDropper(t, dropAtOnce)
		m := mapAtEpoch(6, movedAway)
		m.Nodes[0].IncarnationNumber = 2
		publishAndWait(c, m)
		if *calls > 0 {
			t.Error("the data was dropped")
		}
	})
}

// After a restart, the hook is called for the replicas on the store.
func TestDropAfterRestart(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		stored StoredReplica
		want   int
	}{
		"complete":                   {StoredReplica{Epoch: 5, Lineage: 7}, 1},
		"incomplete":                 {StoredReplica{}, 1},
		"of another lineage":         {StoredReplica{Epoch: 5, Lineage: 8}, 0},
		"of a later epoch":           {StoredReplica{Epoch: 7, Lineage: 7}, 0},
		"of a partition that is not": {StoredReplica{Partition: 3, Epoch: 5, Lineage: 7}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newPrimary(t)
				c.copies = localCopies{}
				c.copies.init([]StoredReplica{test.stored})
				c.publish(mapAtEpoch(6, movedAway))
				go c.deliverMaps()

				calls := 0
				c.OnDrop(func(context.Context, partition.ID) error { calls++; return nil })
				synctest.Wait()
				if calls != test.want {
					t.Errorf("got %d calls, want %d", calls, test.want)
				}
			})
		})
	}
}

// The hook waits for a function of Write that still reads the data.
func TestDropWaitsForWrite(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, calls := newDropper(t, dropAtOnce)

		proceed := make(chan bool)
		done := make(chan error)
		go func() {
			done <- c.Protocol().Write(t.Context(), partitionZero(t, c), func(context.Context, *Write) error {
				<-proceed
				return nil
			})
		}()
		synctest.Wait()

		publishAndWait(c, mapAtEpoch(6, movedAway))
		if *calls > 0 {
			t.Error("the data was dropped while a write used it")
		}

		close(proceed)
		if err := <-done; !errors.Is(err, ErrNotPrimary) {
			t.Errorf("got %v from Write, want ErrNotPrimary", err)
		}
		synctest.Wait()
		if *calls != 1 {
			t.Errorf("got %d calls after the write, want 1", *calls)
		}
	})
}

// A Write may have begun just before the map changed. Its function must not read what the hook has left.
func TestDropEndsLeadership(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, calls := newDropper(t, dropAtOnce)
		l, err := c.leaderships.refresh(0)
		if err != nil {
			t.Fatal(err)
		}

		c.current.Store(c.partitions.viewOf(mapAtEpoch(6, movedAway), c.current.Load())) // the first step of publish
		c.redeliver()
		synctest.Wait()
		if *calls != 1 {
			t.Fatalf("got %d calls, want 1", *calls)
		}

		called, err := l.write(t.Context(), takeoverWrite, func(context.Context, *Write) error { return nil })
		if called || !errors.Is(err, ErrNotPrimary) {
			t.Errorf("got %t, %v from a write after the drop, want ErrNotPrimary", called, err)
		}
	})
}

// A late hint of the primary may open a copy while the drop hook runs.
func TestCopyWaitsForDrop(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newPrimary(t)
		go c.deliverMaps()

		proceed := make(chan bool)
		running := ""
		run := func(name string) error {
			if running != "" {
				t.Errorf("the %s hook was called while the %s hook ran", name, running)
			}
			running = name
			<-proceed
			running = ""
			return nil
		}

		c.Protocol().OnCopy(func(context.Context, CopyEvent) error { return run("copy") })
		c.OnDrop(func(context.Context, partition.ID) error { return run("drop") })
		synctest.Wait()

		for epoch := partition.Epoch(6); epoch < 10; epoch += 2 {
			publishAndWait(c, mapAtEpoch(epoch, movedAway))
			publishAndWait(c, mapAtEpoch(epoch+1, movedBack))
		}

		c.hooks.copyOpened(n2, protocol.CopyHint{Kind: protocol.CopyOpened, Epoch: 9, Sequence: 1})
		synctest.Wait()
		for _, want := range []string{"drop", "copy"} {
			if running != want {
				t.Errorf("got the %q hook, want the %s hook", running, want)
			}
			proceed <- true
			synctest.Wait()
		}
	})
}

// movedBack is a change for mapAtEpoch: n1 is a learner again.
func movedBack(c *partition.Configuration) {
	movedAway(c)
	c.Learners = []partition.Replica{{Node: "n1", Store: 1}}
}

// While the hook runs, the node neither accepts writes nor requests a copy. It is called again if it
// fails, unless the node has a role by then.
func TestLearnerWaitsForDrop(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		result := make(chan error)
		c, calls := newDropper(t, func(ctx context.Context, _ partition.ID) error {
			err := <-result
			return errors.Join(err, ctx.Err())
		})

		publishAndWait(c, mapAtEpoch(6, movedAway))
		result <- errors.New("test")
		synctest.Sleep(time.Second)
		if *calls != 2 {
			t.Errorf("got %d calls after an error, want 2", *calls)
		}

		publishAndWait(c, mapAtEpoch(7, movedBack))
		if err := c.Protocol().Accept(partitionZero(t, c), 7); !errors.Is(err, ErrNotReplica) {
			t.Errorf("got %v from Accept during the hook, want ErrNotReplica", err)
		}
		if requests, _ := c.hooks.hints(); len(requests) > 0 {
			t.Errorf("got %v during the hook, want no request for a copy", requests)
		}

		result <- nil // the context is done
		synctest.Wait()
		if err := c.Protocol().Accept(partitionZero(t, c), 7); err != nil {
			t.Errorf("got %v from Accept after the hook, want nil", err)
		}
		if requests, _ := c.hooks.hints(); len(requests) != 1 {
			t.Errorf("got %v after the hook, want a request for a copy", requests)
		}

		synctest.Sleep(time.Minute)
		if *calls != 2 {
			t.Errorf("got %d calls, although the node is a learner, want 2", *calls)
		}
	})
}

// A partition may start empty on a node that still deletes its old data. No learner may copy that data.
func TestPrimaryOpensNoCopyDuringDrop(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		result := make(chan error)
		c, _ := newDropper(t, func(context.Context, partition.ID) error { return <-result })
		publishAndWait(c, mapAtEpoch(6, movedAway))
		publishAndWait(c, mapAtEpoch(9, func(c *partition.Configuration) {
			c.Lineage = 8
			c.Replicas = c.Replicas[:1]
		}))

		if _, open := c.leaderships.handleRequest(n3, copyRequested(9, 0)); open {
			t.Error("a copy was opened during the hook")
		}

		result <- nil
		synctest.Wait()
		if _, open := c.leaderships.handleRequest(n3, copyRequested(9, 0)); !open {
			t.Error("no copy was opened after the hook")
		}
	})
}
