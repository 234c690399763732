package partition

import (
	"cmp"
	"fmt"
	"math"
	"slices"
)

// Space is a node's disk space in bytes, after the moves in progress.
type Space struct {
	// Available is what new replicas may take. It is negative if a part of the headroom is used.
	Available int64
	// Shortage is positive if the node should give replicas of that size away.
	Shortage int64
	// Capacity is what would be available if the node had no replicas.
	Capacity int64
	// IsUnreliable says that the available space has not lasted before. The node gets no replica for balance.
	IsUnreliable bool
	// IsCleared says that an earlier plan has made space on the node. Only replicas that must move may take it.
	IsCleared bool
}

// Unplaced is a partition that needs a new replica, and fits on no node that may have one.
type Unplaced struct {
	Partition ID     `json:"partition"`
	Bytes     int64  `json:"bytes"`
	Reason    string `json:"reason"` // why the partition needs a new replica
}

// loadSpace sets the sizes of the partitions, and the space of the nodes.
func (p *plan) loadSpace(o PlanOptions) {
	p.sizes = make([]int64, len(p.m.Partitions))
	if o.Size != nil {
		for i := range p.sizes {
			p.sizes[i] = o.Size(ID(i))
		}
	}
	for _, n := range p.nodes {
		space, isLimited := o.Space[n.ID]
		if !isLimited {
			space.Available = math.MaxInt64
		}
		p.space = append(p.space, space)
	}
}

// fits reports whether a node has a replica of the partition, or the space for one. Replicas that leave the node
// free no space for the same plan. So the moves of a plan fit in any order.
func (p *plan) fits(id ID, node int) bool {
	return (p.sizes[id] <= p.space[node].Available && !slices.Contains(p.blocked[id], node)) || slices.Contains(p.current[id], node)
}

// keepUnreplaced handles the partitions that addMissing could not complete. They keep the replicas that trimExcess
// has removed, and are unplaced if space is what they lack.
func (p *plan) keepUnreplaced() {
	for i := range p.planned {
		id := ID(i)
		if p.pinned[i] || len(p.planned[i]) >= p.factor {
			continue
		}
		if p.lacksSpace(id) {
			p.addUnplaced(need{ids: []ID{id}, from: noNode}, p.describeNeed(id))
		}
		for _, n := range p.current[i] {
			if len(p.planned[i]) < p.factor && !slices.Contains(p.planned[i], n) {
				p.addReplica(id, n)
			}
		}
	}
}

// lacksSpace reports whether a live node could get a replica of the partition if it had the space.
func (p *plan) lacksSpace(id ID) bool {
	inAnyDomain := p.isUnderReplicated(id)
	for n := range p.nodes {
		if p.mayLead[n] && !slices.Contains(p.planned[id], n) && !p.fits(id, n) && (inAnyDomain || p.keepsSpread(id, n, noNode)) {
			return true
		}
	}
	return false
}

// describeNeed says why a partition has too few planned replicas.
func (p *plan) describeNeed(id ID) string {
	switch {
	case p.isUnderReplicated(id):
		return "it lacks a replica"
	case len(p.current[id]) < p.factor:
		return "a replica must leave a node that is not active"
	}
	return "a zone or machine has too many of its replicas"
}

func (p *plan) addUnplaced(n need, reason string) {
	id := n.ids[0]
	p.needs = append(p.needs, n)
	p.unplaced = append(p.unplaced, Unplaced{Partition: id, Bytes: p.sizes[id], Reason: reason})
}

// shed moves replicas away from the nodes that are short of space.
func (p *plan) shed() {
	for i := range p.planned {
		for _, list := range [2][]int{p.current[i], p.blocked[i]} {
			for _, n := range list {
				if !p.pinned[i] && len(p.planned[i]) == p.factor && !slices.Contains(p.planned[i], n) {
					p.space[n].Shortage -= p.sizes[i] // the replica leaves anyway
				}
			}
		}
	}
	for n := range p.nodes {
		if p.space[n].Shortage > 0 {
			p.shedFrom(n)
		}
	}
}

