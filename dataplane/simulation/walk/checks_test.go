package walk

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/simulation/internal/model"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// checkInvariants runs after each step.
func (w *walk) checkInvariants() {
	for _, s := range w.sets {
		s.checkInvariants()
	}
}

func (s *replicaSet) checkInvariants() {
	c := s.configuration()
	if len(c.Replicas)+len(c.Eligible) == 0 && len(s.committed) > 0 { // before the first commit, a replica may have no copy
		s.w.failf(violation.LostWrite, "the last copy is removed")
	}
	err := model.CheckComplete(c, uint64(len(s.committed)), func(r partition.Replica) (uint64, bool) {
		d := &s.member(r.Node).disk
		return d.countCommitted(s.committed), !d.isShort
	})
	if err != nil {
		s.w.failf(violation.LostWrite, "%w", err)
	}
	for _, m := range s.members {
		if m.view != nil {
			m.checkView()
			m.checkLocalReads()
		}
	}
}

func (m *member) checkView() {
	w := m.w
	if m.view.Serving && m.view.Epoch > m.set.servedEpoch {
		m.set.servedEpoch = m.view.Epoch
	}
	if m.hasDivergedCopy() && (m.view.MayRead(m.now) || m.view.MayReadClean(m.now) || !m.view.Diverged) {
		w.failf(violation.CorruptCopy, "%s may read from a diverged copy", m)
	}
	if m.view.MayRead(m.now.Add(time.Hour)) && m.set.configuration().Primary != m.self.Node {
		w.failf(violation.StaleRead, "%s may read without a lease, but is no longer the primary", m)
	}
	logEnd := m.disk.Applied.Sequence + uint64(len(m.disk.Log))
	if err := model.CheckReader(m.view, m.now, logEnd, m.set.servedEpoch, uint64(len(m.set.committed))); err != nil {
		w.failf(violation.StaleRead, "%s: %w", m, err)
	}
}

// checkLocalReads checks that a reader outside the executor can get no outdated value (R1, X3).
func (m *member) checkLocalReads() {
	for _, key := range m.set.keys {
		if v := m.w.reference.now().get(key); !v.isPending && v.sequence <= m.state.applied {
			continue
		}
		mayRead := m.view.MayRead(m.now) || (m.view.MayReadClean(m.now) && m.view.DirtyKeys.IsClean(key))
		if mayRead && !m.view.MayBeLocked(key) {
			m.w.failf(violation.StaleRead, "%s may read an outdated value of %s", m, key)
		}
	}
}

func (m *member) hasDivergedCopy() bool {
	return m.disk.Mark == partition.Diverged && m.state.file == m.disk.file
}

// checkApplied checks an entry. The first replica that applies an entry defines the committed log.
func (m *member) checkApplied(e *entry.Entry) {
	w := m.w
	if err := model.CheckApplied(m.set.committed, e); err != nil {
		w.failf(violation.Of(err), "%s applies entry %d of epoch %d: %w", m, e.Sequence, e.Epoch, err)
	}
	if e.Sequence > uint64(len(m.set.committed)) {
		w.notef("%s commits entry %d%s", m, e.Sequence, description{e})
		if err := m.set.commit(e); err != nil {
			w.failf(violation.Of(err), "%s commits entry %d%s: %w", m, e.Sequence, description{e}, err)
		}
	}
}

// checkResponse checks that a write is committed, and that a read has the newest committed value.
func (m *member) checkResponse(key []byte, a replica.Response) {
	w := m.w
	switch a.Outcome {
	case replica.Done:
		m.set.writes++
		if a.Result.Sequence > lastChange(m.set.committed, key).Sequence {
			w.failf(violation.LostWrite, "%s acknowledges entry %d, which is not committed", m, a.Result.Sequence)
		}
	case replica.Found, replica.NotFound:
		m.set.reads++
		if want := w.reference.now().get(key); a.Result.Sequence != want.version() || string(a.Value) != want.data {
			w.failf(violation.StaleRead, "%s reads %s=%q of entry %d, want %+v", m, key, a.Value, a.Result.Sequence, *want)
		}
	default:
	}
}

// checkObservation checks that no intact copy is marked.
func (m *member) checkObservation(o replica.Observation) {
	if o.Kind != replica.CorruptReplica {
		return
	}
	m.w.notef("%s marks its copy: %s", m, o.Reason)
	if *m.state.file == (file{}) && !m.disk.isShort {
		m.w.failf(violation.FalseCorruption, "%s marks an intact copy: %s", m, o.Reason)
	}
}

// checkReport checks that a reported mark is on disk. From a report that calls the log verified, the log must be
// complete.
func (m *member) checkReport(r *liveness.Report) {
	if slices.ContainsFunc(r.CorruptReplicas, func(c liveness.CorruptReplica) bool { return c.Partition == m.set.id && c.Mark > m.disk.Mark }) {
		m.w.failf(violation.CorruptCopy, "%s reports a mark that is not on its disk", m)
	}
	if !slices.Contains(r.UnverifiedReplicas, m.set.id) {
		m.disk.isShort = false
	}
}

