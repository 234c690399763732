package partition

import (
	"fmt"
	"slices"
)

// obstacles explains why the planned placement is not balanced.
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
		case slices.Contains(p.lastResorts, n):
			text = "gets only replicas that no other node can take: it is or was slow"
		case slices.Contains(p.avoided, n):
			text = "gets only repairs now: it is or was slow, or a move to it was cancelled"
		case p.replicaCount[n] >= p.quota[n]:
			continue // the node gets its full share
		case p.space[n].IsUnreliable:
			text = "was short of disk space repeatedly, so it gets its share later, or after its restart"
		case p.space[n].IsCleared:
			text = "keeps its disk space for a partition that fits nowhere"
		case p.space[n].Available < slices.Max(p.sizes):
			text = fmt.Sprintf("has disk space for only %d of its share of %d replicas", p.replicaCount[n], p.quota[n])
		default:
			text = fmt.Sprintf("gets only %d of its share of %d replicas: no other replica can move there now",
				p.replicaCount[n], p.quota[n])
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
		out = append(out, fmt.Sprintf("%d of %d partitions cannot get all their replicas on active nodes now",
			incomplete, len(p.planned)))
	}
	return out
}
