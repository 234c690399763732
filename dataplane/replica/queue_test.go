package replica

import (
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/entry"
)

// lookupCounter counts how often operations look at the state.
type lookupCounter struct {
	State
	lookups int
}

func (s *lookupCounter) Lookup(key []byte) (entry.Version, bool, error) {
	s.lookups++
	return s.State.Lookup(key)
}

// While commits are stalled, up to 100,000 writes wait in an executor. If each beacon reply proposed all of them
// again, the executor would have no time for the beacons of its other partitions.
func TestStalledWritesAreNotProposedAgain(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.acceptChanges = false
	c.kill("n3")
	g := c.nodes["n1"].g
	g.cfg.MaxInflightBytes = 1
	c.do("n1", c.operation("logged", Put, "a", "v"))
	state := &lookupCounter{State: g.replicas[0].state}
	g.replicas[0].state = state
	c.do("n1", c.operation("waits", Put, "b", "v"))
	c.advance(3 * time.Second)
	c.wantNoAnswer("waits")
	if state.lookups != 1 {
		t.Errorf("a write that waits was proposed %d times in 3 s, want once", state.lookups)
	}
	c.acceptChanges = true
	c.advance(3 * time.Second)
	c.want("logged", Done)
	c.want("waits", NotPrimary) // its sender tries again in the new epoch
}

// One entry fits at a time. Each commit evaluates the next write, and not all that wait.
func TestCommitEvaluatesOnlyWritesThatFit(t *testing.T) {
	t.Parallel()
	const writes = 200
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	g := c.nodes["n1"].g
	g.cfg.MaxInflightBytes = 1
	state := &lookupCounter{State: g.replicas[0].state}
	g.replicas[0].state = state
	for i := range writes {
		g.Propose(c.now, c.operation(fmt.Sprint(i), Put, fmt.Sprint(i), "v"))
	}
	c.settle()
	c.want(fmt.Sprint(writes-1), Done)
	if state.lookups > 2*writes {
		t.Errorf("%d writes were evaluated %d times, want at most twice each", writes, state.lookups)
	}
}
