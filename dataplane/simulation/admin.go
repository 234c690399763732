package simulation

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	// adminAttemptTimeout is how long the operator waits for the reply to one attempt, and
	// adminCommandTimeout how long one command is tried.
	adminAttemptTimeout = time.Second
	adminCommandTimeout = 5 * time.Second
)

// adminClient is the operator's command line. It sends admin commands to the coordinators over an unreliable
// connection, retries them, and checks that what it is told about each command is true.
type adminClient struct {
	*environment
	net  *network
	raft *raftGroup

	seenMap  *partition.Map           // the map that the operator has read, or nil for the newest map
	commands map[string]*adminCommand // the key is the operation ID
}

// commandOutcome is what the operator knows about an admin command. A command is pending until a result makes it
// applied or rejected, or its deadline makes it unknown or not applied. A late result still settles an unknown one.
type commandOutcome int

const (
	commandPending commandOutcome = iota
	commandApplied
	commandRejected
	commandNotApplied // the command was not applied and never will be
	commandUnknown    // the command may have been applied, or may still be
)

var commandOutcomeNames = [...]string{
	commandPending:    "pending",
	commandApplied:    "applied",
	commandRejected:   "rejected",
	commandNotApplied: "not applied",
	commandUnknown:    "unknown",
}

// attemptReply is the reply to one attempt at a command. The zero value means that the attempt was not applied.
type attemptReply struct {
	result       *state.OperationRecord
	maybeApplied bool // there is no result, but the attempt may be in the log
}

// adminCommand tracks a command that the operator has issued. Every attempt carries the same
// operation ID, and attempts continue until one of them returns a result.
type adminCommand struct {
	client  *adminClient
	id      string
	command state.Command
	seenMap *partition.Map // the map that the operator had read

	outcome      commandOutcome
	deadline     instant                // no attempt begins after the deadline
	maybeApplied bool                   // an attempt may have been applied
	applications int                    // log entries with this ID that changed the map
	result       *state.OperationRecord // nil until the command has a result
}

// run sends an admin command, and retries the command until it has a result or it times out.
func (c *adminClient) run(command state.Command) *adminCommand {
	a := &adminCommand{
		client:   c,
		id:       fmt.Sprintf("op-%d", len(c.commands)),
		command:  command,
		seenMap:  cmp.Or(c.seenMap, c.raft.machine.Map()),
		deadline: c.now.add(adminCommandTimeout),
	}
	c.commands[a.id] = a
	c.coverage[adminCommands]++
	c.logf("admin command %s: %T %+v", a.id, command, command)

	a.attempt()
	return a
}

// attempt sends the command to a random coordinator. A coordinator that is down receives
// nothing, so the command is surely not applied by that attempt.
func (a *adminCommand) attempt() {
	c := a.client
	via := c.raft.randomCoordinator()
	if !via.up {
		a.retryOrGiveUp(attemptReply{})
		return
	}

	sent := &adminAttempt{command: a, isAwaited: true}
	c.after(adminAttemptTimeout, func() { sent.endWithoutResult(attemptReply{maybeApplied: true}) })
	c.sendUnreliably(func() { a.forward(via, sent.handleReply) })
}

// adminAttempt is an attempt that the operator has sent.
type adminAttempt struct {
	command   *adminCommand
	isAwaited bool // neither a reply nor the timeout has ended the attempt
}

// handleReply delivers a reply to the operator, unless the reply is lost. Even a late result counts.
func (t *adminAttempt) handleReply(r attemptReply) {
	c := t.command.client
	if !c.healed && c.chance(c.profile.unreliableAdmin) {
		c.coverage[adminRepliesLost]++
		return
	}

	if r.result == nil {
		t.endWithoutResult(r)
		return
	}
	t.isAwaited = false
	t.command.handleResult(r.result)
}

// endWithoutResult ends the attempt, unless it has ended before, so that it causes at most one retry.
func (t *adminAttempt) endWithoutResult(r attemptReply) {
	if t.isAwaited {
		t.isAwaited = false
		t.command.retryOrGiveUp(r)
	}
}

// sendUnreliably calls send at once, late, or never.
func (c *adminClient) sendUnreliably(send func()) {
	switch {
	case c.healed || !c.chance(c.profile.unreliableAdmin):
		send()
	case c.chance(0.5):
		c.coverage[adminAttemptsLost]++
	default: // the attempt arrives after the operator has stopped waiting
		c.coverage[adminAttemptsLate]++
		c.after(c.between(adminAttemptTimeout, 4*time.Second), send)
	}
}

