package partition

import (
	"fmt"
	"slices"
)

// maxNeeds limits the needs that one plan examines, because each costs a pass over a node's replicas.
const maxNeeds = 8

// A need is a replica that should be placed but currently fits on no node.
type need struct {
	ids  []ID // the candidates, largest first; placing any one of them meets the need
	from int  // the node that the replica leaves, or noNode
}

// clearSpace moves replicas away from a node, so that a later plan can give it a replica that fits nowhere now.
// It returns that node, or "".
func (p *plan) clearSpace(isSpaceChanging bool) NodeID {
	// Space that an earlier plan has freed is reserved, so the remaining steps must not fill it.
	for n := range p.nodes {
		if p.space[n].IsCleared {
			p.accepts[n] = false
		}
	}

	// Other moves, whether recent or planned, may free the space by themselves.
	if len(p.needs) == 0 || isSpaceChanging || len(p.moves()) > 0 {
		return ""
	}

	for _, unmet := range p.needs[:min(len(p.needs), maxNeeds)] {
		id, node := p.nodeToClear(unmet)
		if node == noNode {
			continue
		}
		if p.clearNode(node, id) {
			p.accepts[node] = false
			return p.nodes[node].ID
		}
	}
	return ""
}

// nodeToClear picks the smallest partition of a need that would fit on some node if that node were emptier. Among
// such nodes, it returns the one with the most available space. Clearing only adds to that space, so the next plan
// chooses the same node.
func (p *plan) nodeToClear(unmet need) (ID, int) {
	for _, id := range slices.Backward(unmet.ids) {
		best := noNode
		for n, space := range p.space {
			isUsable := p.mayLead[n] && !space.IsUnreliable && !slices.Contains(p.avoided, n)
			fitsOnceCleared := space.Available < p.sizes[id] && p.sizes[id] <= space.Capacity
			if !isUsable || !fitsOnceCleared || !p.keepsSpread(id, n, unmet.from) {
				continue
			}
			if best == noNode || space.Available > p.space[best].Available {
				best = n
			}
		}

		if best != noNode {
			return id, best
		}
	}
	return 0, noNode
}

// clearNode plans moves that free enough space on node for the partition, and reports whether it succeeded.
func (p *plan) clearNode(node int, id ID) bool {
	firstMove := len(p.shedding)
	reason := fmt.Sprintf("%s needs the disk space for %v", p.nodes[node].ID, id)
	bytesMissing := p.giveAway(node, p.sizes[id]-p.space[node].Available, reason)
	if bytesMissing <= 0 {
		return true
	}

	// The moves do not free enough space, so undo them.
	for _, move := range p.shedding[firstMove:] {
		p.removeReplica(move.Partition, p.index[move.To])
		p.addReplica(move.Partition, node)
		p.pinned[move.Partition] = false
	}
	p.shedding = p.shedding[:firstMove]
	return false
}
