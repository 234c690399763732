package partition

import (
	"fmt"
	"slices"
)

// relieveFullNodes returns transfers of the primary role away from full nodes. The role
// goes to an in-sync replica on a node with room: the node with the fewest primaries.
func (p *plan) relieveFullNodes() []Move {
	if !slices.Contains(p.full, true) {
		return nil
	}
	var out []Move
	primaryCounts := p.m.PrimaryCounts()
	for i := range p.m.Partitions {
		c := &p.m.Partitions[i]
		if from, known := p.index[c.Primary]; !known || !p.full[from] || p.pinned[i] {
			continue
		}
		best := NodeID("")
		for _, r := range c.Replicas {
			if n, known := p.index[r.Node]; known && p.mayLead[n] && (best == "" || primaryCounts[r.Node] < primaryCounts[best]) {
				best = r.Node
			}
		}
		if best != "" {
			primaryCounts[best]++
			out = append(out, Move{Partition: c.ID, Primary: best, Reason: fmt.Sprintf("the disk of %s is full", c.Primary)})
		}
	}
	return out
}
