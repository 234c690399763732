package cluster_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
)

// incarnationLog records which incarnations of a node the map has named, in order.
type incarnationLog struct {
	mu   sync.Mutex
	list []partition.IncarnationID
}

func (l *incarnationLog) record(m *partition.Map) {
	l.mu.Lock()
	defer l.mu.Unlock()
	n, known := m.Node("n1")
	if known && (len(l.list) == 0 || l.list[len(l.list)-1] != n.IncarnationID) {
		l.list = append(l.list, n.IncarnationID)
	}
}

func (l *incarnationLog) want(t *testing.T, when string, want ...partition.IncarnationID) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	if !slices.Equal(l.list, want) {
		t.Errorf("%s, the map had incarnations %v of n1, want %v", when, l.list, want)
	}
}

// Two processes run with the same node ID, and both stay alive. The second is rejected while the
// coordinators hear the first. Whichever is cut off for a while, they never take turns.
func TestProcessesWithSameIDDoNotAlternate(t *testing.T) {
	t.Parallel()
	for name, configure := range map[string]func(c *cluster.Config, start int){
		"copies of an image without a store": func(c *cluster.Config, _ int) {
			c.Protocol.Store = 0
			c.Protocol.Incarnation = partition.Incarnation{}
			c.PeerAddr = ""
			c.HTTPAddr = ""
			c.Services = map[string]string{"kv": "app:10080"}
		},
		"with copies of a store": func(c *cluster.Config, start int) {
			c.Protocol.Incarnation = (partition.Incarnation{Number: 1, ID: 1})
			if start > 1 {
				c.Protocol.AcceptedIncarnation = c.Protocol.Incarnation
				c.Protocol.Incarnation = partition.Incarnation{Number: 2, ID: partition.IncarnationID(start)}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				g := coordinatortest.New(t, 3)
				g.Start()

				starts := 0
				nextStart := func(host string) cluster.Config { // the next start of a process on this host
					starts++
					c := config(g, 1)
					c.Network = g.Host(host)
					configure(&c, starts)
					return c
				}

				first := join(t, nextStart("a"))
				n2 := join(t, config(g, 2))
				waitPlaced(t, first, n2, join(t, config(g, 3)))

				var log incarnationLog
				follower, err := cluster.Follow(t.Context(), cluster.FollowConfig{Coordinators: g.PeerAddrs(), Network: g.Host("f"), OnMap: log.record})
				if err != nil {
					t.Fatal(err)
				}
				defer follower.Close(context.Background())

				for range 2 { // its supervisor starts it again
					rejectedWhileHeard(t, nextStart("b"))
				}

				cutHost(t, g, "a", n2)
				waitLive(t, n2)
				if err := first.Err(); err != nil {
					t.Errorf("the first process was cut off for a while: got %v, want it to continue", err)
				}
				firstID := incarnationID(first)
				log.want(t, "after a cut of the first process", firstID)

				for _, id := range g.IDs {
					g.Network.CutBoth("a", id)
				}
				second := join(t, nextStart("b"))
				g.Network.HealAll()
				coordinatortest.Eventually(t, "the first process to be fenced", func() bool { return errors.Is(first.Fenced(), cluster.ErrFenced) })

				rejectedWhileHeard(t, nextStart("a"))
				cutHost(t, g, "b", n2)
				waitLive(t, n2)
				if first.Fenced() == nil || second.Fenced() != nil {
					t.Errorf("got Fenced() = %v of the first and %v of the second process, want only the first fenced", first.Fenced(), second.Fenced())
				}
				log.want(t, "after a cut of the second process", firstID, incarnationID(second))
			})
		})
	}
}

func incarnationID(c *cluster.Client) partition.IncarnationID {
	n, _ := c.Self()
	return n.IncarnationID
}

// cutHost disconnects a host from the coordinators until they suspect its node, n1.
func cutHost(t *testing.T, g *coordinatortest.Group, host string, other *cluster.Client) {
	t.Helper()
	for _, id := range g.IDs {
		g.Network.CutBoth(host, id)
	}
	coordinatortest.Eventually(t, "n1 to be suspected", func() bool { return slices.Contains(other.Status().Suspected, "n1") })
	g.Network.HealAll()
}

func waitLive(t *testing.T, c *cluster.Client) {
	t.Helper()
	coordinatortest.Eventually(t, "all nodes to be live", func() bool { return len(c.Status().Suspected) == 0 })
}
