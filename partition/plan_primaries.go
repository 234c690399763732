package partition

import (
	"fmt"
	"slices"
)

// balancePrimaries returns the transfers of the primary role that balance the primaries, as
// few as possible. It returns none while a partition moves or has a learner, or while an
// active node cannot take replicas: the next plan would undo them.
func (p *plan) balancePrimaries() []Move {
	if !p.allMayLead || len(p.m.Moves) > 0 {
		return nil
	}
	sets, current := make([][]int, len(p.planned)), make([]int, len(p.planned))
	for i := range p.m.Partitions {
		c := &p.m.Partitions[i]
		current[i] = -1
		if p.pinned[i] {
			continue
		}
		for _, r := range c.Replicas {
			n, active := p.index[r.Node]
			if !active || len(c.Learners) > 0 {
				return nil
			}
			sets[i] = append(sets[i], n)
			if r.Node == c.Primary {
				current[i] = n
			}
		}
	}
	chosen := choosePrimaries(sets, p.weights, current)
	var out []Move
	for _, i := range p.orderHandovers(current, chosen) {
		out = append(out, Move{
			Partition: ID(i), Primary: p.nodes[chosen[i]].ID,
			Reason: fmt.Sprintf("%s has more than its share of primaries", p.nodes[current[i]].ID),
		})
	}
	return out
}

// orderHandovers sorts the partitions whose primary changes so that every prefix of the
// list makes the primaries more even. In another order, the next plan could undo a prefix,
// and plans would never end. Transfers that do not reduce a difference come last.
func (p *plan) orderHandovers(current, chosen []int) []int {
	primaries := make([]int, len(p.nodes))
	var changes, first, later []int
	for i, n := range current {
		if n >= 0 {
			primaries[n]++
		}
		if n != chosen[i] {
			changes = append(changes, i)
		}
	}
	gap := func(i int) int {
		from, to := current[i], chosen[i]
		return primaries[from]*p.weights[to] - primaries[to]*p.weights[from]
	}
	order := make(map[int]int, len(changes))
	for _, i := range changes {
		order[i] = gap(i)
	}
	slices.SortStableFunc(changes, func(a, b int) int { return order[b] - order[a] })
	for _, i := range changes {
		if gap(i) <= 0 {
			later = append(later, i)
			continue
		}
		primaries[current[i]]--
		primaries[chosen[i]]++
		first = append(first, i)
	}
	return append(first, later...)
}
