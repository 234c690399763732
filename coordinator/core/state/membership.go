package state

import (
	"fmt"
	"maps"
	"slices"

	"github.com/holdfast-io/holdfast/partition"
)

// A node may stop being active only if enough other nodes remain active for the replication factor, or its replicas
// would have nowhere to go. The leader checks this too, but two concurrent drains could both pass that check.
//
// RemoveNode requires a node without replicas, unless an operator declares its disk lost. The command names the
// incarnation and the membership on which the decision was based, so that a late one cannot remove a node that has
// restarted or whose removal was cancelled. A removed store is remembered forever, so its old data cannot return.

// setMembership sets a node's membership. If the node becomes active again, its replicas stop moving away.
func (t *txn) setMembership(c SetMembership) error {
	n, known := t.old.Node(c.Node)
	switch {
	case !known:
		return fmt.Errorf("set node %q to %v: %w", c.Node, c.Membership, ErrUnknownNode)
	case !c.Membership.IsValid():
		return fmt.Errorf("set node %q to %v: %w", c.Node, c.Membership, ErrInvalid)
	}
	if err := checkMembershipCondition(c, n); err != nil {
		return err
	}
	if c.Membership == n.Membership {
		return nil
	}

	// Too few other active nodes prevent a node from leaving, but never from becoming active.
	if err := CheckRemainingNodes(t.old, c.Node); c.Membership != partition.Active && err != nil {
		return fmt.Errorf("set node %q to %v: %w", c.Node, c.Membership, err)
	}

	next := *n
	next.Membership = c.Membership
	t.setNode(next)
	if next.Membership == partition.Active {
		t.cancelMovesFrom(n.ID)
	}
	return nil
}

// checkMembershipCondition checks that a node is still as the proposer saw it. The rebalancer names the incarnation and
// the membership on which it based its decision, so that an operator's command takes precedence.
func checkMembershipCondition(c SetMembership, n *partition.Node) error {
	isConditional := c.IncarnationNumber != 0 || c.Store != partition.NoStore
	if !isConditional {
		if c.Membership == partition.Replaced {
			return fmt.Errorf("set node %q to %v: %w: name its store and incarnation", c.Node, c.Membership, ErrInvalid)
		}
		return nil
	}

	sameProcess := c.Store == n.Store && c.IncarnationNumber == n.IncarnationNumber
	isExpectedMembership := n.Membership == c.PreviousMembership || n.Membership == c.Membership
	if !sameProcess || !isExpectedMembership {
		return fmt.Errorf("set node %q to %v, proposed for store %v, incarnation %d, %v: %w: "+
			"it has store %v, incarnation %d, and is %v",
			c.Node, c.Membership, c.Store, c.IncarnationNumber, c.PreviousMembership, ErrStale,
			n.Store, n.IncarnationNumber, n.Membership)
	}
	return nil
}

// CheckRemainingNodes returns an error if there are fewer other active nodes than replicas of each partition.
func CheckRemainingNodes(m *partition.Map, id partition.NodeID) error {
	remaining := 0
	for i := range m.Nodes {
		if n := &m.Nodes[i]; n.Membership == partition.Active && n.ID != id {
			remaining++
		}
	}

	if want := m.Settings.ReplicationFactor; remaining < want {
		return fmt.Errorf("%w: %d for %d replicas of each partition; start another node first",
			ErrTooFewNodes, remaining, want)
	}
	return nil
}

func (t *txn) setWeight(c SetWeight) error {
	n, known := t.old.Node(c.Node)
	if !known {
		return fmt.Errorf("set the weight of node %q: %w", c.Node, ErrUnknownNode)
	}
	if err := c.Weight.Validate(); err != nil {
		return fmt.Errorf("set the weight of node %q: %w: %w", c.Node, ErrInvalid, err)
	}

	if c.Weight != n.Weight {
		next := *n
		next.Weight = c.Weight
		t.setNode(next)
	}
	return nil
}

// setMetadata replaces a node's metadata, unless the same or a later revision was already applied.
func (t *txn) setMetadata(c SetMetadata) error {
	n, known := t.old.Node(c.Node)
	if !known || n.Store != c.Store || n.Incarnation() != c.Incarnation {
		return fmt.Errorf("set the metadata of node %q, store %v, incarnation %v: %w: "+
			"it has another incarnation of the node, or none", c.Node, c.Store, c.Incarnation, ErrStale)
	}
	if c.Revision <= n.MetadataRevision {
		return nil
	}

	next := *n
	next.Metadata = maps.Clone(c.Metadata)
	next.MetadataRevision = c.Revision
	t.setNode(next)
	return nil
}

// cancelMovesFrom cancels the moves of a node's replicas, because the node is active again.
func (t *txn) cancelMovesFrom(node partition.NodeID) {
	for _, move := range slices.Clone(t.old.Moves) {
		if move.From != node {
			continue
		}
		if c, placed := t.partition(move.Partition); placed && c.Contains(node) {
			t.cancelMove(c, move)
		}
	}
}

func (t *txn) removeNode(c RemoveNode) error {
	n, known := t.old.Node(c.Node)
	if !known {
		return fmt.Errorf("remove node %q: %w", c.Node, ErrUnknownNode)
	}

	sameProcess := c.Store == n.Store && c.IncarnationNumber == n.IncarnationNumber
	isStillWanted := c.Membership == n.Membership && (c.DiskLost || n.Membership == partition.Removing)
	if !sameProcess || !isStillWanted {
		return fmt.Errorf("remove node %q, proposed for store %v, incarnation %d, %v: %w: "+
			"it has store %v, incarnation %d, and is %v",
			c.Node, c.Store, c.IncarnationNumber, c.Membership, ErrStale, n.Store, n.IncarnationNumber, n.Membership)
	}

	held := 0
	for i := range t.old.Partitions {
		if t.old.Partitions[i].Contains(n.ID) {
			held++
		}
	}
	if held > 0 && !c.DiskLost {
		return fmt.Errorf("remove node %q: %w of %d partitions", c.Node, ErrHoldsReplicas, held)
	}

	t.deleteNodeWithReplicas(n, c.LiveNodes)
	t.bookkeeping.retireStore(n)
	removed := partition.Replica{Node: n.ID, Store: n.Store}
	t.bookkeeping.RemovedStores = append(slices.Clip(t.bookkeeping.RemovedStores), removed)
	return nil
}

// deleteNodeWithReplicas removes a node, its replicas and their moves from the map.
func (t *txn) deleteNodeWithReplicas(n *partition.Node, liveNodes []partition.NodeID) {
	update := &nodeUpdate{txn: t, node: *n, liveNodes: liveNodes}
	update.removeStore()

	for _, move := range slices.Clone(t.old.Moves) {
		if move.Involves(n.ID) {
			t.deleteMove(move.Partition)
		}
	}

	t.deleteNode(n.ID)
	t.bookkeeping.forgetUnsettled(n.ID, allStores)
}
