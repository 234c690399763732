package simulation

import (
	"cmp"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	// adminAttemptTimeout is how long the operator waits for the reply to one attempt, and
	// adminCommandTimeout how long one command is tried.
	adminAttemptTimeout = time.Second
	adminCommandTimeout = 5 * time.Second
)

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
	w       *world
	id      string
	command state.Command
	seenMap *partition.Map // the map that the operator had read

	outcome      commandOutcome
	deadline     instant                // no attempt begins after the deadline
	maybeApplied bool                   // an attempt may have been applied
	applications int                    // log entries with this ID that changed the map
	result       *state.OperationRecord // nil until the command has a result
}

// runAdminCommand sends an admin command, and retries the command until it has a result or it times out.
func (w *world) runAdminCommand(command state.Command) *adminCommand {
	a := &adminCommand{
		w:        w,
		id:       fmt.Sprintf("op-%d", len(w.commands)),
		command:  command,
		seenMap:  cmp.Or(w.operatorMap, w.raft.machine.Map()),
		deadline: w.now.add(adminCommandTimeout),
	}
	w.commands[a.id] = a
	w.coverage[adminCommands]++
	w.logf("admin command %s: %T %+v", a.id, command, command)

	a.attempt()
	return a
}

// attempt sends the command to a random coordinator. A coordinator that is down receives
// nothing, so the command is surely not applied by that attempt.
func (a *adminCommand) attempt() {
	w := a.w
	via := w.randomCoordinator()
	if !via.up {
		a.retryOrGiveUp(attemptReply{})
		return
	}

	sent := &adminAttempt{command: a, isAwaited: true}
	w.after(adminAttemptTimeout, func() { sent.endWithoutResult(attemptReply{maybeApplied: true}) })
	w.sendAdminUnreliably(func() { a.forward(via, sent.handleReply) })
}

// adminAttempt is an attempt that the operator has sent.
type adminAttempt struct {
	command   *adminCommand
	isAwaited bool // neither a reply nor the timeout has ended the attempt
}

// handleReply delivers a reply to the operator, unless the reply is lost. Even a late result counts.
func (t *adminAttempt) handleReply(r attemptReply) {
	w := t.command.w
	if !w.healed && w.chance(w.profile.unreliableAdmin) {
		w.coverage[adminRepliesLost]++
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

// sendAdminUnreliably calls send at once, late, or never.
func (w *world) sendAdminUnreliably(send func()) {
	switch {
	case w.healed || !w.chance(w.profile.unreliableAdmin):
		send()
	case w.chance(0.5):
		w.coverage[adminAttemptsLost]++
	default: // the attempt arrives after the operator has stopped waiting
		w.coverage[adminAttemptsLate]++
		w.after(w.between(adminAttemptTimeout, 4*time.Second), send)
	}
}

// forward sends an attempt to the leader that the coordinator knows. Without a leader the
// attempt is not applied.
func (a *adminCommand) forward(via *coordinator, reply func(attemptReply)) {
	w := a.w
	leader := via.knownLeader()
	switch leader {
	case nil:
		reply(attemptReply{})
	case via:
		a.handleAtLeader(via, reply)
	default:
		w.net.send(via.index, leader.index, func() {
			a.handleAtLeader(leader, func(r attemptReply) {
				w.net.send(leader.index, via.index, func() { reply(r) })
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
	if o, known := leader.machine.Operation(a.id); known && a.w.chance(0.5) {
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
	remembered := !a.w.wereCoordinatorsRestored()
	if remembered && a.result != nil && *o != *a.result {
		a.w.fail("%s has the result %+v, and had %+v before", a, *o, *a.result)
	}

	a.result = o
	outcome := commandApplied
	if o.Rejected != "" {
		outcome = commandRejected
		a.w.coverage[adminRejected]++
	}

	switch a.outcome {
	case commandPending, commandUnknown:
		a.outcome = outcome
		a.w.logf("%s was %s", a, commandOutcomeNames[outcome])
	case commandNotApplied:
		if remembered && outcome == commandApplied {
			a.w.fail("%s was reported as not applied, and was applied", a)
		}
	case commandApplied, commandRejected: // the result repeats an earlier one
	}

	if a.maybeApplied {
		a.w.coverage[adminResultsLate]++
	}
}

// retryOrGiveUp retries a command without a result, or gives up once its deadline has passed. If any attempt may have
// been applied, the command's outcome is unknown, even if all later attempts were certainly not applied.
func (a *adminCommand) retryOrGiveUp(failed attemptReply) {
	w := a.w
	a.maybeApplied = a.maybeApplied || failed.maybeApplied
	if a.outcome != commandPending {
		return
	}

	switch {
	case w.now < a.deadline:
		w.coverage[adminRetried]++
		w.after(w.between(20*time.Millisecond, 700*time.Millisecond), func() {
			if a.outcome == commandPending {
				a.attempt()
			}
		})
	case a.maybeApplied:
		a.outcome = commandUnknown
		w.coverage[adminUnknown]++
	default:
		a.outcome = commandNotApplied
		w.coverage[adminNotApplied]++
		if a.applications > 0 {
			w.fail("%s is reported as not applied, but was applied", a)
		}
	}
}

func (a *adminCommand) String() string { return fmt.Sprintf("%s (%T)", a.id, a.command) }
