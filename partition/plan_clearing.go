package partition

import (
	"fmt"
	"slices"
)

// maxNeeds limits the needs that one plan examines, because each costs a pass over a node's replicas.
const maxNeeds = 8

// need is a replica that fits on no node now.
type need struct {
	ids  []ID // any of these partitions helps; the largest comes first
	from int  // the node that the replica leaves, or noNode
}

// clearSpace moves replicas away from a node, so that a later plan can give it a replica that fits nowhere now.
// It returns that node, or "".
func (p *plan) clearSpace(isSpaceChanging bool) NodeID {
	for n := range p.nodes {
		p.accepts[n] = p.accepts[n] && !p.space[n].IsCleared
	}
	if len(p.needs) == 0 || isSpaceChanging || len(p.moves()) > 0 {
		return ""
	}
	for _, need := range p.needs[:min(len(p.needs), maxNeeds)] {
		if id, node := p.nodeToClear(need); node != noNode && p.clearNode(node, id) {
			p.accepts[node] = false
			return p.nodes[node].ID
		}
	}
	return ""
}

// nodeToClear returns the smallest partition of a need that an emptier node could hold, and of those nodes the one
// with the most space. Clearing adds to that space, so the next plan chooses the same node.
func (p *plan) nodeToClear(need need) (ID, int) {
	for _, id := range slices.Backward(need.ids) {
		best := noNode
		for n, space := range p.space {
			isUsable := p.mayLead[n] && !space.IsUnreliable && !slices.Contains(p.avoided, n)
			canHold := isUsable && space.Available < p.sizes[id] && p.sizes[id] <= space.Capacity
			if canHold && p.keepsSpread(id, n, need.from) && (best == noNode || space.Available > p.space[best].Available) {
				best = n
			}
		}
		if best != noNode {
			return id, best
		}
	}
	return 0, noNode
}

// clearNode plans the moves after which a partition fits on a node. It plans none if they would not suffice.
func (p *plan) clearNode(node int, id ID) bool {
	before := len(p.shedding)
	reason := fmt.Sprintf("%s needs the disk space for %v", p.nodes[node].ID, id)
	if p.giveAway(node, p.sizes[id]-p.space[node].Available, reason) <= 0 {
		return true
	}
	for _, v := range p.shedding[before:] {
		p.removeReplica(v.Partition, p.index[v.To])
		p.addReplica(v.Partition, node)
		p.pinned[v.Partition] = false
	}
	p.shedding = p.shedding[:before]
	return false
}
