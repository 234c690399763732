package walk

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/simulation/internal/model"
	"github.com/holdfast-io/holdfast/partition"
)

// checkInvariants runs after each step.
func (w *walk) checkInvariants() {
	c := w.configuration()
	if len(c.Replicas)+len(c.Eligible) == 0 && len(w.committed) > 0 { // before the first commit, a replica may have no copy
		w.failf("the last copy is removed")
	}
	err := model.CheckComplete(c, uint64(len(w.committed)), func(r partition.Replica) (uint64, bool) {
		d := &w.node(r.Node).disk
		return d.countCommitted(w.committed), !d.isShort
	})
	if err != nil {
		w.failf("%w", err)
	}
	for _, n := range w.nodes {
		if n.view != nil {
			n.checkView()
		}
	}
}

func (n *node) checkView() {
	w := n.w
	if n.view.Serving && n.view.Epoch > w.servedEpoch {
		w.servedEpoch = n.view.Epoch
	}
	if n.hasDivergedCopy() && (n.view.MayRead(n.now) || n.view.MayReadClean(n.now) || !n.view.Diverged) {
		w.failf("%s may read from a diverged copy", n)
	}
	if n.view.MayRead(n.now.Add(time.Hour)) && w.configuration().Primary != n.self.Node {
		w.failf("%s may read without a lease, but is no longer the primary", n)
	}
	logEnd := n.disk.Applied.Sequence + uint64(len(n.disk.Log))
	if err := model.CheckReader(n.view, n.now, logEnd, w.servedEpoch, uint64(len(w.committed))); err != nil {
		w.failf("%s: %w", n, err)
	}
}

func (n *node) hasDivergedCopy() bool {
	return n.disk.Mark == partition.Diverged && n.state.file == n.disk.file
}

// checkApplied checks an entry. The first replica that applies an entry defines the committed log.
func (n *node) checkApplied(e *entry.Entry) {
	w := n.w
	if err := model.CheckApplied(w.committed, e); err != nil {
		w.failf("%s applies entry %d of epoch %d: %w", n, e.Sequence, e.Epoch, err)
	}
	if e.Sequence > uint64(len(w.committed)) {
		w.notef("%s commits entry %d", n, e.Sequence)
		w.committed = append(w.committed, e)
	}
}

// checkResponse checks that a write is committed, and that a read has the newest committed value.
func (n *node) checkResponse(a replica.Response) {
	w := n.w
	key, _ := a.Tag.([]byte)
	switch a.Outcome {
	case replica.Done:
		w.writes++
		if a.Result.Sequence > lastWrite(w.committed, key) {
			w.failf("%s acknowledges entry %d, which is not committed", n, a.Result.Sequence)
		}
	case replica.Found, replica.NotFound:
		w.reads++
		if want := lastWrite(w.committed, key); a.Result.Sequence != want {
			w.failf("%s reads the value of entry %d, want that of entry %d", n, a.Result.Sequence, want)
		}
	default:
	}
}

// checkObservation checks that no intact copy is marked.
func (n *node) checkObservation(o replica.Observation) {
	if o.Kind != replica.CorruptReplica {
		return
	}
	n.w.notef("%s marks its copy: %s", n, o.Reason)
	if *n.state.file == (file{}) && !n.disk.isShort {
		n.w.failf("%s marks an intact copy: %s", n, o.Reason)
	}
}

// checkReport checks that a reported mark is on disk. From a report that calls the log verified, the log must be
// complete.
func (n *node) checkReport(r *liveness.Report) {
	if len(r.CorruptReplicas) > 0 && r.CorruptReplicas[0].Mark > n.disk.Mark {
		n.w.failf("%s reports a mark that is not on its disk", n)
	}
	if len(r.UnverifiedReplicas) == 0 {
		n.disk.isShort = false
	}
}

