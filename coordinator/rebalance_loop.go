package coordinator

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/rebalance"
	"github.com/holdfast-io/holdfast/coordinator/state"
	"github.com/holdfast-io/holdfast/partition"
)

// rebalanceInterval is the time between two ticks of the rebalancer.
const rebalanceInterval = 50 * time.Millisecond

// rebalancing is the rebalancer, and what other goroutines exchange with its loop.
type rebalancing struct {
	rebalancer       *rebalance.Rebalancer // for rebalanceLoop only
	cancelledTargets cancelledTargets
	outlook          atomic.Pointer[rebalance.Outlook] // of the last tick
}

func (r *rebalancing) init(t Timings) {
	r.rebalancer = rebalance.New(rebalance.Config{ReplaceAfter: t.ReplaceAfter})
	r.outlook.Store(&rebalance.Outlook{})
}

// rebalanceLoop ticks the rebalancer, and commits its commands on the leader. The other coordinators
// only watch, so that each knows for how long nodes have been away.
func (c *Coordinator) rebalanceLoop() {
	rebalancer := c.rebalancing.rebalancer
	previous := c.fsm.Map()
	for range c.scope.Ticks(rebalanceInterval) {
		m := c.fsm.Map()
		if c.member.Leading() {
			c.logMoves(previous, m)
		}
		previous = m
		if !c.member.CanChangeMap() || c.fsm.IsFrozen() {
			health := c.health(m)
			rebalancer.Watch(c.scope.Now(), m, health)
			c.rebalancing.outlook.Store(new(rebalancer.Outlook(c.scope.Now(), m, health)))
			continue
		}
		for _, id := range c.rebalancing.cancelledTargets.take() {
			rebalancer.Avoid(c.scope.Now(), id)
		}
		health := c.health(m)
		commands := rebalancer.Tick(c.scope.Now(), m, health)
		c.rebalancing.outlook.Store(new(rebalancer.Outlook(c.scope.Now(), m, health)))
		for _, command := range commands {
			result, err := c.member.CommitInternal(command)
			c.logRebalanceCommand(m, command, result, err)
		}
	}
}

// logMoves logs the moves that began or ended between two maps. Most moves end with the change that
// removes the outgoing replica, not with a command of the rebalancer.
func (c *Coordinator) logMoves(before, after *partition.Map) {
	if len(before.Moves)+len(after.Moves) == 0 || before == after {
		return
	}
	for _, d := range partition.Diff(&partition.Map{Moves: before.Moves}, &partition.Map{Moves: after.Moves}).Moves {
		if d.Old != nil {
			c.metrics.Moves.WithLabelValues("ended", moveKind(d.Old)).Inc()
			c.log.Info("move ended", "move", d.Old.String())
		}
		if d.New != nil {
			c.metrics.Moves.WithLabelValues("begun", moveKind(d.New)).Inc()
			c.log.Info("move began", "move", d.New.String(), "reason", d.New.Reason)
		}
	}
}

// moveKind returns the value of the metrics' label kind.
func moveKind(v *partition.Move) string {
	if v.Primary != "" {
		return "primary"
	}
	return "replica"
}

// logRebalanceCommand logs the outcome of a rebalancer's command.
func (c *Coordinator) logRebalanceCommand(m *partition.Map, command state.Command, result state.Result, err error) {
	if errors.Is(err, state.ErrStale) {
		c.log.Debug("rebalancing: the map has changed since the plan; planning again", "err", err)
		return
	}
	if err != nil {
		c.log.Warn("rebalancing: command not committed; retrying", "err", err)
		return
	}
	for _, v := range result.Partitions {
		if v.Err != nil {
			c.log.Warn("rebalancing: change of a move refused; planning again", "partition", v.Partition.String(), "err", v.Err)
		}
	}
	switch v := command.(type) {
	case state.SetMembership:
		if v.Membership == partition.Replaced {
			c.log.Warn("node has been away for too long: other nodes get its replicas", "node", v.Node, "incarnation_number", v.IncarnationNumber)
		} else {
			c.log.Info("replaced node is live again: it gets its share", "node", v.Node, "incarnation_number", v.IncarnationNumber)
		}
	case state.RemoveNode:
		c.log.Info("node removed from the map: it has no replicas left", "node", v.Node)
	case state.EndMoves:
		for i, e := range v.Moves {
			known, ok := m.Move(e.Partition)
			if ok && e.Cancel && result.Partitions[i].Err == nil {
				c.metrics.Moves.WithLabelValues("cancelled", moveKind(known)).Inc()
				c.log.Info("move cancelled", "move", known.String(), "reason", e.Reason)
			}
		}
	}
}
