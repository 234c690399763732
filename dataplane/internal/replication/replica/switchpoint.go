package replica

import (
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// After a crash, a log is unverified: it may have lost its end, which only another replica's log can reveal. Such a log
// does not wait forever for a machine that stays away (T5):
//
//  1. The replica fetches any newer entries from the learners, and reports the end of its log.
//  2. The coordinators accept that log. It begins a new lineage, and its end is the switchpoint.
//  3. Every other copy joins the new lineage, unless it contains entries beyond the switchpoint: then it is preserved.
//
// Such entries may be acknowledged writes that the accepted log has lost, so their copy is not deleted before it is in
// the quarantine. The new lineage uses their sequences again, so that copy must never join it.

// comparisonTime is how long a replica looks for other logs in an epoch before it reports that it has found none.
const comparisonTime = 2 * time.Second

func (r *replica) logEnd() partition.LogEnd {
	last := r.log.last()
	return partition.LogEnd{Epoch: last.Epoch, Sequence: last.Sequence}
}

// lacksLogToCompare reports whether this replica found no log that could verify its own, and has synced every entry
// that it could fetch.
func (r *replica) lacksLogToCompare() bool {
	if !r.unverified || (r.role != Comparing && r.role != Secondary) {
		return false
	}

	// Only at min-in-sync 1 do absent replicas stay in sync, because they would not become eligible.
	lacksLog := r.needsEligibleLog() || (r.conf.MinInSync == 1 && len(r.conf.Replicas) > 1)
	hasSyncedAll := r.fetchingFrom == noNode && r.durable == r.log.last().Sequence
	return lacksLog && hasSyncedAll && r.group.now.Sub(max(r.adoptedAt, r.tookOverAt)) >= comparisonTime
}

// hasLostAcceptedLog reports whether the log ends before the switchpoint of its own lineage. Until a second replica
// is in sync, only this check notices that a restart has lost the end of an accepted log.
func (r *replica) hasLostAcceptedLog() bool {
	s, isAccepted := r.switchpointTo(r.lineage)
	return isAccepted && s.End.After(r.logEnd())
}

// switchpointTo returns the switchpoint at which a lineage began, if there is one.
func (r *replica) switchpointTo(lineage uint32) (partition.Switchpoint, bool) {
	for _, s := range r.group.current.SwitchpointsOf(r.id) {
		if s.To == lineage {
			return s, true
		}
	}
	return partition.Switchpoint{}, false
}

// trySettleLineage handles a copy of an old lineage that the map does not rely on. The copy joins the current lineage
// if that lineage contains all its committed entries. It returns false while it waits for the map or for the
// quarantine, during which time the copy must not be deleted.
func (r *replica) trySettleLineage() (isSettled bool) {
	if r.lineage == r.conf.Lineage {
		return true
	}
	m := r.group.current
	if c, placed := m.Partition(r.id); !placed || c.Lineage != r.conf.Lineage {
		return false // the lineage arrived in a message, but only the map contains its switchpoint
	}

	lineage := r.lineage
	for _, s := range m.SwitchpointsOf(r.id) {
		// The copy may have missed a "holdfast recover lineage", so the last switchpoint counts whatever its origin.
		isMissed := s.From == lineage || s.To == r.conf.Lineage
		if isMissed && r.logEnd().After(s.End) {
			return r.preserve()
		}
		if s.From == lineage {
			lineage = s.To
		}
	}

	if lineage == r.conf.Lineage && r.role == Learner {
		r.lineage = lineage
		r.persistAdoption()
		r.publish()
	}
	return true
}

// preserve asks the driver to keep the copy for an operator, and reports whether that is done. Because a replica does
// not know which of its last entries are committed, it hides the copy from readers and applies all of them.
func (r *replica) preserve() bool {
	r.preserved = true
	r.publish()
	r.applyTo(r.log.last().Sequence)
	return r.group.cfg.Driver.Preserve(r.id)
}