// shedFrom makes up for a node's shortage, as far as its replicas fit elsewhere.
func (p *plan) shedFrom(from int) {
	reason := fmt.Sprintf("%s is short of disk space", p.nodes[from].ID)
	p.space[from].Shortage = p.giveAway(from, p.space[from].Shortage, reason)
	if p.space[from].Shortage <= 0 || len(p.hosted[from]) == 0 {
		return
	}
	// If every node has every partition, a full disk says all that there is to say.
	if !p.full[from] || len(p.nodes) > p.factor {
		p.addUnplaced(need{ids: p.largestFirst(from), from: from}, reason)
	}
}

func (p *plan) largestFirst(node int) []ID {
	return slices.SortedFunc(slices.Values(p.hosted[node]), func(a, b ID) int { return cmp.Or(cmp.Compare(p.sizes[b], p.sizes[a]), cmp.Compare(a, b)) })
}

// giveAway moves a node's largest replicas that fit elsewhere, until they free some bytes. Their targets may exceed
// their quotas. It returns the bytes that are still to free.
func (p *plan) giveAway(from int, bytes int64, reason string) int64 {
	for _, id := range p.largestFirst(from) {
		to := p.targetWithMostSpace(id, from)
		if to == noNode || p.isChanged(id) {
			continue
		}
		p.removeReplica(id, from)
		p.addReplica(id, to)
		p.pinned[id] = true
		p.shedding = append(p.shedding, Move{Partition: id, From: p.nodes[from].ID, To: p.nodes[to].ID, Reason: reason})
		bytes -= p.sizes[id]
		if bytes <= 0 {
			break
		}
	}
	return bytes
}

// isChanged reports whether the plan has a move of the partition already.
func (p *plan) isChanged(id ID) bool {
	return len(p.planned[id]) != len(p.current[id]) || len(p.nodesOnlyInFirst(p.planned[id], p.current[id])) > 0
}

// targetWithMostSpace returns the node that can take a replica from another one, and leaves it the most space to
// grow. It returns noNode if there is none. An unreliable node is the last resort, and only of a reliable one.
func (p *plan) targetWithMostSpace(id ID, from int) int {
	isBetter := func(a, b Space) bool {
		if a.IsUnreliable != b.IsUnreliable {
			return b.IsUnreliable
		}
		return a.Available > b.Available
	}
	best := noNode
	for n, space := range p.space {
		mayReturn := space.IsUnreliable && p.space[from].IsUnreliable
		if !mayReturn && p.canPlace(id, n, from) && (best == noNode || isBetter(space, p.space[best])) {
			best = n
		}
	}
	return best
}

// obstacles says why the planned placement is not balanced.
func (p *plan) obstacles() (out []string) {
	for n, node := range p.nodes {
		var text string
		switch {
		case p.full[n]:
			text = "has a full disk"
		case p.space[n].Shortage > 0:
			text = "is short of disk space, and no other node can take more of its replicas now"
		case !p.mayLead[n]:
			text = "gets nothing now: it is not live, or a copy to it is stuck or has failed"
		case slices.Contains(p.avoided, n):
			text = "gets only repairs now: it is slow, or a move to it was cancelled"
		case p.replicaCount[n] >= p.quota[n]:
			continue
		case p.space[n].IsUnreliable:
			text = "was short of disk space repeatedly, so it gets its share later, or after its restart"
		case p.space[n].IsCleared:
			text = "keeps its disk space for a partition that fits nowhere"
		case p.space[n].Available < slices.Max(p.sizes):
			text = fmt.Sprintf("has disk space for only %d of its share of %d replicas", p.replicaCount[n], p.quota[n])
		default:
			text = fmt.Sprintf("gets only %d of its share of %d replicas: no other replica can move there now", p.replicaCount[n], p.quota[n])
		}
		out = append(out, fmt.Sprintf("%s %s", node.ID, text))
	}
	incomplete := 0
	for i := range p.planned {
		if len(p.planned[i]) < p.m.Settings.ReplicationFactor {
			incomplete++
		}
	}
	if incomplete > 0 {
		out = append(out, fmt.Sprintf("%d of %d partitions cannot get all their replicas on active nodes now", incomplete, len(p.planned)))
	}
	return out
}
