package watchfeed

import (
	"fmt"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

func TestNodesOfReplicas(t *testing.T) {
	t.Parallel()
	replicas := []partition.Replica{{Node: "n1"}, {Node: "n2"}, {Node: "n3"}}
	for self, want := range map[partition.NodeID]string{"n1": "[n1 n2 n3]", "n3": "[n3 n2 n1]", "n4": "[n1 n2 n3]"} {
		if got := fmt.Sprint(nodesOf(replicas, self)); got != want {
			t.Errorf("%s asks %s, want %s", self, got, want)
		}
	}
}
