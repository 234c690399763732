package simulation

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// canSpare reports whether enough active nodes would remain without a node of the map.
func (w *world) canSpare(n *node) bool {
	m := w.raft.machine.Map()
	others := 0
	for i := range m.Nodes {
		if m.Nodes[i].Membership == partition.Active && m.Nodes[i].ID != n.id {
			others++
		}
	}
	_, known := m.Node(n.id)
	return known && m.Placed() && others >= m.Settings.ReplicationFactor
}

// removeNode begins to remove a node. Half of the removals are cancelled.
func (w *world) removeNode(n *node) {
	if !w.canSpare(n) {
		return
	}

	w.coverage[faultRemove]++
	w.runAdminCommand(state.SetMembership{Node: n.id, Membership: partition.Removing})
	if w.chance(0.5) {
		w.cancelRemovalLate(n.id, w.now.add(8*time.Second))
	}
}

// drainNode drains a node for a while.
func (w *world) drainNode(n *node) {
	if !w.canSpare(n) {
		return
	}

	w.coverage[faultDrain]++
	w.runAdminCommand(state.SetMembership{Node: n.id, Membership: partition.Draining})
	w.after(w.drawDuration(8*time.Second), func() {
		w.runAdminCommand(state.SetMembership{Node: n.id, Membership: partition.Active})
	})
}

// cancelRemovalLate cancels a node's removal at the last moment: when the node has no
// replicas any more.
func (w *world) cancelRemovalLate(id partition.NodeID, until instant) {
	m := w.raft.machine.Map()
	hostsReplica := slices.ContainsFunc(m.Partitions, func(c partition.Configuration) bool { return c.Contains(id) })
	n, known := m.Node(id)
	isLastMoment := known && n.Membership == partition.Removing && !hostsReplica
	switch {
	case isLastMoment:
		w.runAdminCommand(state.SetMembership{Node: id, Membership: partition.Active})
	case w.now < until:
		w.after(5*time.Millisecond, func() { w.cancelRemovalLate(id, until) })
	}
}

// changeWeight changes a node's weight, often at the same time as other commands about the
// node.
func (w *world) changeWeight(n *node) {
	if _, known := w.raft.machine.Map().Node(n.id); !known {
		return
	}
	w.coverage[faultWeight]++
	w.runAdminCommand(state.SetWeight{Node: n.id, Weight: []partition.Weight{1, 0.5, 3}[w.pick(3)]})
}

// undrainAll ends all drains and removals, and restores the rebalancing settings, after all
// faults have ended.
func (w *world) undrainAll(m *partition.Map) {
	for i := range m.Nodes {
		if n := &m.Nodes[i]; n.Membership == partition.Draining || n.Membership == partition.Removing {
			w.runAdminCommand(state.SetMembership{Node: n.ID, Membership: partition.Active})
		}
	}
	if isClusterCreated(m) && m.Rebalance != partition.DefaultRebalance {
		w.runAdminCommand(state.SetRebalance{Change: partition.DefaultRebalance.AsChange()})
	}
}

// pauseMoves pauses rebalancing, and limits the number of concurrent moves. After some
// seconds it resumes.
func (w *world) pauseMoves() {
	if !isClusterCreated(w.raft.machine.Map()) {
		return
	}

	w.coverage[faultPauseMoves]++
	limits := partition.RebalanceChange{MaxConcurrentMoves: new(1 + w.pick(3)), MaxConcurrentMovesPerNode: new(1)}

	// Two commands at the same time change different settings: neither may undo the other.
	w.runAdminCommand(state.SetRebalance{Change: partition.RebalanceChange{Paused: new(true)}})
	w.runAdminCommand(state.SetRebalance{Change: limits})
	w.after(w.drawDuration(4*time.Second), func() {
		w.runAdminCommand(state.SetRebalance{Change: partition.RebalanceChange{Paused: new(false)}})
	})
}

// isRemoved reports whether the leader knows that this disk was removed from the cluster.
func (p *process) isRemoved() bool {
	leader := p.n.w.raft.leader()
	self := partition.Replica{Node: p.n.id, Store: p.self.Store}
	return leader != nil && slices.Contains(leader.machine.RemovedStores(), self)
}

// rejoinWithEmptyDisk plays the operator for a removed node, by restarting it with an empty disk.
func (p *process) rejoinWithEmptyDisk() {
	n := p.n
	p.later(time.Second, func() {
		if n == n.w.spare() {
			n.w.resolveClone()
			return
		}
		n.wipe()
		n.start()
	})
}