// checkLosses checks that the coordinators have removed a copy for a mark of that copy, not of an earlier one.
func (w *walk) checkLosses(c state.LoseReplicas, before *partition.Map) {
	for _, loss := range c.Losses {
		m := w.sets[loss.Partition].member(loss.Node)
		old := &before.Partitions[loss.Partition]
		if m.set.configuration().Epoch > old.Epoch && m.disk.Mark == partition.Unmarked && slices.Contains(old.Complete(), m.replica()) {
			w.failf(violation.FalseCorruption, "the coordinators remove the unmarked copy of %s", m)
		}
	}
}

func (m *member) checkDiscard() {
	if m.disk.hasLostWrites {
		m.w.failf(violation.LostWrite, "%s discards committed entries that the partition lacks", m)
	}
	if err := model.CheckDiscard(m.set.configuration(), m.replica()); err != nil {
		m.w.failf(violation.LostWrite, "%w", err)
	}
}

// checkProgress ends the faults. Without an operator, one intact copy must repair all others. If none is intact,
// damaged copies must serve.
func (s *replicaSet) checkProgress() {
	s.w.notef("the faults end")
	s.w.await(violation.Unavailable, "the partition is not repaired, or does not serve", s.w.nodes, func() bool {
		c := s.configuration()
		if s.hasCompleteCopy((*member).isIntact) {
			return s.isFullyReplicated() && s.serves()
		}
		hasWrongData := s.hasCompleteCopy(func(m *member) bool { return m.disk.isShort || m.disk.hasWrongHash() })
		return hasWrongData || len(c.Complete()) < c.MinInSync || s.serves()
	})
}

// checkLastFault injects a last fault into a repaired partition. No later fault hides a repair that never starts.
func (s *replicaSet) checkLastFault() {
	switch {
	case !s.isFullyReplicated():
	case s.w.IntN(4) == 0:
		s.checkDamagedLearner(pick(s.w, s.members))
	case s.configuration().MinInSync < len(s.members):
		s.checkStaggeredStart()
		s.checkLostMachine()
	}
}

// checkDamagedLearner lets a node miss writes, so that it needs a snapshot. Its file is damaged when it returns.
func (s *replicaSet) checkDamagedLearner(m *member) {
	m.dropInput()
	for range 10 {
		s.w.advance()
		s.serves()
		for _, other := range s.members {
			other.flush()
		}
	}
	m.heal()
	s.w.take(mapEvent)()
	m.damageFile()
	s.checkProgress()
}

// checkStaggeredStart crashes all nodes, and starts any two of them with a gap. They must serve without the third (T4).
func (s *replicaSet) checkStaggeredStart() {
	w := s.w
	// A heartbeat from the time of the faults could make one node fail first. Its copy would then not be eligible.
	w.await(violation.Unavailable, "the partition does not stay fully replicated", w.nodes, s.isFullyReplicated)
	w.crashAll()
	for range w.IntN(8) {
		w.advance()
	}
	order := w.Perm(len(w.nodes))
	first := w.nodes[order[0]]
	second := w.nodes[order[1]]
	first.heal()
	first.group.SetConnected(first.now, second.self.Node, w.IntN(2) == 0) // without a connection, it is accused sooner
	for range 12 {
		w.advance()
	}
	first.group.SetConnected(first.now, second.self.Node, true)
	w.await(violation.Unavailable, "two intact copies do not serve", []*node{first, second}, s.serves)
}

// crashAll crashes all nodes within one heartbeat interval. The coordinators may restart in that interval.
func (w *walk) crashAll() {
	for _, n := range w.nodes {
		if w.IntN(2) == 0 {
			n.crash()
		}
	}
	if w.IntN(2) == 0 {
		w.notef("the coordinators restart")
		w.detector = liveness.New(maxTick)
	}
	w.advance()
	for _, n := range w.nodes {
		n.crash()
	}
}

func (m *member) isIntact() bool {
	return !m.disk.isShort && !m.disk.isDamaged() && !m.disk.hasWrongHash()
}

func (s *replicaSet) isFullyReplicated() bool {
	return len(s.configuration().Replicas) == len(s.members) && !s.hasCompleteCopy(func(m *member) bool { return !m.isIntact() })
}

// progressTimeout exceeds the longest delay between two attempts at a snapshot.
const progressTimeout = time.Minute

// await runs some nodes without faults until a condition holds.
func (w *walk) await(kind violation.Kind, failure string, nodes []*node, condition func() bool) {
	for _, n := range nodes {
		n.heal()
	}
	for deadline := w.now + progressTimeout; w.failure == nil && w.now < deadline; {
		w.advance()
		if condition() {
			return
		}
	}
	w.failf(kind, "%s, %v after the last fault", failure, progressTimeout)
}

// advance lets a quarter of a second pass without faults.
func (w *walk) advance() {
	for _, n := range w.nodes {
		for _, m := range n.members {
			m.scrub()
		}
	}
	w.tick(250 * time.Millisecond)
	w.settle()
}

// serves reports whether a write and a read succeed now.
func (s *replicaSet) serves() bool {
	s.reads = 0
	s.writes = 0
	for _, m := range s.members {
		m.request(replica.Put)
		m.request(replica.Get)
	}
	s.w.settle()
	return s.reads > 0 && s.writes > 0
}
