package simulation

import (
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// raftGroup is the true state of the coordinators' Raft group: the committed log, and a
// state machine that applies each entry when it is committed. Only checks, and the choice
// of faults, may use raftGroup. Product code reads the state machine of one coordinator
// (raft_log.go, election.go).
type raftGroup struct {
	w                *world
	machine          *state.Machine
	log              []*logEntry
	noElectionBefore instant // no election succeeds before this instant
}

func newRaftGroup(w *world) *raftGroup { return &raftGroup{w: w, machine: state.New()} }

// leader returns the coordinator that leads in the latest term, or nil. A leader of an
// earlier term may not have stepped down yet.
func (r *raftGroup) leader() (newest *coordinator) {
	for _, c := range r.w.coordinators {
		isNewer := newest == nil || c.term > newest.term
		if c.up && c.isLeading && isNewer {
			newest = c
		}
	}
	return newest
}

// propose hands a command to the leader. The caller gets no result.
func (r *raftGroup) propose(c state.Command) {
	leader := r.leader()
	if leader == nil {
		r.w.coverage[proposalsWithoutLeader]++
		return
	}
	leader.propose(c, ignoreResult)
}

// isRegistrationPending reports whether a registration of the node may still be applied.
func (r *raftGroup) isRegistrationPending(id partition.NodeID) bool {
	for _, c := range r.w.coordinators {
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

// commit records that the leader of a term has committed its log up to here.
func (r *raftGroup) commit(term uint64, log []*logEntry) {
	if known := min(len(r.log), len(log)); known > 0 && log[known-1] != r.log[known-1] {
		r.w.fail("two leaders commit different entries at index %d", known)
		return
	}

	for len(r.log) < len(log) && !r.w.hasFailed() {
		e := log[len(r.log)]
		r.log = append(r.log, e)
		if e.command != nil {
			if e.term < term {
				r.w.coverage[commandsInherited]++
			}
			r.applyCommitted(e)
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
		r.w.fail("%s is elected, but its log of %d entries lacks some of the %d committed ones",
			c.name(), len(c.log), n)
	}
}

// applyCommitted applies a committed entry, and checks the change of the map.
func (r *raftGroup) applyCommitted(e *logEntry) {
	w := r.w
	c := w.decodeCommand(e)
	before := r.machine.Map()
	upgrade := r.machine.Upgrade()
	frozen := r.machine.FrozenMap()

	result, err := r.machine.ApplyEntry(e.term, uint64(len(r.log)), e.time, e.command)
	if err != nil {
		w.fail("apply %T: %v", c, err)
	}
	after := r.machine.Map()
	w.checkVersionChange(c, upgrade, frozen, before, after)
	if w.trace.text {
		w.logf("coordinators apply %T %s", c, describeResult(result))
	}

	w.coverage[logsAccepted] += uint64(len(after.Switchpoints) - len(before.Switchpoints))
	w.coverage.countRejections(result)
	w.coverage.countMoves(c, before, after, result)

	w.checkCommand(c, before, after)
	w.checkRestoreMarks(c, e.term, before, after)
	if !w.wereCoordinatorsRestored() && isMapFrozen(r.machine) {
		w.fail("the coordinators freeze their map after %T, but were never restored", c)
	}
	if after != before {
		w.checkMapChange(c, frozen.Reports, before, after)
	}
}
