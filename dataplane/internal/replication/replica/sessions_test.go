package replica

import (
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

const sessionCheckInterval = 10 * time.Second

// clusterWithSessions returns a cluster that has applied a request of n1 and one of n4, which has no replica.
func clusterWithSessions(t *testing.T, v partition.ClusterVersion) *cluster {
	t.Helper()
	c := newCluster(t, 4)
	c.waitUntilServing("n1")
	c.editMap(func(m *partition.Map) { m.ClusterVersion = v })

	for _, id := range []partition.NodeID{"n1", "n4"} {
		op := c.operation(string(id), Put, "a", "value")
		op.Request = entry.RequestID{Origin: c.nodes[id].self.Store, Counter: 1}
		c.ask(op, Done)
	}
	return c
}

func (c *cluster) editMap(edit func(*partition.Map)) {
	m := *c.m
	edit(&m)
	c.m = &m
	c.publish(m.Partitions[0])
}

func (c *cluster) wantSessions(nodes ...partition.NodeID) {
	c.t.Helper()
	var want []partition.StoreID
	for _, id := range nodes {
		want = append(want, c.nodes[id].self.Store)
	}
	for _, id := range []partition.NodeID{"n1", "n2", "n3"} {
		if got := c.nodes[id].state.Origins(); !slices.Equal(got, want) {
			c.t.Errorf("%s has the sessions of %v, want %v", id, got, want)
		}
	}
}

func removeN4(m *partition.Map) { m.Nodes = m.Nodes[:3] }

func TestSessionOfDepartedStoreEnds(t *testing.T) { // Q3
	t.Parallel()
	c := clusterWithSessions(t, partition.ClusterVersion5)
	c.advance(3*sessionCheckInterval - time.Second)
	c.wantSessions("n1", "n4")

	c.editMap(removeN4)
	c.advance(sessionCheckInterval)
	c.wantSessions("n1", "n4") // a request of n4 may still be open

	c.advance(sessionCheckInterval + time.Second)
	c.wantSessions("n1")
}

func TestSessionStaysIfItsStoreWasBackInTheMap(t *testing.T) { // Q3
	t.Parallel()
	c := clusterWithSessions(t, partition.ClusterVersion5)
	all := c.m.Nodes

	for range 8 {
		c.editMap(removeN4)
		c.advance(sessionCheckInterval / 2)
		c.editMap(func(m *partition.Map) { m.Nodes = all })
	}
	c.wantSessions("n1", "n4")
}

func TestSessionsEndOnlyFromClusterVersion5(t *testing.T) { // Q3
	t.Parallel()
	c := clusterWithSessions(t, partition.ClusterVersion4)
	c.editMap(removeN4)
	last := c.nodes["n1"].state.applied
	c.advance(3 * sessionCheckInterval)
	if got := c.nodes["n1"].state.applied; got != last {
		t.Errorf("the log has grown from %v to %v at cluster version 4", last, got)
	}

	c.editMap(func(m *partition.Map) { m.ClusterVersion = partition.ClusterVersion5 })
	c.advance(sessionCheckInterval + time.Second)
	c.wantSessions("n1")
}
