package redis

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
)

// The primary of the slot {a} is n3.
func TestLastingOutageStallsMultiplexedConnectionOnce(t *testing.T) {
	t.Parallel()
	const script = "SET b 1 -> +OK\n SET {a}unreachable 1 -> -TRYAGAIN ..."
	const brief = timeout / 20

	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		n.down.Store("n3", true)
		c := n.dial(StandalonePort)
		if took := c.pipeline(script); took < timeout/2 {
			t.Errorf("the first command has waited for %v, want enough for a failover", took)
		}
		if took := c.pipeline(script); took > brief {
			t.Errorf("the next command has waited for %v, want at most %v", took, brief)
		}

		if took := n.dial(StandalonePort).pipeline("SET {a}unreachable 1 -> -TRYAGAIN ..."); took < timeout/2 {
			t.Errorf("a client without pipelines has waited for %v, want its whole timeout", took)
		}

		<-time.After(outageMemory)
		if took := n.dial(StandalonePort).pipeline(script); took < timeout/2 {
			t.Errorf("a command has waited for %v after a long pause, want enough for a failover", took)
		}
	})
}

func TestFailoverDuringOtherOutageIsAwaited(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		n.down.Store("n3", true)
		c := n.dial(StandalonePort)
		c.pipeline("SET b 1 -> +OK\n SET {a}unreachable 1 -> -TRYAGAIN ...")

		n.down.Store("n2", true)
		c.pipeline("SET b 1 -> +OK\n SET {a}unreachable 1 -> -TRYAGAIN ...")
		c.pipeline("SET b 1 -> +OK\n SET {d}slow 1 -> +OK")
	})
}

func TestReadKeepsItsTimeoutWhileOnlyWritesAreDown(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		m := fakeMap(2, "n1", "n1", "n2", "n3")
		m.Partitions[3].MinInSync = 4
		n.partitionMap.Store(m)

		c := n.dial(StandalonePort)
		c.pipeline("SET b 1 -> +OK\n SET {a}unreachable 1 -> -TRYAGAIN ...")
		c.pipeline("SET b 1 -> +OK\n GET {a}slow -> nil")
	})
}
