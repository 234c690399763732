package simulation

import (
	"fmt"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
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
	leader.propose(c, func(*state.Result) {})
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

// checkLeader checks that a new leader has all committed entries.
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
	w.checkClusterVersion(c, upgrade, frozen, before, after)
	if w.trace.text {
		w.logf("coordinators apply %T %s", c, describeResult(result))
	}

	w.coverage[logsAccepted] += uint64(len(after.Switchpoints) - len(before.Switchpoints))
	w.coverage.countCommand(c, result)
	w.coverage.countMoves(c, before, after, result)

	w.checkCommand(c, before, after)
	w.checkRestoreMarks(c, e.term, before, after)
	if w.restore.count == 0 && r.machine.FrozenMap().Since != 0 {
		w.fail("the coordinators freeze their map after %T, but were never restored", c)
	}
	if after == before {
		return
	}

	_, recovers := c.(state.RecoverMap)
	if recovers {
		w.recordMapRecovered(after)
		w.checkRecoveredSettings(after, frozen.Reports)
	}
	w.trace.mix(uint64(w.now), after.Version)
	if err := after.Validate(); err != nil {
		w.fail("the map is invalid after %T: %v", c, err)
	}

	for i := range after.Partitions {
		now := &after.Partitions[i]
		if i >= len(before.Partitions) {
			continue
		}
		old := &before.Partitions[i]
		if now.Epoch == old.Epoch {
			continue
		}
		w.checkPartitionChange(old, now, recovers)
	}
}

// checkPartitionChange checks a partition's change, and counts its kind.
func (w *world) checkPartitionChange(old, now *partition.Configuration, recovers bool) {
	if w.trace.text {
		w.logf("map: %s", describeConfiguration(now))
	}

	switch {
	case now.Epoch < old.Epoch:
		w.fail("the epoch of %s goes back from %d to %d", now.ID, old.Epoch, now.Epoch)
	case now.Epoch > old.Epoch+1 && !recovers:
		w.fail("one command raises the epoch of %s from %d to %d, want by 1", now.ID, old.Epoch, now.Epoch)
	case now.Lineage != old.Lineage && w.mayChangeLineage(): // nothing may be lost
		w.coverage[faultNewLineage]++
	case now.Lineage != old.Lineage && !w.profile.unsafeRecovery && !recovers:
		w.fail("%s has a new lineage without an unsafe recovery", now.ID)
	case now.Lineage != old.Lineage:
		w.coverage[unsafeRecoveries]++
		w.truth[now.ID].startLineage(old, now)
	}

	w.configuredAt[now.ID] = w.now
	w.stopReplacedSolePrimary(old, now)

	switch {
	case now.Primary != old.Primary:
		w.coverage[primariesMoved]++
	case len(now.Replicas) < len(old.Replicas):
		w.coverage[replicasRemoved]++
	case len(now.Replicas) > len(old.Replicas):
		w.coverage[replicasAdded]++
	default:
		w.coverage[epochsRaised]++
	}
	if len(now.Eligible) > 0 {
		w.coverage[configurationsWithEligible]++
	}
	if len(now.Replicas) == 0 {
		w.coverage[configurationsWithoutReplica]++
	}

	w.checkMinInSyncChange(old, now, recovers)
	w.countRemovals(old, now)
	w.truth[now.ID].checkCopies("after a change of the map")
}

func describeResult(r state.Result) string {
	s := ""
	if r.Err != nil {
		s = r.Err.Error()
	}
	for _, v := range r.Partitions {
		if v.Err != nil {
			s += "; " + v.Err.Error()
		}
	}
	return s
}

func describeConfiguration(c *partition.Configuration) string {
	return fmt.Sprintf("%s epoch %d min-in-sync %d primary %q in sync %v learners %v eligible %v unavailable %v",
		c.ID, c.Epoch, c.MinInSync, c.Primary,
		partition.NodeIDs(c.Replicas), partition.NodeIDs(c.Learners), partition.NodeIDs(c.Eligible),
		partition.NodeIDs(c.Unavailable))
}

// describePartition returns a partition's configuration, and the status of each replica.
func (w *world) describePartition(id partition.ID) string {
	m := w.raft.machine.Map()
	c, ok := m.Partition(id)
	if !ok {
		return "not placed"
	}

	s := describeConfiguration(c)
	for _, n := range w.nodes {
		if !n.up {
			continue
		}
		if status, ok := n.process.replicasWith(id).Status(id); ok {
			s += fmt.Sprintf("; %s: %s epoch %d %v log %d to %d durable %d committed %d queued %d", n.id, status.Role,
				status.Epoch, status.Mark, status.FirstSequence, status.Last, status.Durable,
				status.Committed, status.QueuedOperations)
			if status.CommitWait.Cause != replica.NoWait {
				s += fmt.Sprintf(" commits wait for %+v", status.CommitWait)
			}
		}
	}
	return s
}
