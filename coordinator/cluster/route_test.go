package cluster_test

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
)

// Every server finds the primary of a key. Only the primary accepts the forwarded request, and only
// the process that it names. None of this needs the coordinators.
func TestRoute(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, nodes := newCluster(t)
		g.Stop(g.IDs...)
		coordinatortest.Eventually(t, "the client to notice", func() bool { return nodes[0].Status().Leader == "" })
		p, err := nodes[0].GetPartition("key")
		if err != nil {
			t.Fatal(err)
		}

		for _, sender := range nodes {
			route, err := sender.Protocol().Route(t.Context(), "key", "")
			if err != nil {
				t.Fatalf("%s: %v", sender.NodeID(), err)
			}
			if want := p.Configuration.Primary; route.Node.ID != want {
				t.Fatalf("%s: got a route to %s, want the primary %s", sender.NodeID(), route.Node.ID, want)
			}
			if want := sender.NodeID() == route.Node.ID; route.Local != want {
				t.Fatalf("%s: Local = %t, want %t", sender.NodeID(), route.Local, want)
			}
			if route.Partition.Number != p.Number {
				t.Fatalf("%s: got a route for %v, want %v", sender.NodeID(), route.Partition.Number, p.Number)
			}

			restarted := *route.Node
			restarted.IncarnationID++
			later := cluster.Route{Partition: route.Partition, Node: &restarted}
			for _, receiver := range nodes {
				want := cluster.ErrMisdirected
				self := receiver.NodeID() == route.Node.ID
				if self {
					want = nil
				}
				if got, err := receiver.Protocol().Route(t.Context(), "key", route.String()); !errors.Is(err, want) || got.Local != self {
					t.Errorf("%s accepts a request for %s: got %+v, %v, want %v", receiver.NodeID(), route, got, err, want)
				}
				if err := receiver.Protocol().CheckReceiver(cluster.Receiver(route.Node)); !errors.Is(err, want) {
					t.Errorf("%s receives a message for %s: got %v, want %v", receiver.NodeID(), route.Node.ID, err, want)
				}
				if _, err := receiver.Protocol().Route(t.Context(), "key", later.String()); !errors.Is(err, cluster.ErrMisdirected) {
					t.Errorf("%s accepts a request for %s: got %v, want ErrMisdirected", receiver.NodeID(), later, err)
				}
			}
		}

		for _, c := range nodes {
			self, _ := c.Self()
			own := cluster.Route{Partition: p, Node: self}
			if _, err := c.Protocol().Route(t.Context(), "key", own.String()); c.IsPrimary(p) != (err == nil) ||
				(err != nil && !errors.Is(err, cluster.ErrNotPrimary)) {
				t.Errorf("%s is the primary: %t; got %v", c.NodeID(), c.IsPrimary(p), err)
			}
			for _, malformed := range []string{"/", "x", cluster.Receiver(self), cluster.Receiver(self) + "/", cluster.Receiver(self) + "/-1"} {
				if _, err := c.Protocol().Route(t.Context(), "key", malformed); !errors.Is(err, cluster.ErrMisdirected) {
					t.Errorf("%q: got %v, want ErrMisdirected", malformed, err)
				}
			}
		}
	})
}
