package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
)

// callLog records the calls of hooks.
type callLog struct {
	mu    sync.Mutex
	lines []string
}

func (l *callLog) record(format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, fmt.Sprintf(format, args...))
}

func (l *callLog) has(line string) bool { return l.count(line) > 0 }

func (l *callLog) count(line string) (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, other := range l.lines {
		if other == line {
			n++
		}
	}
	return n
}

// adminRequest sends a POST request to the leading coordinator.
func adminRequest(t *testing.T, g *coordinatortest.Group, path string) {
	t.Helper()
	w := httptest.NewRecorder()
	g.Leader().Handler().ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodPost, path, nil))
	if w.Code != http.StatusOK {
		t.Fatalf("POST %s: %d %s", path, w.Code, w.Body)
	}
}

// copyNothing registers a hook that copies nothing, so that the node's learners are
// promoted.
func copyNothing(c *cluster.Client) {
	c.OnPartitionChange(func(string, *cluster.Node, *cluster.Node) {})
}

func TestLifecycleHooks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, nodes := newCluster(t)
		var seen callLog
		names := map[cluster.NodeEventKind]string{cluster.NodeJoined: "joined", cluster.NodeRejoined: "rejoined", cluster.NodeLeft: "left"}
		for _, c := range nodes {
			copyNothing(c)
		}

		watcher := nodes[0]
		failed := 0
		watcher.OnNodeEvent(func(_ context.Context, e cluster.NodeEvent) error {
			failed++
			if failed == 2 {
				panic("second call")
			}
			seen.record("%s %s", e.Node.ID, names[e.Kind])
			if failed == 1 {
				return errors.New("first call")
			}
			return nil
		})

		watcher.OnRebalanceEvent(func(_ context.Context, e cluster.RebalanceEvent) error {
			seen.record("started: %t, has moves: %t", e.Started, len(e.Moves) > 0)
			return nil
		})

		wait := func(line string) {
			t.Helper()
			coordinatortest.Eventually(t, line, func() bool { return seen.has(line) })
		}
		for _, id := range []string{"n1", "n2", "n3"} { // they joined before the hook was registered
			wait(id + " joined")
		}

		n4 := join(t, config(g, 4))
		copyNothing(n4)
		wait("n4 joined")
		wait("started: true, has moves: true")
		wait("started: false, has moves: false")
		coordinatortest.Eventually(t, "n4 to get its share", func() bool { return len(watcher.GetPartitionsForNode("n4")) == 6 })

		adminRequest(t, g, "/v1/nodes/n4/remove")
		wait("n4 left")
		if got := seen.count("n1 joined"); got != 2 {
			t.Errorf("got n1's event %d times, want twice after an error and a panic", got)
		}

		again := config(g, 2)
		_ = nodes[1].Close(t.Context())
		again.Protocol.AcceptedIncarnation = again.Protocol.Incarnation
		again.Protocol.Incarnation = partition.Incarnation{Number: 2, ID: 2}
		join(t, again)
		wait("n2 rejoined")
		if seen.has("n1 rejoined") || seen.has("n3 left") {
			t.Errorf("got unexpected events: %v", seen.lines)
		}
	})
}

func TestHealthHook(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		var mu sync.Mutex
		var health []cluster.Health
		nodes[0].OnHealthEvent(func(_ context.Context, h cluster.Health) error {
			mu.Lock()
			defer mu.Unlock()
			health = append(health, h)
			return nil
		})

		waitHealth := func(what string, is func(h cluster.Health) bool) {
			t.Helper()
			coordinatortest.Eventually(t, what, func() bool {
				mu.Lock()
				defer mu.Unlock()
				return len(health) > 0 && is(health[len(health)-1])
			})
		}

		waitHealth("a healthy cluster", cluster.Health.IsHealthy)
		_ = nodes[2].Close(t.Context())
		waitHealth("the failure of n3", func(h cluster.Health) bool {
			return slices.Equal(h.Suspected, []partition.NodeID{"n3"}) && h.Degraded == 8 && h.BelowMinInSync == 0 && h.NoPrimary == 0 && !h.IsHealthy()
		})
	})
}

// A primary of the library hands over partitions that move away. The application does nothing
// for this.
func TestDrainedNodeHandsOver(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, nodes := newCluster(t)
		n4 := join(t, config(g, 4))
		for _, c := range append(nodes, n4) {
			copyNothing(c)
		}
		coordinatortest.Eventually(t, "n4 to get its share", func() bool { return len(nodes[0].GetPartitionsForNode("n4")) == 6 })

		adminRequest(t, g, "/v1/nodes/n1/drain")
		coordinatortest.Eventually(t, "n1 to be empty", func() bool { return len(nodes[1].GetPartitionsForNode("n1")) == 0 })
		for i := range nodes[1].Map().Partitions {
			p := &nodes[1].Map().Partitions[i]
			if p.Primary == "" || p.Primary == "n1" {
				t.Errorf("%v: got primary %q, want another node than n1", p.ID, p.Primary)
			}
			if len(p.Replicas) != 3 {
				t.Errorf("%v: got replicas %v, want 3", p.ID, partition.NodeIDs(p.Replicas))
			}
		}
	})
}
