package replica

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// unresponsive returns the secondaries that must be removed: those without a connection, and those
// that left an entry or a beacon unanswered for too long (C3).
func (r *replica) unresponsive() []partition.NodeID {
	now, t := r.g.now, &r.g.cfg.Timings
	var out []partition.NodeID
	for _, pr := range r.progress {
		if !pr.inSync {
			continue
		}
		c := r.g.connections[pr.node]
		disconnected := !c.up && now.Sub(max(c.since, r.tookOverAt)) >= t.ConnectionTimeout
		ackLate := now.Sub(pr.progressAt) >= r.ackTimeout(pr) && (r.role == Comparing && !pr.probe.answered || r.role != Comparing && pr.match < r.log.last().Sequence)
		beaconLate := now.Sub(pr.lease.repliedAt) >= t.SecondaryTimeout
		if disconnected || ackLate || beaconLate {
			out = append(out, pr.node)
		}
	}
	return out
}

// ackTimeout returns how long a secondary may leave entries unanswered. It is three times as long
// if one has a large value, which may have to wait for those of other partitions. With 16
// connections that wrote 8 MiB each, healthy secondaries took up to 1.5 s. Beacons still detect a
// failed node after SecondaryTimeout.
func (r *replica) ackTimeout(pr *progress) time.Duration {
	if pr.resumePoint() < pr.lastLarge {
		return 3 * r.g.cfg.Timings.SecondaryTimeout
	}
	return r.g.cfg.Timings.SecondaryTimeout
}

func (r *replica) removalReason(accused []partition.NodeID) string {
	reason := "does not respond to its primary: " + joinNodes(accused)
	if corrupt := slices.DeleteFunc(slices.Clone(accused), func(n partition.NodeID) bool { return !r.progressOf(n).corrupt }); len(corrupt) > 0 {
		reason += "; has a corrupt copy: " + joinNodes(corrupt)
	}
	return reason
}

// removeReplica proposes to remove a replica that responds, once no grant is out. Then no commit
// has to wait for a grant (C3).
func (r *replica) removeReplica(node partition.NodeID, reason string) {
	if r.g.now < max(r.grants[node].until, r.unknownGrantsUntil) {
		return
	}
	kept := slices.DeleteFunc(slices.Clone(r.conf.Replicas), func(c partition.Replica) bool { return c.Node == node })
	r.proposeChange(kept, r.self(), reason, false)
}
