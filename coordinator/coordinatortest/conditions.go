package coordinatortest

import (
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// Timeout limits every wait of this package.
const Timeout = 20 * time.Second

// Eventually waits until condition returns true. It fails the test after Timeout. what
// names the condition in the failure message.
func Eventually(t testing.TB, what string, condition func() bool) {
	t.Helper()
	waittest.Within(t, Timeout, what, condition)
}

// Leader waits until a coordinator leads a created cluster, and returns it. It ignores the
// coordinators named in except.
func (g *Group) Leader(except ...string) *coordinator.Coordinator {
	g.t.Helper()
	var leader *coordinator.Coordinator
	Eventually(g.t, "a leader", func() bool {
		for _, id := range g.IDs {
			if c := g.Coordinator(id); c != nil && c.Leading() && !slices.Contains(except, id) {
				leader = c
				return true
			}
		}
		return false
	})
	return leader
}

// WaitPlaced waits until all clients know on which nodes the partitions are.
func WaitPlaced(t testing.TB, clients ...*cluster.Client) {
	t.Helper()
	Eventually(t, "the first placement", func() bool {
		return !slices.ContainsFunc(clients, func(c *cluster.Client) bool { return !c.Map().Placed() })
	})
}

// WaitPrimary waits until one of the clients is the primary of a key, and all of them know that. It
// returns that client. After a failure, leave out the failed one. To wait for a certain primary, name
// only that client.
func WaitPrimary(t testing.TB, key string, clients ...*cluster.Client) *cluster.Client {
	t.Helper()
	var primary *cluster.Client
	Eventually(t, "a primary of "+key, func() bool {
		primary = nil
		epochs := map[partition.Epoch]bool{}
		for _, c := range clients {
			p, err := c.GetPartition(key)
			if err != nil {
				return false
			}
			epochs[p.Epoch] = true
			if c.IsPrimary(p) {
				primary = c
			}
		}
		return primary != nil && len(epochs) == 1
	})
	return primary
}
