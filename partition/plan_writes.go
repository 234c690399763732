package partition

import "slices"

// Outcome is what happens to the replicas of a node that stays down.
type Outcome string

// The possible outcomes. Except with OutcomeReplaced, only partitions that reject writes receive new replicas.
const (
	OutcomeReplaced    Outcome = "replaced"      // other nodes get all replicas
	OutcomeLargeLoss   Outcome = "large-loss"    // so many nodes are down that an operator decides
	OutcomeNoSpareNode Outcome = "no-spare-node" // the other nodes are too few for all replicas
)

// WriteRepairs counts the partitions that reject writes because of lost nodes, by what a plan does for them.
type WriteRepairs struct {
	Planned  int `json:"planned"`   // the partitions that get a copy
	NoTarget int `json:"no_target"` // the partitions whose copy no live node can take
}

// PlanWriteRepairs predicts what Plan would do with these options for the partitions that reject writes.
func PlanWriteRepairs(m *Map, o PlanOptions) WriteRepairs {
	if !m.Placed() || o.IsLost == nil {
		return WriteRepairs{}
	}
	return newPlan(m, o).repairWrites(o)
}

// repairWrites replaces one learner on a lost node in each partition that rejects writes. The partition
// keeps its other lost learners. If it still rejects writes after the move, the next plan replaces another one.
func (p *plan) repairWrites(o PlanOptions) (repairs WriteRepairs) {
	if o.IsLost == nil {
		return repairs
	}

	for i := range p.m.Partitions {
		c := &p.m.Partitions[i]
		hasSource := o.IsLive == nil || o.IsLive(c.Primary)
		if p.pinned[i] || !hasSource || p.countUsable(c) >= c.MinInSync {
			continue
		}

		lost := slices.DeleteFunc(slices.Clone(p.planned[i]), func(n int) bool {
			return p.isInSync(c.ID, n) || !o.IsLost(p.nodes[n].ID)
		})
		switch {
		case len(lost) == 0:
			continue
		case p.replaceLost(c.ID, lost):
			repairs.Planned++
		default:
			repairs.NoTarget++
		}
	}
	return repairs
}

// countUsable counts the replicas that are in sync, and the learners that can catch up.
func (p *plan) countUsable(c *Configuration) int {
	count := len(c.Replicas)
	for _, n := range p.current[c.ID] {
		if p.mayLead[n] && !p.isInSync(c.ID, n) {
			count++
		}
	}
	return count
}

// replaceLost plans the move of one of a partition's lost learners. The target is as far from the remaining replicas
// as possible, but may exceed the limit of its zone or machine.
func (p *plan) replaceLost(id ID, lost []int) bool {
	remaining := slices.DeleteFunc(slices.Clone(p.planned[id]), func(n int) bool { return slices.Contains(lost, n) })
	lacksSpace := false
	to := p.leastCrowded(id, remaining, func(n int) bool {
		if !p.accepts[n] || p.m.Partitions[id].Contains(p.nodes[n].ID) {
			return false
		}
		lacksSpace = lacksSpace || !p.fits(id, n)
		return p.fits(id, n)
	})
	if to == noNode {
		if lacksSpace {
			p.addUnplaced(need{ids: []ID{id}, from: lost[0]}, "it rejects writes")
		}
		return false
	}

	p.addReplica(id, to)
	from := lost[0]
	for _, n := range lost[1:] {
		if p.prefersRemoving(id, n, from) {
			from = n
		}
	}
	p.removeReplica(id, from)

	p.pinned[id] = true
	p.writeRepairs = append(p.writeRepairs, Move{
		Partition: id,
		From:      p.nodes[from].ID,
		To:        p.nodes[to].ID,
		Reason:    "it rejects writes, and " + string(p.nodes[from].ID) + " has been down for too long",
	})
	return true
}
