package replica

import (
	"slices"

	"github.com/holdfast-io/holdfast/partition"
)

// ChangeNotSent reports that one proposal of Output.Changes was never sent to a coordinator, and
// will not be. The driver calls it at most once for each proposal, and never for one that a
// coordinator may have received.
func (g *Shard) ChangeNotSent(now Time, notSent partition.Change) {
	g.advanceClock(now)
	if r := g.replicas[notSent.Partition]; r != nil {
		r.changeNotSent(&notSent)
	}
}

// changeNotSent withdraws the change when no coordinator can have received any of its proposals.
// The partition then commits with its present configuration (C1). Proposals that only raise the
// epoch are not counted, because they leave the in-sync set as it is.
func (r *replica) changeNotSent(notSent *partition.Change) {
	c := r.change
	if c == nil || notSent.Epoch != c.Epoch || notSent.Primary != c.Primary || !slices.Equal(notSent.Replicas, c.Replicas) {
		return
	}
	if c.possiblySent--; c.possiblySent > 0 {
		return
	}
	r.change = nil
	r.nextChangeAt = r.g.now.Add(r.g.cfg.Timings.ChangeRetry)
	r.blockCommits() // a learner that was to be added may hold a grant from when it was in sync
	r.publish()
	r.resumeCommits()
}

// reconsiderRemoval checks whether the accused replicas still do not respond. If one responds
// again, the removal is no longer wanted. If all do, commits continue with them (see inSyncCount).
func (r *replica) reconsiderRemoval() {
	c := r.change
	if len(c.accused) == 0 {
		return
	}
	silent := 0
	for _, node := range r.unresponsive() {
		if slices.Contains(c.accused, node) {
			silent++
		}
	}
	c.raisesEpochOnly = silent < len(c.accused)
	if allRespond := silent == 0; allRespond != c.allRespond {
		c.allRespond = allRespond
		r.resumeCommits()
	}
}

// resumeCommits commits and answers whatever waited for the previous set of replicas.
func (r *replica) resumeCommits() {
	r.maybeCommit()
	r.retryLeaseWaiters()
	r.retryQueue()
	r.queueSend()
}
