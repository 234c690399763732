package replica

import "github.com/holdfast-io/holdfast/partition"

// A copy is a replica's data on disk, and a mark is the durable record that a copy is corrupt: damaged if a checksum
// fails, or diverged if its data is wrong although the checksums match.
//
// A copy never goes backwards, so a corrupt one is discarded only after the coordinators have removed it in a higher
// epoch (C9). The copy may have acknowledged entries in the epoch in which it was marked. If it were emptied in that
// epoch, a change in flight could still add it to the in-sync set. The steps are:
//
//  1. Any detected corruption marks the copy. Heartbeats report the mark once it is on disk, so a restart cannot undo
//     what the coordinators have learned.
//  2. If a better copy is live, the coordinators make this one a learner that is not eligible.
//  3. When its primary contacts it, the replica discards the copy, and continues as an empty learner.

// MarkDamaged reports that storage cannot read a part of the copy. Checksums protect what is read from the rest, so
// the copy keeps its role until the coordinators remove it.
func (g *ExecutorGroup) MarkDamaged(now Time, id partition.ID, reason string) {
	g.advanceClock(now)
	if r := g.replicas[id]; r != nil && r.hasCopy() && !r.installingSnapshot {
		r.markCorrupt(partition.Damaged, reason)
	}
}

// markCorrupt marks the copy, unless it already carries the same mark or a worse one. A diverged primary steps down.
func (r *replica) markCorrupt(mark partition.Mark, reason string) {
	if mark <= r.mark {
		return
	}

	r.wake()
	r.mark = mark
	r.markedIn = r.adopted
	r.persistAdoption()
	r.report(Observation{Kind: CorruptReplica, Partition: r.id, Sequence: r.applied, Reason: reason})

	r.grantUntil = NoTime
	if r.isDiverged() && r.isActingPrimary() {
		r.rejectUnlogged()
		r.stepDown()
		r.role = Waiting
		r.takeoverStartedAt = r.group.now
	}
	r.publish()
}

// clearMark makes the copy an ordinary one, until corruption is detected again.
func (r *replica) clearMark() {
	if r.isMarked() && r.hasCopy() {
		r.state.ForgetDamage()
	}
	r.mark = partition.Unmarked
}

func (r *replica) isMarked() bool   { return r.mark != partition.Unmarked }
func (r *replica) isDiverged() bool { return r.mark == partition.Diverged }

// isObsolete reports whether the copy should be discarded: the map relies only on other copies, and this one belongs
// to another lineage or was marked in an earlier epoch. An obsolete copy acknowledges nothing in the current epoch, so
// no primary can add it to the in-sync set.
func (r *replica) isObsolete() bool {
	if r.role != Learner || r.isEligible() {
		return false
	}
	return r.lineage != r.conf.Lineage || (r.isMarked() && r.markedIn < r.conf.Epoch)
}

// tryDiscard replaces an obsolete copy with an empty one. It runs only when a message arrives from the primary, so the
// copy is kept as long as there is no primary that could rebuild it.
func (r *replica) tryDiscard() {
	if !r.isObsolete() || r.isWriting() || r.group.isFrozen() {
		return
	}
	if isSettled := r.trySettleLineage(); !isSettled {
		return
	}
	if !r.isObsolete() { // trySettleLineage has moved the copy to the current lineage
		return
	}

	r.forgetCopy()
	r.ensureCopy()
	r.updateRetention()
	r.persistAdoption()
	r.publish()
}