// checkLosses checks that the coordinators have removed a copy for a mark of that copy, not of an earlier one.
func (w *walk) checkLosses(c state.LoseReplicas, before *partition.Configuration) {
	for _, loss := range c.Losses {
		if n := w.node(loss.Node); n.disk.Mark == partition.Unmarked && slices.Contains(before.Complete(), n.replica()) {
			w.failf("the coordinators remove the unmarked copy of %s", n)
		}
	}
}

func (n *node) checkDiscard() {
	if err := model.CheckDiscard(n.w.configuration(), n.replica()); err != nil {
		n.w.failf("%w", err)
	}
}

// checkProgress ends the faults. Without an operator, one intact copy must repair all others. If none is intact,
// damaged copies must serve.
func (w *walk) checkProgress() {
	w.notef("the faults end")
	w.await("the partition is not repaired, or does not serve", w.nodes, func() bool {
		c := w.configuration()
		if w.hasCompleteCopy((*node).isIntact) {
			return w.isFullyReplicated() && w.serves()
		}
		hasWrongData := w.hasCompleteCopy(func(n *node) bool { return n.disk.isShort || n.disk.hasWrongHash() })
		return hasWrongData || len(c.Complete()) < c.MinInSync || w.serves()
	})
}

// checkLastFault injects a last fault into a repaired partition. No later fault hides a repair that never starts.
func (w *walk) checkLastFault() {
	switch draw := w.IntN(4); {
	case !w.isFullyReplicated():
	case draw == 0 && w.configuration().MinInSync < len(w.nodes):
		w.checkStaggeredStart()
	case draw == 1:
		w.checkDamagedLearner(w.nodes[w.IntN(len(w.nodes))])
	}
}

// checkDamagedLearner lets a node miss writes, so that it needs a snapshot. Its file is damaged when it returns.
func (w *walk) checkDamagedLearner(n *node) {
	n.dropInput()
	for range 10 {
		w.advance()
		w.serves()
		for _, other := range w.nodes {
			other.flush()
		}
	}
	n.heal()
	w.take(mapEvent)()
	n.damageFile()
	w.checkProgress()
}

// checkStaggeredStart crashes all nodes, and starts two of them with a gap. They must serve without the third (T4).
func (w *walk) checkStaggeredStart() {
	// A heartbeat from the time of the faults could make one node fail first. Its copy would then not be eligible.
	w.await("the partition does not stay fully replicated", w.nodes, w.isFullyReplicated)
	for _, n := range w.nodes {
		n.crash()
	}
	w.nodes[0].heal()
	for range 12 {
		w.advance()
	}
	w.await("two intact copies do not serve", w.nodes[:2], w.serves)
}

func (n *node) isIntact() bool {
	return !n.disk.isShort && !n.disk.isDamaged() && !n.disk.hasWrongHash()
}

func (w *walk) isFullyReplicated() bool {
	return len(w.configuration().Replicas) == len(w.nodes) && !w.hasCompleteCopy(func(n *node) bool { return !n.isIntact() })
}

// progressTimeout exceeds the longest delay between two attempts at a snapshot.
const progressTimeout = time.Minute

// await runs some nodes without faults until a condition holds.
func (w *walk) await(failure string, nodes []*node, condition func() bool) {
	for _, n := range nodes {
		n.heal()
	}
	for deadline := w.now + progressTimeout; w.failure == nil && w.now < deadline; {
		w.advance()
		if condition() {
			return
		}
	}
	w.failf("%s, %v after the last fault", failure, progressTimeout)
}

// advance lets a quarter of a second pass without faults.
func (w *walk) advance() {
	for _, n := range w.nodes {
		n.scrub()
	}
	w.tick(250 * time.Millisecond)
	w.settle()
}

// serves reports whether a write and a read succeed now.
func (w *walk) serves() bool {
	w.reads = 0
	w.writes = 0
	for _, n := range w.nodes {
		n.request(replica.Put)
		n.request(replica.Get)
	}
	w.settle()
	return w.reads > 0 && w.writes > 0
}