// forward sends an attempt to the leader that the coordinator knows. Without a leader the
// attempt is not applied.
func (a *adminCommand) forward(via *coordinator, reply func(attemptReply)) {
	c := a.client
	leader := via.knownLeader()
	switch leader {
	case nil:
		reply(attemptReply{})
	case via:
		a.handleAtLeader(via, reply)
	default:
		c.net.send(via.index, leader.index, func() {
			a.handleAtLeader(leader, func(r attemptReply) {
				c.net.send(leader.index, via.index, func() { reply(r) })
			})
		})
	}
}

// handleAtLeader proposes the command, or replies with the result of an earlier attempt.
// The leader may skip that lookup: the state machine must find a retried operation anyway,
// because two attempts can be in the log at the same time.
func (a *adminCommand) handleAtLeader(leader *coordinator, reply func(attemptReply)) {
	if !leader.up || !leader.isLeading {
		reply(attemptReply{})
		return
	}
	if o, known := leader.machine.Operation(a.id); known && a.client.chance(0.5) {
		reply(attemptReply{result: &o})
		return
	}

	c := state.AdminCommand{ID: a.id, Command: a.command, Node: nodeOf(a.command)}
	if p, ok := partitionOf(a.command); ok {
		c.Partition = p
	}
	leader.propose(c, func(result *state.Result) {
		if result == nil {
			reply(attemptReply{maybeApplied: true})
			return
		}
		reply(attemptReply{result: result.Operation})
	})
}

// nodeOf returns the node that an admin command concerns, or "" if there is none.
func nodeOf(c state.Command) partition.NodeID {
	switch v := c.(type) {
	case state.SetMembership:
		return v.Node
	case state.SetWeight:
		return v.Node
	case state.RecoverPartition:
		return v.Node
	case state.UnsafeRecoverPartition:
		return v.Node
	}
	return ""
}

// partitionOf returns the partition that an admin command concerns, and whether there is one.
func partitionOf(c state.Command) (partition.ID, bool) {
	switch v := c.(type) {
	case state.RecoverPartition:
		return v.Partition, true
	case state.UnsafeRecoverPartition:
		return v.Partition, true
	}
	return 0, false
}

// handleResult records the result of the operation, which may come from an earlier attempt.
func (a *adminCommand) handleResult(o *state.OperationRecord) {
	// Coordinators that were restored from a backup have forgotten their replies.
	remembered := !a.client.raft.wasRestored()
	if remembered && a.result != nil && *o != *a.result {
		a.client.fail(violation.AdminCommand, "%s has the result %+v, and had %+v before", a, *o, *a.result)
	}

	a.result = o
	outcome := commandApplied
	if o.Rejected != "" {
		outcome = commandRejected
		a.client.coverage[adminRejected]++
	}

	switch a.outcome {
	case commandPending, commandUnknown:
		a.outcome = outcome
		a.client.logf("%s was %s", a, commandOutcomeNames[outcome])
	case commandNotApplied:
		if remembered && outcome == commandApplied {
			a.client.fail(violation.AdminCommand, "%s was reported as not applied, and was applied", a)
		}
	case commandApplied, commandRejected: // the result repeats an earlier one
	}

	if a.maybeApplied {
		a.client.coverage[adminResultsLate]++
	}
}

// retryOrGiveUp retries a command without a result, or gives up once its deadline has passed. If any attempt may have
// been applied, the command's outcome is unknown, even if all later attempts were certainly not applied.
func (a *adminCommand) retryOrGiveUp(failed attemptReply) {
	c := a.client
	a.maybeApplied = a.maybeApplied || failed.maybeApplied
	if a.outcome != commandPending {
		return
	}

	switch {
	case c.now < a.deadline:
		c.coverage[adminRetried]++
		c.after(c.between(20*time.Millisecond, 700*time.Millisecond), func() {
			if a.outcome == commandPending {
				a.attempt()
			}
		})
	case a.maybeApplied:
		a.outcome = commandUnknown
		c.coverage[adminUnknown]++
	default:
		a.outcome = commandNotApplied
		c.coverage[adminNotApplied]++
		if a.applications > 0 {
			c.fail(violation.AdminCommand, "%s is reported as not applied, but was applied", a)
		}
	}
}

// recordApplied counts a log entry with the command's ID that changed the map.
func (a *adminCommand) recordApplied() {
	a.applications++
	switch {
	case a.client.raft.wasRestored(): // restored coordinators may have forgotten that they applied the command
	case a.applications > 1:
		a.client.fail(violation.AdminCommand, "%s is applied %d times", a, a.applications)
	case a.outcome == commandNotApplied || a.outcome == commandRejected:
		a.client.fail(violation.AdminCommand, "%s is applied after it was reported as %s", a, commandOutcomeNames[a.outcome])
	}
}

func (a *adminCommand) String() string { return fmt.Sprintf("%s (%T)", a.id, a.command) }

