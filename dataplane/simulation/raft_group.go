package simulation

import (
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// raftGroup is the coordinators' Raft group: its members, their faults, and its true state, which is the committed
// log and a state machine that applies each entry when it is committed. Only checks, and the choice of faults, may use
// the true state. Product code reads the state machine of one coordinator (raft_log.go, election.go).
type raftGroup struct {
	*scheduler
	*journal
	net   *network
	codec *codec

	coordinators     []*coordinator
	noElectionBefore instant // no election succeeds before this instant
	restore          coordinatorRestore

	machine *state.Machine
	log     []*logEntry
}

// leader returns the coordinator that leads in the latest term, or nil. A leader of an
// earlier term may not have stepped down yet.
func (r *raftGroup) leader() (newest *coordinator) {
	for _, c := range r.coordinators {
		isNewer := newest == nil || c.term > newest.term
		if c.up && c.isLeading && isNewer {
			newest = c
		}
	}
	return newest
}

// randomCoordinator draws any coordinator, which may be down.
func (r *raftGroup) randomCoordinator() *coordinator { return r.coordinators[r.pick(coordinatorCount)] }

// propose hands a command to the leader. The caller gets no result.
func (r *raftGroup) propose(c state.Command) {
	leader := r.leader()
	if leader == nil {
		r.coverage[proposalsWithoutLeader]++
		return
	}
	leader.propose(c, ignoreResult)
}

// isRegistrationPending reports whether a registration of the node may still be applied.
func (r *raftGroup) isRegistrationPending(id partition.NodeID) bool {
	for _, c := range r.coordinators {
		for i := range c.pendingWrites {
			if c.pendingWrites[i].entry.registeredNode == id {
				return true
			}
		}
		for i := len(r.log); i < len(c.log); i++ {
			if c.log[i].registeredNode == id {
				return true
			}
		}
	}
	return false
}

// fullCheckInterval is the number of entries between two comparisons of the coordinators'
// whole state, with the events. The map's stamp and the last event's ID are compared after every entry.
const fullCheckInterval = 32

// commit records that the leader of a term has committed its log up to here. It calls check after each new command.
func (r *raftGroup) commit(term uint64, log []*logEntry, check func(*appliedCommand)) {
	if known := min(len(r.log), len(log)); known > 0 && log[known-1] != r.log[known-1] {
		r.fail(violation.Coordinators, "two leaders commit different entries at index %d", known)
		return
	}

	for len(r.log) < len(log) && !r.hasFailed() {
		e := log[len(r.log)]
		r.log = append(r.log, e)
		if e.command != nil {
			if e.term < term {
				r.coverage[commandsInherited]++
			}
			check(r.applyCommitted(e))
		}

		e.mapStamp = r.machine.Map().Stamp()
		e.lastEvent = r.machine.LastEvent()
		e.snapshotHash = notHashed
		if len(r.log)%fullCheckInterval == 0 {
			e.snapshotHash = snapshotHash(r.machine)
		}
	}
}

// checkLeader checks that a new leader stores all committed entries.
func (r *raftGroup) checkLeader(c *coordinator) {
	if n := len(r.log); n > 0 && (len(c.log) < n || c.log[n-1] != r.log[n-1]) {
		r.fail(violation.Coordinators, "%s is elected, but its log of %d entries lacks some of the %d committed ones",
			c.name(), len(c.log), n)
	}
}

// appliedCommand is a committed command, with the state around it that the checks compare.
type appliedCommand struct {
	command       state.Command
	result        state.Result
	before, after *partition.Map
	upgrade       state.Upgrade          // the state of the upgrade before the command
	reports       []state.RecoveryReport // what the nodes had reported for a recovery of the map before the command
	wasRestored   bool                   // the coordinators have been restored from a backup, at any earlier time
}

// applyCommitted applies a committed entry to the group's state machine.
func (r *raftGroup) applyCommitted(e *logEntry) *appliedCommand {
	a := &appliedCommand{
		command:     r.codec.decodeCommand(e),
		before:      r.machine.Map(),
		upgrade:     r.machine.Upgrade(),
		reports:     r.machine.FrozenMap().Reports,
		wasRestored: r.wasRestored(),
	}

	result, err := r.machine.ApplyEntry(e.term, uint64(len(r.log)), e.time, e.command)
	if err != nil {
		r.fail(violation.Internal, "apply %T: %v", a.command, err)
	}
	a.result = result
	a.after = r.machine.Map()
	return a
}

// checkCoordinatorsEqual checks at the end that lost coordinators were replaced, and that all coordinators reach the
// same state. It applies the last few entries at those that are slightly behind.
func (r *raftGroup) checkCoordinatorsEqual() {
	for _, c := range r.coordinators {
		if !c.voter || c.isDiskLost {
			r.fail(violation.Unavailable, "NOT SERVING: the lost coordinator %s was not replaced", c.name())
		}
		if behind := len(r.log) - c.applied; behind > fullCheckInterval {
			r.fail(violation.Unavailable, "NOT SERVING: %s has not applied %d of %d entries, want at most %d",
				c.name(), behind, len(r.log), fullCheckInterval)
		}

		for c.applied < len(r.log) && !r.hasFailed() {
			e := r.log[c.applied]
			c.applied++
			if e.command != nil {
				// applyCommitted has already checked that the entry applies.
				_, _ = c.machine.ApplyEntry(e.term, uint64(c.applied), e.time, e.command)
			}
		}
		if !r.hasFailed() && snapshotHash(c.machine) != snapshotHash(r.machine) {
			r.fail(violation.Coordinators, "the state of %s differs from the other coordinators' after all %d entries", c.name(), c.applied)
		}
	}
}
