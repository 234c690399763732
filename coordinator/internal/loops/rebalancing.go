package loops

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/rebalance"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// rebalanceInterval returns the time between two ticks of the rebalancer, which is shorter during moves.
func rebalanceInterval(m *partition.Map) time.Duration {
	if len(m.Moves) == 0 {
		return 100 * time.Millisecond
	}
	return 50 * time.Millisecond
}

// rebalancing holds the rebalancer, and the state that other goroutines share with its loop.
type rebalancing struct {
	rebalancer       *rebalance.Rebalancer // only rebalanceLoop uses the rebalancer
	cancelledTargets cancelledTargets
	planState        atomic.Pointer[rebalance.PlanState] // the plan state of the last tick
}

// cancelledTargets holds the targets of cancelled moves until the rebalancer's goroutine takes them.
type cancelledTargets struct {
	mu    sync.Mutex
	nodes []partition.NodeID
}

func (t *cancelledTargets) add(id partition.NodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.nodes = append(t.nodes, id)
}

func (t *cancelledTargets) take() []partition.NodeID {
	t.mu.Lock()
	defer t.mu.Unlock()
	nodes := t.nodes
	t.nodes = nil
	return nodes
}

// Avoid keeps the next moves away from a node, because an operator has cancelled a move to it.
func (l *Loops) Avoid(id partition.NodeID) { l.rebalancing.cancelledTargets.add(id) }

// PlanState returns the rebalancer's view at its last tick, such as its options and the nodes that are down.
func (l *Loops) PlanState() *rebalance.PlanState { return l.rebalancing.planState.Load() }

// rebalanceLoop ticks the rebalancer, and commits its commands on the leader. The other coordinators
// only watch, so that they too know how long nodes have been down.
func (l *Loops) rebalanceLoop() {
	previous := l.FSM.Map()
	for l.Scope.WaitTick(rebalanceInterval(l.FSM.Map())) {
		m := l.FSM.Map()
		if l.Member.Leading() {
			l.logMoves(previous, m)
		}
		previous = m

		if l.mayChangeMap() {
			l.tickRebalancer(m)
		} else {
			l.watchNodes(m)
		}
	}
}

// tickRebalancer lets the rebalancer plan, and commits its commands in order.
func (l *Loops) tickRebalancer(m *partition.Map) {
	rebalancer := l.rebalancing.rebalancer
	for _, id := range l.rebalancing.cancelledTargets.take() {
		rebalancer.Avoid(l.Scope.Now(), id)
	}

	health := l.Detector.Health(m)
	commands := rebalancer.Tick(l.Scope.Now(), m, health)
	l.publishPlanState(m, health)

	for _, command := range commands {
		result, err := l.Member.CommitInternal(command)
		l.logRebalanceCommand(m, command, result, err)
	}
}

// watchNodes shows the rebalancer the nodes' health without asking it for commands.
func (l *Loops) watchNodes(m *partition.Map) {
	health := l.Detector.Health(m)
	l.rebalancing.rebalancer.Watch(l.Scope.Now(), m, health)
	l.publishPlanState(m, health)
}

// publishPlanState updates what PlanState returns.
func (l *Loops) publishPlanState(m *partition.Map, health rebalance.NodeHealth) {
	planState := l.rebalancing.rebalancer.PlanState(l.Scope.Now(), m, health)
	l.rebalancing.planState.Store(&planState)
}

// logMoves logs and counts the moves that began or ended between two maps. Most moves end with the change that
// removes the outgoing replica, not with a command of the rebalancer.
func (l *Loops) logMoves(before, after *partition.Map) {
	if len(before.Moves)+len(after.Moves) == 0 || before == after {
		return
	}

	// Diff is given only the moves, so that it does not compare all partitions.
	diff := partition.Diff(&partition.Map{Moves: before.Moves}, &partition.Map{Moves: after.Moves})
	for _, d := range diff.Moves {
		if d.Old != nil {
			l.Metrics.Moves.WithLabelValues("ended", moveKind(d.Old)).Inc()
			l.log.Info("move ended", "move", d.Old.String())
		}
		if d.New != nil {
			l.Metrics.Moves.WithLabelValues("begun", moveKind(d.New)).Inc()
			l.log.Info("move began", "move", d.New.String(), "reason", d.New.Reason)
		}
	}
}

// moveKind returns the value of the metric label "kind" for a move.
func moveKind(move *partition.Move) string {
	if move.Primary != "" {
		return "primary"
	}
	return "replica"
}

// logRebalanceCommand logs the outcome of a rebalancer's command.
func (l *Loops) logRebalanceCommand(m *partition.Map, command state.Command, result state.Result, err error) {
	if errors.Is(err, state.ErrStale) {
		l.log.Debug("rebalancing: the map has changed since the plan; planning again", "err", err)
		return
	}
	if err != nil {
		l.log.Warn("rebalancing: command not committed; retrying", "err", err)
		return
	}

	for _, outcome := range result.Partitions {
		if outcome.Err != nil {
			l.log.Warn("rebalancing: change of a partition rejected; planning again",
				"partition", outcome.Partition.String(), "err", outcome.Err)
		}
	}

	switch v := command.(type) {
	case state.SetMembership:
		if v.Membership == partition.Replaced {
			l.log.Warn("node has been down for too long: rebuilding its replicas on other nodes",
				"node", v.Node, "incarnation_number", v.IncarnationNumber)
		} else {
			l.log.Info("replaced node is live again: moving replicas back to it",
				"node", v.Node, "incarnation_number", v.IncarnationNumber)
		}
	case state.AcceptLogs:
		l.log.Warn("restarted nodes have waited too long for other replicas: partitions continue from their logs",
			"partitions", len(v.Logs))
	case state.RemoveNode:
		l.log.Info("node removed from the map: it has no replicas left", "node", v.Node)
	case state.EndMoves:
		l.logCancelledMoves(m, v, result)
	}
}

// logCancelledMoves logs and counts the moves of m that a committed command has cancelled.
func (l *Loops) logCancelledMoves(m *partition.Map, command state.EndMoves, result state.Result) {
	for i, e := range command.Moves {
		move, found := m.Move(e.Partition)
		wasCancelled := e.Cancel && result.Partitions[i].Err == nil
		if found && wasCancelled {
			l.Metrics.Moves.WithLabelValues("cancelled", moveKind(move)).Inc()
			l.log.Info("move cancelled", "move", move.String(), "reason", e.Reason)
		}
	}
}