// The rest of this file chooses the commands that schedules inject as faults, and undoes them after the faults.

// maxFactor is the highest replication factor of a schedule.
const maxFactor = 5

// changeSettings changes the replication factor, min-in-sync, or both. The coordinators reject some of the
// values.
func (c *adminClient) changeSettings() {
	m := c.raft.machine.Map()
	if !m.Placed() {
		return
	}

	const factorChance, bothChance = 0.6, 0.3
	var change partition.SettingsChange
	factor := m.Settings.ReplicationFactor
	if c.chance(factorChance) {
		factor = 1 + c.pick(min(maxFactor, len(m.Nodes)))
		change.ReplicationFactor = &factor
	}
	if change.ReplicationFactor == nil || c.chance(bothChance) {
		change.MinInSync = new(c.pick(factor + 1)) // 0 is partition.FollowMajority
	}

	c.coverage[faultSettings]++
	c.run(state.ChangeSettings{Change: change})
}

// canSpare reports whether enough active nodes would remain without a node of the map.
func (c *adminClient) canSpare(n *node) bool {
	m := c.raft.machine.Map()
	others := 0
	for i := range m.Nodes {
		if m.Nodes[i].Membership == partition.Active && m.Nodes[i].ID != n.id {
			others++
		}
	}
	_, known := m.Node(n.id)
	return known && m.Placed() && others >= m.Settings.ReplicationFactor
}

// removeNode begins to remove a node. Half of the removals are cancelled.
func (c *adminClient) removeNode(n *node) {
	if !c.canSpare(n) {
		return
	}

	c.coverage[faultRemove]++
	c.run(state.SetMembership{Node: n.id, Membership: partition.Removing})
	if c.chance(0.5) {
		c.cancelRemovalLate(n.id, c.now.add(8*time.Second))
	}
}

// cancelRemovalLate cancels a node's removal at the last moment: when the node has no
// replicas any more.
func (c *adminClient) cancelRemovalLate(id partition.NodeID, until instant) {
	m := c.raft.machine.Map()
	hostsReplica := slices.ContainsFunc(m.Partitions, func(p partition.Configuration) bool { return p.Contains(id) })
	n, known := m.Node(id)
	isLastMoment := known && n.Membership == partition.Removing && !hostsReplica
	switch {
	case isLastMoment:
		c.run(state.SetMembership{Node: id, Membership: partition.Active})
	case c.now < until:
		c.after(5*time.Millisecond, func() { c.cancelRemovalLate(id, until) })
	}
}

// drainNode drains a node for a while.
func (c *adminClient) drainNode(n *node) {
	if !c.canSpare(n) {
		return
	}

	c.coverage[faultDrain]++
	id := n.id // the spare machine may run another node, or none, when the drain ends
	c.run(state.SetMembership{Node: id, Membership: partition.Draining})
	c.after(c.drawDuration(8*time.Second), func() {
		c.run(state.SetMembership{Node: id, Membership: partition.Active})
	})
}

// changeWeight changes a node's weight, often at the same time as other commands about the
// node.
func (c *adminClient) changeWeight(n *node) {
	if _, known := c.raft.machine.Map().Node(n.id); !known {
		return
	}
	c.coverage[faultWeight]++
	c.run(state.SetWeight{Node: n.id, Weight: []partition.Weight{1, 0.5, 3}[c.pick(3)]})
}

// pauseMoves pauses rebalancing, and limits the number of concurrent moves. After some
// seconds it resumes.
func (c *adminClient) pauseMoves() {
	if !isClusterCreated(c.raft.machine.Map()) {
		return
	}

	c.coverage[faultPauseMoves]++
	limits := partition.RebalanceChange{MaxConcurrentMoves: new(1 + c.pick(3)), MaxConcurrentMovesPerNode: new(1)}

	// Two commands at the same time change different settings: neither may undo the other.
	c.run(state.SetRebalance{Change: partition.RebalanceChange{Paused: new(true)}})
	c.run(state.SetRebalance{Change: limits})
	c.after(c.drawDuration(4*time.Second), func() {
		c.run(state.SetRebalance{Change: partition.RebalanceChange{Paused: new(false)}})
	})
}

// undrainAll ends all drains and removals, and restores the rebalancing settings, after all
// faults have ended.
func (c *adminClient) undrainAll(m *partition.Map) {
	for i := range m.Nodes {
		if n := &m.Nodes[i]; n.Membership == partition.Draining || n.Membership == partition.Removing {
			c.run(state.SetMembership{Node: n.ID, Membership: partition.Active})
		}
	}
	if isClusterCreated(m) && m.Rebalance != partition.DefaultRebalance {
		c.run(state.SetRebalance{Change: partition.DefaultRebalance.AsChange()})
	}
}
