package cluster

import (
	"context"
	"slices"
	"sync"

	"github.com/holdfast-io/holdfast/partition"
)

// NodeEventKind is the kind of a NodeEvent.
type NodeEventKind uint8

const (
	// NodeJoined means that a node was added to the map.
	NodeJoined NodeEventKind = iota + 1
	// NodeRejoined means that a node has restarted, possibly with another disk.
	NodeRejoined
	// NodeLeft means that a node was removed from the cluster. A node that only fails stays
	// in the map: see OnHealthEvent.
	NodeLeft
)

// NodeEvent describes a change of the cluster's nodes.
type NodeEvent struct {
	Kind     NodeEventKind
	Node     *Node  // the node after the change, or for NodeLeft before the change
	Previous *Node  // the node before the change, or nil for NodeJoined
	Version  uint64 // the version of the map with the change
}

// RebalanceEvent describes the start or the end of rebalancing.
type RebalanceEvent struct {
	Started bool             // true if moves started, and false if no move is left
	Moves   []partition.Move // the moves in progress; the list must not be modified
	Version uint64           // the version of the map with the change
}

// lifecycle holds one observer for each hook that follows the maps, such as those of OnNodeEvent and OnHealthEvent.
type lifecycle struct {
	mu   sync.Mutex
	list []lifecycleObserver
}

// lifecycleObserver derives the events of one hook from each new map and the current
// health.
type lifecycleObserver func(m *partition.Map, h Health)

// observe adds an observer. The observer sees the current map at once, so a hook is also called for the
// state before its registration.
func (c *Client) observe(o lifecycleObserver) {
	c.lifecycle.add(o)
	c.redeliver()
}

func (l *lifecycle) add(o lifecycleObserver) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.list = append(l.list, o)
}

// handleMap passes a map to all observers. Only the goroutine of deliverMaps calls it.
func (l *lifecycle) handleMap(m *partition.Map, h Health) {
	l.mu.Lock()
	list := slices.Clone(l.list)
	l.mu.Unlock()
	for _, o := range list {
		o(m, h)
	}
}

// OnNodeEvent registers a hook for nodes that join, rejoin or leave. The hook is also
// called with NodeJoined for each node that is already in the map.
//
// The hook runs on its own goroutine, with one event at a time, in the order of the maps.
// If the hook returns an error or panics, the hook is called again with the same event after a delay of
// 100 ms to 10 s, so it may see an event more than once. Its context is cancelled when the Client
// is closed, and after Config.HookTimeout.
func (c *Client) OnNodeEvent(hook func(ctx context.Context, e NodeEvent) error) {
	s := &subscription[NodeEvent]{c: c, name: "node", hook: hook}
	last := &partition.Map{}

	c.observe(func(m *partition.Map, _ Health) {
		for _, d := range diffNodes(last, m) {
			if e, ok := nodeEventOf(d, m.Version); ok {
				s.add(e)
			}
		}
		last = m
	})
}

// nodeEventOf returns the event for a node's change. It returns false if only the node's weight, membership, addresses
// or metadata have changed.
func nodeEventOf(d partition.NodeDiff, version uint64) (NodeEvent, bool) {
	// Clone the nodes, so that an event that is queued for a long time does not keep its map alive.
	e := NodeEvent{Node: d.New.Clone(), Previous: d.Old.Clone(), Version: version}
	switch {
	case d.Old == nil:
		e.Kind = NodeJoined
	case d.New == nil:
		e.Kind = NodeLeft
		e.Node = e.Previous
	case !sameIncarnation(d.Old, d.New):
		e.Kind = NodeRejoined
	default:
		return NodeEvent{}, false
	}
	return e, true
}

// diffNodes returns the nodes that differ between two maps, without the cost of comparing their partitions.
func diffNodes(before, after *partition.Map) []partition.NodeDiff {
	return partition.Diff(&partition.Map{Nodes: before.Nodes}, &partition.Map{Nodes: after.Nodes}).Nodes
}

// OnRebalanceEvent registers a hook that is called when the first move starts and when the
// last move has ended. It is called like the hook of OnNodeEvent.
func (c *Client) OnRebalanceEvent(hook func(ctx context.Context, e RebalanceEvent) error) {
	s := &subscription[RebalanceEvent]{c: c, name: "rebalance", hook: hook}
	wasMoving := false
	c.observe(func(m *partition.Map, _ Health) {
		isMoving := len(m.Moves) > 0
		if isMoving != wasMoving {
			wasMoving = isMoving
			s.add(RebalanceEvent{Started: isMoving, Moves: m.Moves, Version: m.Version})
		}
	})
}

// OnHealthEvent registers a hook that is called with the cluster's current health, and
// again whenever the health changes. It is called like the hook of OnNodeEvent.
func (c *Client) OnHealthEvent(hook func(ctx context.Context, h Health) error) {
	s := &subscription[Health]{c: c, name: "health", hook: hook}
	notified := false
	last := Health{}

	c.observe(func(_ *partition.Map, h Health) {
		if !notified || !h.equals(last) {
			notified = true
			last = h
			s.add(h)
		}
	})
}

// PrimaryEvent reports whether this node is now a partition's primary.
type PrimaryEvent struct {
	Partition partition.ID
	Epoch     partition.Epoch
	IsPrimary bool
}

// OnPrimaryEvent registers a hook that is called when this node becomes a partition's primary,
// and when it is not the primary any more. It is called like the hook of OnNodeEvent. If the
// role changes several times in quick succession, the hook may see only the last change.
//
// The events are informational: another node may be the primary already while the hook runs. Use Own
// for work that must not run at two servers.
func (c *Client) OnPrimaryEvent(hook func(ctx context.Context, e PrimaryEvent) error) {
	s := &subscription[PrimaryEvent]{c: c, name: "primary", hook: hook}
	wasPrimary := make(map[partition.ID]bool)

	c.observe(func(m *partition.Map, _ Health) {
		mayLead := c.namesSelf(m) && c.mayLead()
		for i := range m.Partitions {
			p := &m.Partitions[i]
			isPrimary := mayLead && p.Primary == c.config.NodeID
			if isPrimary != wasPrimary[p.ID] {
				wasPrimary[p.ID] = isPrimary
				s.add(PrimaryEvent{Partition: p.ID, Epoch: p.Epoch, IsPrimary: isPrimary})
			}
		}
	})
}
