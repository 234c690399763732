package raftgroup

import (
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

// A caller that does not name its cluster does not hide that another cluster exists.
func TestCallersRememberClusters(t *testing.T) {
	t.Parallel()
	node := func(name, cluster string, store partition.StoreID) protocol.Handshake {
		return protocol.Handshake{Role: protocol.RoleNode, Name: name, ClusterID: cluster, Store: store}
	}
	follower := func(cluster string) protocol.Handshake {
		return protocol.Handshake{Role: protocol.RoleFollower, Name: "f", ClusterID: cluster}
	}

	for name, test := range map[string]struct {
		calls      []protocol.Handshake
		forget     string
		foreign    int
		unassigned int
	}{
		"two new nodes":                          {calls: []protocol.Handshake{node("n1", "", 1), node("n2", "", 2)}, unassigned: 2},
		"a node of this cluster":                 {calls: []protocol.Handshake{node("n1", "own", 1)}},
		"a node of another cluster":              {calls: []protocol.Handshake{node("n1", "other", 1), node("n2", "", 2)}, foreign: 1, unassigned: 1},
		"first without a cluster, then with one": {calls: []protocol.Handshake{node("n1", "", 1), node("n1", "other", 1)}, foreign: 1},
		"first with a cluster, then without one": {calls: []protocol.Handshake{node("n1", "other", 1), node("n1", "", 1)}, foreign: 1},
		"another, empty directory":               {calls: []protocol.Handshake{node("n1", "other", 1), node("n1", "", 2)}, unassigned: 1},
		"a follower of another cluster":          {calls: []protocol.Handshake{follower("other")}, foreign: 1},
		"a follower without a cluster":           {calls: []protocol.Handshake{follower("")}},
		"two followers":                          {calls: []protocol.Handshake{follower("other"), follower("")}, foreign: 1},
		"forget a node without a known cluster":  {calls: []protocol.Handshake{node("n1", "", 1), node("n2", "", 2)}, forget: "n1", unassigned: 1},
		"forget a node of another cluster":       {calls: []protocol.Handshake{node("n1", "other", 1)}, forget: "n1", foreign: 1},
	} {
		c := &callers{}
		for _, h := range test.calls {
			c.record(h)
		}
		c.forget(test.forget)
		if foreign, unassigned := c.foreignTo("own"); len(foreign) != test.foreign || unassigned != test.unassigned {
			t.Errorf("%s: got foreign %v and %d unassigned, want %d and %d", name, foreign, unassigned, test.foreign, test.unassigned)
		}
	}
}
