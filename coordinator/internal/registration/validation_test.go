package registration

import (
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

func TestOnlyNewInvisibleNamesAreRejected(t *testing.T) {
	t.Parallel()
	current := &partition.Map{Nodes: []partition.Node{{ID: "n1", Zone: "a\r", Machine: "m\r"}, {ID: "n2", Zone: "b", Machine: "m"}}}
	for _, test := range []struct {
		node        partition.Node
		acceptedMap uint64
		isRejected  bool
	}{
		{partition.Node{ID: "n1", Zone: "a\r", Machine: "m\r"}, 5, false},
		{partition.Node{ID: "n1", Zone: "a", Machine: "m"}, 5, false},
		{partition.Node{ID: "n2", Zone: "b\r"}, 5, true},
		{partition.Node{ID: "n2", Machine: "m "}, 5, true},
		{partition.Node{ID: "n3", Zone: "a\r"}, 0, true},
		{partition.Node{ID: "n3", Zone: "a\r"}, 5, false},
		{partition.Node{ID: "n3", Zone: "Zürich 1"}, 0, false},
	} {
		err := checkPlaceNames(current, &protocol.Register{Node: test.node, AcceptedMapVersion: test.acceptedMap})
		if (err != nil) != test.isRejected {
			t.Errorf("%s in %q on %q: got %v, want a rejection: %v", test.node.ID, test.node.Zone, test.node.Machine, err, test.isRejected)
		}
	}
}
