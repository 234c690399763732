package redis

import (
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
)

func TestLargeDelSparesWritesAfterItsClientHasLeft(t *testing.T) {
	t.Parallel()
	for name, port := range map[string]Port{"DEL": StandalonePort, "UNLINK": ClusterPort} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
				keys := n.fillForSteps(maxKeysInFlight + 2*maxOperations)
				last := keys[len(keys)-1]
				command := append([]string{name}, keys...)
				command = append(command, "missing")
				c := n.dial(port).send(stepTime/2, command, []string{"MSET", last, "old", "other", "old"})
				noError(t, c.Close())

				n.put(last, []byte("new"))
				n.put("missing", []byte("new"))
				n.wantOnlyNew(last, "missing")
			})
		})
	}
}

func TestLargeDelDeletesChangedKeysWhileItsClientWaits(t *testing.T) {
	t.Parallel()
	withNode(t, request.Options{}, func(_ *testing.T, n *testNode) {
		keys := n.fillForSteps(10_000)
		c := n.dial(StandalonePort).send(stepTime/2, append([]string{"DEL"}, keys...))
		n.put(keys[len(keys)-1], []byte("derived"))
		c.want(":10000")
		n.wantOnlyNew()
	})
}
