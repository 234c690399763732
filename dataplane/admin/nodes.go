package admin

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/fvbommel/sortorder"

	"github.com/holdfast-io/holdfast/coordinator/ops/adminjson"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// pollInterval is the pause between two requests of a method that waits.
const pollInterval = 300 * time.Millisecond

// Node describes a data node and counts its replicas.
type Node struct {
	mapjson.Node
	Primaries int `json:"primaries"`
	Replicas  int `json:"replicas"` // the in-sync replicas, including primaries
	Learners  int `json:"learners"`
}

// Nodes returns the data nodes in natural order, in which n2 precedes n10.
func (c *Client) Nodes(ctx context.Context) ([]Node, error) {
	return c.nodesSince(ctx, 0 /* minVersion */)
}

// nodesSince is like Nodes, but fails if the server's partition map is older than minVersion.
func (c *Client) nodesSince(ctx context.Context, minVersion uint64) ([]Node, error) {
	listed, err := c.sortedNodes(ctx)
	if err != nil {
		return nil, err
	}
	partitions, err := queryMap(ctx, c, c.maps.Partitions, "/v1/partitions")
	if err != nil {
		return nil, err
	}
	if version := min(listed.Version, partitions.Version); version < minVersion {
		err := fmt.Errorf("the server has version %d of the partition map, want %d", version, minVersion)
		return nil, withClass(ErrUnavailable, err)
	}

	return countReplicas(listed, partitions), nil
}

// countReplicas returns the listed nodes with the number of replicas that each holds.
func countReplicas(listed *mapjson.Nodes, partitions *mapjson.Partitions) []Node {
	primaries := map[partition.NodeID]int{}
	replicas := map[partition.NodeID]int{}
	learners := map[partition.NodeID]int{}
	for _, p := range partitions.Partitions {
		primaries[p.Primary]++
		for _, id := range p.Replicas {
			replicas[id]++
		}
		for _, id := range p.Learners {
			learners[id]++
		}
	}

	nodes := make([]Node, len(listed.Nodes))
	for i, n := range listed.Nodes {
		nodes[i] = Node{Node: n, Primaries: primaries[n.ID], Replicas: replicas[n.ID], Learners: learners[n.ID]}
	}
	return nodes
}

func (c *Client) sortedNodes(ctx context.Context) (*mapjson.Nodes, error) {
	nodes, err := queryMap(ctx, c, c.maps.Nodes, "/v1/nodes")
	if err != nil {
		return nil, err
	}
	slices.SortFunc(nodes.Nodes, func(a, b mapjson.Node) int {
		return sortorder.NaturalCompare(string(a.ID), string(b.ID))
	})
	return nodes, nil
}

// Drain starts moving all replicas off a node, which stays in the cluster. Use [Client.WaitDrained] to wait for that.
func (c *Client) Drain(ctx context.Context, node partition.NodeID) (*adminjson.Result, error) {
	return c.apply(ctx, nodePath(node, "drain"), struct{}{})
}

// Undrain cancels a drain or a removal, so that the node receives replicas again.
func (c *Client) Undrain(ctx context.Context, node partition.NodeID) (*adminjson.Result, error) {
	return c.apply(ctx, nodePath(node, "undrain"), struct{}{})
}

// RemoveNode starts draining a node, which leaves the cluster once it is empty. Use [Client.WaitRemoved] to wait for
// that. The node may be the client's only server, because the client turns to the coordinators when it has exited.
func (c *Client) RemoveNode(ctx context.Context, node partition.NodeID) (*adminjson.Result, error) {
	coordinators, err := c.coordinators(ctx)
	if err != nil {
		return nil, err
	}
	c.fallback.Store(&coordinators)

	return c.apply(ctx, nodePath(node, "remove"), adminjson.RemoveNode{})
}

// SetWeight sets a node's share of the data, relative to the other nodes.
func (c *Client) SetWeight(ctx context.Context, node partition.NodeID, w partition.Weight) (*adminjson.Result, error) {
	return c.apply(ctx, nodePath(node, "weight"), adminjson.SetWeight{Weight: w})
}

func nodePath(node partition.NodeID, action string) string {
	return "/v1/nodes/" + url.PathEscape(string(node)) + "/" + action
}

// WaitDrained takes the result of [Client.Drain] and waits until the node holds no replicas. If progress is not nil,
// it is called periodically with the moves in progress.
//
// The wait fails when ctx is done, when no server has responded for the client's timeout, or with [ErrSuperseded].
// Giving up the wait does not cancel the drain.
func (c *Client) WaitDrained(ctx context.Context, drain *adminjson.Result, progress func(*mapjson.Moves)) error {
	return c.waitForNode(ctx, drain, progress, func(n *Node) bool { return n != nil && n.Replicas+n.Learners == 0 })
}

// WaitRemoved takes the result of [Client.RemoveNode] and waits until the node has left the cluster. In all other
// respects, it behaves like [Client.WaitDrained].
func (c *Client) WaitRemoved(ctx context.Context, removal *adminjson.Result, progress func(*mapjson.Moves)) error {
	return c.waitForNode(ctx, removal, progress, func(n *Node) bool { return n == nil })
}

// waitForNode polls the node that a command changed until isDone returns true. A node that has left is passed as nil.
func (c *Client) waitForNode(
	ctx context.Context, change *adminjson.Result, progress func(*mapjson.Moves), isDone func(*Node) bool,
) error {
	respondedAt := time.Now()
	for {
		node, err := c.nodeAfter(ctx, change)
		switch {
		case err != nil:
			// Tolerate a brief outage, or a server whose map does not include the change yet.
			if time.Since(respondedAt) > c.config.Timeout {
				return err
			}
		case node != nil && node.Membership != change.Membership:
			return fmt.Errorf("%s is %v now, because %w", change.Node, node.Membership, ErrSuperseded)
		case isDone(node):
			return nil
		case node == nil: // this case follows isDone, because a removal succeeds when the node is gone
			return fmt.Errorf("%s is no longer in the cluster, because %w", change.Node, ErrSuperseded)
		default:
			respondedAt = time.Now()
			c.reportMoves(ctx, progress)
		}

		if !wait.Sleep(ctx, pollInterval) {
			return ctx.Err()
		}
	}
}

// nodeAfter looks up the changed node in a map that includes the change. It returns nil if the node has left.
func (c *Client) nodeAfter(ctx context.Context, change *adminjson.Result) (*Node, error) {
	nodes, err := c.nodesSince(ctx, change.Version)
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(nodes, func(n Node) bool { return n.ID == change.Node }); i >= 0 {
		return &nodes[i], nil
	}
	return nil, nil
}

// reportMoves passes the current moves to progress, if that is set. It ignores errors, because a missed progress report
// should not end a wait.
func (c *Client) reportMoves(ctx context.Context, progress func(*mapjson.Moves)) {
	if progress == nil {
		return
	}
	if moves, err := c.Moves(ctx); err == nil {
		progress(moves)
	}
}
