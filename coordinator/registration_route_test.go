package coordinator_test

import (
	"context"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/transport"
)

// firewalledStreams are those of a host that accepts connections, but opens none while isBlocked is set.
type firewalledStreams struct {
	transport.Streams
	isBlocked *atomic.Bool
}

func (s firewalledStreams) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if s.isBlocked.Load() {
		return nil, syscall.ECONNREFUSED
	}
	return s.Streams.Dial(ctx, addr)
}

// A node registers through the coordinator that it follows. If that one hears the leader but cannot call it, its map
// stream looks healthy, so the failed registrations must make the node follow another one.
func TestNodeLeavesCoordinatorThatCannotForward(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		firewalls := map[string]*atomic.Bool{"c1": {}, "c2": {}, "c3": {}}
		g.Configure = func(c *coordinator.Config) {
			c.Network = transport.New(firewalledStreams{g.Network.Host(c.ID), firewalls[c.ID]})
		}
		g.Start()
		waitSameCluster(t, g)

		leader := g.Leader().ID()
		blocked := others(g, leader)[0]
		firewalls[blocked].Store(true)
		g.Network.Break(blocked, leader)
		<-time.After(3 * time.Second)
		if err := g.Coordinator(blocked).Ready(); err != nil {
			t.Fatalf("the set-up failed: %s does not hear the leader: %v", blocked, err)
		}

		// The node follows the coordinator that it reaches first.
		for _, id := range others(g, blocked) {
			g.Network.Delay("n1", id, 10*time.Millisecond)
		}
		began := time.Now()
		join(t, g, 1, 1)
		if took := time.Since(began); took < time.Second || took > 3*time.Second {
			t.Errorf("the node joined after %v, want one failed registration of about 2 s", took)
		}
	})
}
