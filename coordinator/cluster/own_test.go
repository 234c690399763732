package cluster_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
)

// own makes a node the owner of a partition.
func own(ctx context.Context, t *testing.T, c *cluster.Client, id partition.ID) *cluster.Ownership {
	t.Helper()
	ctx, cancel := context.WithCancelCause(ctx)
	timeout := time.AfterFunc(coordinatortest.Timeout, func() { cancel(context.DeadlineExceeded) })
	o, err := c.Own(ctx, partitionOf(t, c, id))
	timeout.Stop()
	if err != nil {
		t.Fatal(err)
	}
	return o
}

func partitionOf(t *testing.T, c *cluster.Client, id partition.ID) *cluster.Partition {
	t.Helper()
	p, err := c.GetPartitionByID(id)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// othersOf returns the nodes that are not the given one.
func othersOf(nodes []*cluster.Client, c *cluster.Client) []*cluster.Client {
	return slices.DeleteFunc(slices.Clone(nodes), func(other *cluster.Client) bool { return other == c })
}

func TestOwnerIsPrimaryAndAlone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		primary := primaryOf(t, nodes, 0)
		others := othersOf(nodes, primary)

		first := own(t.Context(), t, primary, 0)
		if first.Context().Err() != nil {
			t.Errorf("the new ownership has ended: %v", context.Cause(first.Context()))
		}
		if first.Token() == 0 {
			t.Error("got token 0, want a higher one")
		}
		if got := first.Partition(); got != 0 {
			t.Errorf("got an ownership of %v, want partition-0", got)
		}

		short, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		if _, err := others[0].Own(short, partitionOf(t, others[0], 0)); !errors.Is(err, context.DeadlineExceeded) ||
			!strings.Contains(err.Error(), string(primary.NodeID())+" is the primary") {
			t.Errorf("own at a secondary: got %v, want a timeout that names the primary", err)
		}
		if _, err := primary.Own(short, partitionOf(t, primary, 0)); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("own twice: got %v, want a timeout", err)
		}

		first.Release()
		first.Release()
		if cause := context.Cause(first.Context()); first.Context().Err() == nil || cause == nil {
			t.Error("the context of a released ownership is not cancelled")
		}

		second := own(t.Context(), t, primary, 0)
		if second.Token() <= first.Token() {
			t.Errorf("got token %d after %d, want a higher one", second.Token(), first.Token())
		}
	})
}

// The next owner begins after the lease of the first one, which is cut off from the coordinators.
func TestOwnershipPassesToNextPrimary(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, nodes := newCluster(t)
		primary := primaryOf(t, nodes, 0)
		others := othersOf(nodes, primary)
		first := own(t.Context(), t, primary, 0)

		for _, id := range g.IDs {
			g.Network.CutBoth(string(primary.NodeID()), id)
		}
		next := make(chan *cluster.Ownership, len(others))
		for _, c := range others {
			go func() {
				if o, err := c.Own(t.Context(), partitionOf(t, c, 0)); err == nil {
					if first.Context().Err() == nil {
						t.Error("two nodes own the partition")
					}
					next <- o
				}
			}()
		}

		select {
		case o := <-next:
			if o.Token() <= first.Token() {
				t.Errorf("got token %d after %d, want a higher one", o.Token(), first.Token())
			}
		case <-time.After(coordinatortest.Timeout):
			t.Fatal("no other node became the owner")
		}
		if cause := context.Cause(first.Context()); !errors.Is(cause, cluster.ErrLeaseExpired) {
			t.Errorf("the first ownership ended with %v, want %v", cause, cluster.ErrLeaseExpired)
		}
	})
}

func TestLeaseSurvivesElections(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, nodes := newCluster(t)
		primary := primaryOf(t, nodes, 0)
		o := own(t.Context(), t, primary, 0)
		for range 2 {
			id := g.Leader().ID()
			g.Stop(id)
			g.Leader()
			g.Start(id)
		}
		held := time.Now()
		coordinatortest.Eventually(t, "a lease that is older than one", func() bool { return time.Since(held) > 4*time.Second })
		if err := o.Context().Err(); err != nil {
			t.Errorf("the ownership ended: %v", context.Cause(o.Context()))
		}
	})
}

// Work that continues after the context is done keeps the partition until it calls Release.
func TestNextOwnerWaitsForWork(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		primary := primaryOf(t, nodes, 0)
		for name, end := range map[string]func(cancel func()){
			"its context is cancelled": func(cancel func()) { cancel() },
		} {
			ctx, cancel := context.WithCancel(t.Context())
			o := own(ctx, t, primary, 0)
			end(cancel)
			<-o.Context().Done()

			short, stop := context.WithTimeout(t.Context(), time.Second)
			if _, err := primary.Own(short, partitionOf(t, primary, 0)); err == nil {
				t.Errorf("%s: the next owner began before Release", name)
			}
			stop()

			o.Release()
			own(t.Context(), t, primary, 0).Release()
		}
	})
}

func TestLeaveHandsOwnershipOver(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		primary := primaryOf(t, nodes, 0)
		others := othersOf(nodes, primary)

		first := own(t.Context(), t, primary, 0)
		working := make(chan struct{})
		go func() {
			<-first.Context().Done()
			close(working)
			first.Release()
		}()

		ctx, cancel := context.WithTimeout(t.Context(), coordinatortest.Timeout)
		defer cancel()
		if err := primary.Leave(ctx); err != nil {
			t.Error(err)
		}
		<-working

		coordinatortest.Eventually(t, "another primary", func() bool {
			for _, c := range others {
				if c.IsPrimary(partitionOf(t, c, 0)) {
					return true
				}
			}
			return false
		})

		next := primaryOf(t, others, 0)
		began := time.Now()
		own(t.Context(), t, next, 0)
		t.Logf("the next owner waited for %v", time.Since(began))
	})
}

// While the disk of a leading coordinator hangs, nothing can be decided. So it must not keep leases
// alive for long: another one leads, or the ownerships end.
func TestLeasesWhileDisksHang(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Start()
		var nodes []*cluster.Client
		for n := 1; n <= 3; n++ {
			nodes = append(nodes, join(t, config(g, n)))
		}
		waitPlaced(t, nodes...)

		o := own(t.Context(), t, primaryOf(t, nodes, 0), 0)
		defer o.Release()

		first := g.Leader().ID()
		g.Disk(first).Stall()
		held := time.Now()
		coordinatortest.Eventually(t, "a lease that another leader has renewed", func() bool { return time.Since(held) > 4*time.Second })
		if err := o.Context().Err(); err != nil {
			t.Errorf("the ownership ended with the first leader: %v", context.Cause(o.Context()))
		}

		g.Disk(first).Repair()
		for _, id := range g.IDs {
			g.Disk(id).Stall()
			defer g.Disk(id).Repair()
		}
		coordinatortest.Eventually(t, "the end of the ownership", func() bool { return o.Context().Err() != nil })
		if cause := context.Cause(o.Context()); !errors.Is(cause, cluster.ErrLeaseExpired) {
			t.Errorf("ended with %v, want %v", cause, cluster.ErrLeaseExpired)
		}
	})
}
