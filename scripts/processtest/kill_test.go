package processtest

import (
	"testing"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// Guarantee 2: kill -9 of a node under load loses no acknowledged write. make test runs this test, so it
// measures no time. It has a file of its own, because scripts/check/test.sh kill compiles only the files that it needs.
func TestKilledNodeLosesNoWrite(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Options{Nodes: 3, Partitions: 16})
	l := startLoad(t, keys("key", 48), inTurn(c.Nodes...))
	l.waitForEveryKey(t)

	must(t, c.Nodes[0].Kill())
	l.stop() // later writes of these keys would hide a loss
	l.verify(t, c.Nodes[1:]...)

	later := startLoad(t, keys("later", 48), inTurn(c.Nodes[1:]...))
	later.waitForEveryKey(t)
	later.stop()

	must(t, c.Nodes[0].Start())
	waitForReplicas(t, c)
	l.verify(t, c.Nodes[0])
	later.verify(t, c.Nodes[0])
}
