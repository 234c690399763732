package simulation

import (
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// moveChecker checks that no move weakens a partition (partition/DESIGN.md). It follows each move from its proposal
// to its completion, and then compares the partition with the start and the goal of the plan that the move came from.
type moveChecker struct {
	*journal
	proposed map[proposedMove]route
	begun    map[partition.Move]route // the keys are moves as the map lists them, with their start versions
	// unreachedGoals contains the goal of each partition whose last completed move did not reach it.
	unreachedGoals map[partition.ID][]partition.NodeID
}

// proposedMove is a move, and the version of the map that it was planned from.
type proposedMove struct {
	version uint64
	move    partition.Move
}

// route is what a plan intends for one partition.
type route struct {
	plannedFrom *partition.Map     // this map names the zones and machines that the planner knew
	start, goal []partition.NodeID // goal is sorted
}

func newMoveChecker(j *journal) *moveChecker {
	return &moveChecker{
		journal:        j,
		proposed:       map[proposedMove]route{},
		begun:          map[partition.Move]route{},
		unreachedGoals: map[partition.ID][]partition.NodeID{},
	}
}

// recordPlan records the routes of the moves that a leader proposes. The command contains only the moves that begin
// now, so recordPlan repeats the leader's plan to learn the goals.
func (k *moveChecker) recordPlan(m *partition.Map, o partition.PlanOptions, c state.BeginMoves) {
	plan := partition.Plan(m, o)
	for _, move := range c.Moves {
		if !slices.Contains(plan, move) {
			k.fail(violation.Placement, "the leader begins %v, which is not in its plan %v", move, plan)
		}

		r := route{plannedFrom: m, start: m.Partitions[move.Partition].Nodes()}
		r.goal = slices.Clone(r.start)
		for _, planned := range plan {
			if planned.Partition == move.Partition {
				r.goal = planned.ApplyTo(r.goal)
			}
		}
		slices.Sort(r.goal)
		k.proposed[proposedMove{c.Version, move}] = r
	}
}

// checkCommand notes the moves that a committed command has begun, and checks those that it has completed.
func (k *moveChecker) checkCommand(a *appliedCommand) {
	switch c := a.command.(type) {
	case state.BeginMoves:
		for i, result := range a.result.Partitions {
			if result.Err == nil {
				move, _ := a.after.Move(result.Partition)
				k.begun[*move] = k.proposed[proposedMove{c.Version, c.Moves[i]}]
			}
		}
	case state.EndMoves, state.ChangePartitions:
		for _, move := range a.before.Moves {
			next := &a.after.Partitions[move.Partition]
			_, isMoving := a.after.Move(move.Partition)
			tookEffect := !next.Contains(move.From) && (move.To == "" || next.InSync(move.To))
			if !isMoving && tookEffect && move.Primary == "" {
				k.checkCompleted(move, next)
			}
		}
	}
}

// checkCompleted checks the configuration that a completed move has left.
func (k *moveChecker) checkCompleted(move partition.Move, c *partition.Configuration) {
	r := k.begun[move]
	now := slices.Sorted(slices.Values(c.Nodes()))
	if !slices.Equal(now, slices.Sorted(slices.Values(move.ApplyTo(r.start)))) {
		return // a fault or a recovery has changed the other replicas since the plan, which is not the move's doing
	}

	if r.plannedFrom.IsWeakened(r.start, now, r.goal) {
		k.fail(violation.Placement, "WEAKENED: %v leaves the replicas on %v, between %v and %v", move, now, r.start, r.goal)
	}

	if earlier, isHalfway := k.unreachedGoals[c.ID]; isHalfway && !slices.Equal(earlier, r.goal) {
		k.coverage[goalsChanged]++
	}
	delete(k.unreachedGoals, c.ID)
	if !slices.Equal(now, r.goal) {
		k.coverage[movesShortOfGoal]++
		k.unreachedGoals[c.ID] = r.goal
	}
}
