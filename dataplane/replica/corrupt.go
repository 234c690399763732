package replica

import (
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// A corrupt copy is replaced while its node runs (C9):
//
//  1. A corrupt primary hands over.
//  2. A corrupt secondary tells its primary, which removes the secondary from the in-sync set.
//  3. A corrupt learner is invalid, and so gets a snapshot.
//
// Each step needs enough intact replicas. With too few intact replicas the copy keeps its role.

// MarkDamaged reports that storage cannot read a part of the copy. Checksums protect what is read
// from the rest, so the copy acknowledges entries until it has left the in-sync set.
func (s *Shard) MarkDamaged(now Time, id partition.ID, reason string) {
	s.advanceClock(now)
	if r := s.replicas[id]; r != nil && r.state != nil && !r.installingSnapshot {
		r.noteCorrupt(r.applied, reason)
	}
}

// noteCorrupt starts the replacement of this copy. The copy remains valid for now.
func (r *replica) noteCorrupt(sequence uint64, reason string) {
	r.wake()
	if !r.isCorrupt() {
		r.corruptReason = reason
		r.report(Finding{Kind: CorruptReplica, Partition: r.id, Sequence: sequence, Reason: reason})
	}
	r.grantUntil = NoTime
	r.invalidateCorruptLearner()
	r.publish()
}

// markCorrupt stops using this copy: the replica reads and acknowledges nothing until a snapshot has
// replaced the copy.
func (r *replica) markCorrupt(sequence uint64, reason string) {
	if !r.invalid {
		r.invalid = true
		r.noteCorrupt(sequence, reason)
	}
}

// invalidateCorruptLearner makes a corrupt copy wait for a snapshot once the map no longer relies on
// the copy (C5).
func (r *replica) invalidateCorruptLearner() {
	if r.isCorrupt() && r.role == Learner && !r.isEligible() {
		r.invalid = true
	}
}

// tellCorrupt tells the primary that this secondary is corrupt. The secondary repeats the message,
// because messages may be lost and primaries change.
func (r *replica) tellCorrupt() {
	if r.isCorrupt() && r.role == Secondary && r.conf.Primary != noNode && r.shard.now >= r.tellCorruptAt {
		r.tellCorruptAt = r.shard.now.Add(r.shard.cfg.Timings.ResendAfter)
		r.send(r.conf.Primary, Message{Kind: Reject, Mismatch: true})
	}
}

func (pr *progress) isIntact() bool { return pr.inSync && !pr.corrupt && !pr.suspect }

// corruptReportTime is how long a new primary waits for the reports of corrupt secondaries. If the
// primary handed over sooner, two corrupt copies could take turns as primary.
const corruptReportTime = time.Second

// hasIntactSuccessor reports whether this primary's copy is corrupt, and another replica can take over.
func (r *replica) hasIntactSuccessor() bool {
	return r.isCorrupt() && r.shard.now.Sub(r.tookOverAt) >= corruptReportTime && slices.ContainsFunc(r.progress, (*progress).isIntact)
}

// corruptSecondary returns a corrupt secondary, if enough intact replicas stay in sync without that
// secondary; otherwise nil.
func (r *replica) corruptSecondary() (found *progress) {
	intact := 1
	for _, pr := range r.progress {
		if pr.isIntact() {
			intact++
		} else if pr.inSync && pr.corrupt {
			found = pr
		}
	}
	if intact < r.conf.MinInSync || r.isCorrupt() {
		return nil
	}
	return found
}

// avoidCorrupt proposes the next step for a corrupt copy. It reports whether there is such a step.
func (r *replica) avoidCorrupt() bool {
	if r.hasIntactSuccessor() {
		for _, pr := range r.progress {
			if r.change == nil { // the first replica that is ready takes over
				r.handOver(pr.node, fmt.Sprintf("the copy is corrupt on %s", r.self()))
			}
		}
		return true
	}
	if pr := r.corruptSecondary(); pr != nil {
		r.removeReplica(pr.node, fmt.Sprintf("the copy is corrupt on %s", pr.node))
		return true
	}
	return false
}
