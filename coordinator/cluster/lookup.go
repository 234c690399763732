package cluster

import (
	"errors"
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

// ErrNotPlaced means that the client's map has no partitions yet, or not the given one.
var ErrNotPlaced = errors.New("the partitions are not placed yet")

// Node is a node of the map. Nodes that a lookup returns must not be modified.
type Node = partition.Node

// NodeID is the name of a node.
type NodeID = partition.NodeID

// PartitionID is the number of a partition.
type PartitionID = partition.ID

// Epoch numbers the configurations of a partition. It is a fencing token.
type Epoch = partition.Epoch

// Map is the partition map.
type Map = partition.Map

// Move is a replica on its way to another node.
type Move = partition.Move

// GetPartition returns the partition of a key in the newest known map. It does not block
// and does not contact the coordinators. The error wraps ErrNotPlaced before the first
// placement, and ErrFenced if this node was fenced.
func (c *Client) GetPartition(key string) (*Partition, error) {
	// Load the map before checking Fenced, which is set before the map that causes it is published.
	v := c.current.Load()
	m := v.m
	if reason := c.maps.Fenced(); reason != nil {
		return nil, fmt.Errorf("find the partition of %q: %w", key, reason)
	}
	if !m.Placed() {
		return nil, fmt.Errorf("find the partition of %q: %w: %d of %d nodes have joined",
			key, ErrNotPlaced, len(m.Nodes), m.Settings.ExpectNodes)
	}
	return c.partitions.partition(v, partition.OfString(key, len(m.Partitions))), nil
}

// GetPartitionByID returns the partition with the given ID. It is otherwise like
// GetPartition.
func (c *Client) GetPartitionByID(id partition.ID) (*Partition, error) {
	v := c.current.Load() // as in GetPartition, the map must be loaded before the check of Fenced
	if reason := c.maps.Fenced(); reason != nil {
		return nil, fmt.Errorf("find %v: %w", id, reason)
	}
	if _, ok := v.m.Partition(id); !ok {
		return nil, fmt.Errorf("find %v: %w", id, ErrNotPlaced)
	}
	return c.partitions.partition(v, id), nil
}

// GetPartitionsForNode returns the partitions that have an in-sync replica on a node in the
// newest map, as primary or secondary. It returns none for this node after it has been fenced.
func (c *Client) GetPartitionsForNode(node partition.NodeID) []*Partition {
	v := c.current.Load()
	if node == c.config.NodeID && c.maps.Fenced() != nil {
		return nil
	}

	var out []*Partition
	for i := range v.m.Partitions {
		if v.m.Partitions[i].InSync(node) {
			out = append(out, c.partitions.partition(v, partition.ID(i)))
		}
	}
	return out
}

// IsPrimary reports whether this node was the partition's primary when p was looked up. The result is only
// a hint, because for a moment it may be true on two nodes. Nor does it protect a later Put, which a former
// primary forwards to the new one. Use Update to change a value atomically, and Own to work at one server only.
//
// IsPrimary returns false if the map named another incarnation of this node, if this node has been fenced, and,
// in an ephemeral cluster, while this node's lease is expired.
func (c *Client) IsPrimary(p *Partition) bool {
	return p != nil && c.isSelf(p.primary) && c.mayLead()
}

// mayLead reports whether this process may act as a primary: it is not fenced and, in an ephemeral cluster, its lease
// was valid at the last check.
func (c *Client) mayLead() bool {
	return c.maps.Fenced() == nil && !c.lease.lapsed.Load()
}

// IsReplica reports whether this node was an in-sync secondary of the partition when p was
// looked up. It returns false for the primary, and after this node has been fenced.
func (c *Client) IsReplica(p *Partition) bool {
	return p != nil && slices.ContainsFunc(p.replicas, c.isSelf) && c.maps.Fenced() == nil
}

// GetPrimary returns the partition's primary when p was looked up, or nil if there was
// none.
func (c *Client) GetPrimary(p *Partition) *Node {
	if p == nil {
		return nil
	}
	return p.primary
}

// GetReplicas returns the partition's in-sync replicas when p was looked up, without the
// primary. The list must not be modified. Never replicate a write to this list: it lacks the
// learners, which would lose the write. Use Put, or Write.Targets.
func (c *Client) GetReplicas(p *Partition) []*Node {
	if p == nil {
		return nil
	}
	return p.replicas
}

// NodeID returns this node's ID, or "" for a follower.
func (c *Client) NodeID() partition.NodeID { return c.config.NodeID }

// isSelf reports whether a node of the map is this incarnation of this node.
func (c *Client) isSelf(n *Node) bool {
	if n == nil || n.ID != c.config.NodeID {
		return false
	}
	return n.Store == c.config.Protocol.Store && n.Incarnation() == c.config.Protocol.Incarnation
}

// sameIncarnation reports whether two nodes are the same incarnation of the same node.
func sameIncarnation(a, b *Node) bool {
	return a.ID == b.ID && a.Store == b.Store && a.Incarnation() == b.Incarnation()
}

// incarnation returns the identity of this incarnation.
func (c *Client) incarnation() protocol.NodeIncarnation {
	return protocol.NodeIncarnation{
		Node:        c.config.NodeID,
		Store:       c.config.Protocol.Store,
		Incarnation: c.config.Protocol.Incarnation,
	}
}
