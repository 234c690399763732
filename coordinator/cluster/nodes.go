package cluster

import (
	"slices"

	"github.com/holdfast-io/holdfast/partition"
)

// NodeState is a node of the map, together with its liveness as last reported by the coordinators.
type NodeState struct {
	Node
	// Live is false while the coordinators suspect that the node has failed. Live is true until
	// this client has heard from a coordinator.
	Live bool
}

// nodeList is the result of Nodes for one list of nodes in the map.
type nodeList struct {
	nodesRevision uint64 // the nodesRevision of the view that the list was built from
	suspected     []partition.NodeID
	nodes         []NodeState
}

// Nodes returns all nodes of the newest known map, sorted by ID. It does not block, and does not
// allocate while nothing changes. The list must not be modified.
func (c *Client) Nodes() []NodeState {
	v := c.current.Load()
	var suspected []partition.NodeID
	if k := c.maps.Keepalive(); k != nil {
		suspected = k.SuspectedNodes
	}

	last := c.nodes.Load()
	if last != nil && last.nodesRevision == v.nodesRevision && slices.Equal(last.suspected, suspected) {
		return last.nodes
	}

	next := &nodeList{
		nodesRevision: v.nodesRevision,
		suspected:     suspected,
		nodes:         make([]NodeState, len(v.m.Nodes)),
	}
	for i, n := range v.m.Nodes {
		next.nodes[i] = NodeState{Node: n, Live: !slices.Contains(suspected, n.ID)}
	}
	c.nodes.Store(next)
	return next.nodes
}
