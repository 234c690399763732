package liveness

import (
	"slices"

	"github.com/holdfast-io/holdfast/partition"
)

// situation identifies the input of a failoverPlanner. If the planner returned no commands for a situation,
// Tick does not run the planner again until the situation changes.
type situation struct {
	m          *partition.Map
	states     []nodeSituation
	corrupt    [][]CorruptReplica // one list per node
	unverified [][]partition.ID   // one list per node
}

// nodeSituation contains the scalar fields of a node's Health that a situation compares.
type nodeSituation struct {
	state                                      State
	isStalled, hasRecentHeartbeat, hasResigned bool
}

func situationOf(m *partition.Map, health map[partition.NodeID]Health) situation {
	states := make([]nodeSituation, len(m.Nodes))
	var corrupt [][]CorruptReplica
	var unverified [][]partition.ID
	for i := range m.Nodes {
		h := health[m.Nodes[i].ID]
		states[i] = nodeSituation{
			state:              h.State,
			isStalled:          h.isStalled,
			hasRecentHeartbeat: h.hasRecentHeartbeat,
			hasResigned:        h.hasResigned,
		}
		corrupt = append(corrupt, h.CorruptReplicas)
		unverified = append(unverified, h.UnverifiedReplicas)
	}
	return situation{m: m, states: states, corrupt: corrupt, unverified: unverified}
}

// equal reports whether two situations are the same. The zero situation equals none, which forces a new plan.
func (s situation) equal(o situation) bool {
	if s.m == nil || s.m != o.m {
		return false
	}
	return slices.Equal(s.states, o.states) &&
		slices.EqualFunc(s.corrupt, o.corrupt, slices.Equal) &&
		slices.EqualFunc(s.unverified, o.unverified, slices.Equal)
}
