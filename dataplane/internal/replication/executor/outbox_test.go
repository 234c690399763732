package executor

import (
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

func TestOutboxFreesBuffersOfRemovedNodes(t *testing.T) {
	t.Parallel()
	links := peer.NewLinks(peer.Config{Network: transport.New(memnet.New().Host("n1"))}, func(partition.NodeID, bool) {})
	defer links.Close()
	links.SetMap(&partition.Map{Nodes: []partition.Node{{ID: "present", PeerAddr: "present:1"}}})

	o := newOutbox(&Config{Links: links})
	for _, id := range []partition.NodeID{"present", "removed"} {
		o.frames[id] = &frames{to: id, entries: make([]byte, 0, frameBytes)}
	}
	o.forgetUnlinkedNodes()
	if len(o.frames) != 1 || o.frames["present"] == nil {
		t.Errorf("got buffers for %d nodes, want only those of the present one", len(o.frames))
	}
}
