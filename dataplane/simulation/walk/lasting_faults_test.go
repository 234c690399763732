package walk

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// checkLostMachine stops the nodes one after another, and starts two of them. They must serve without the third: at
// once after clean stops (T4), and after a wait otherwise (T5). Then the third returns.
func (s *replicaSet) checkLostMachine() {
	w := s.w
	w.await(violation.Unavailable, "the partition does not stay fully replicated", w.nodes, func() bool {
		return s.isFullyReplicated() && s.serves()
	})
	w.advance()
	isClean := w.IntN(3) == 0
	s.stopInTurn(isClean)

	order := w.Perm(len(w.nodes))
	absent := s.members[order[0]]
	returning := s.members[order[1]]
	if c := s.configuration(); len(c.Replicas) == 1 && c.Primary == absent.self.Node {
		if len(c.Eligible) == 0 {
			return // with min-in-sync 1, no other disk has the last writes
		}
		if !isClean { // only an operator knows that the primary has exited (C5)
			w.apply(state.RecoverPartition{Partition: c.ID, Node: c.Eligible[0].Node, Epoch: c.Epoch})
		}
	}

	if !isClean {
		w.replaceAfter = 3 * time.Second
	}
	if !isClean && w.IntN(2) == 0 && returning.mayLoseData() {
		returning.shortenLog()
		returning.hasDamagedWAL = w.IntN(3) == 0
		s.mayLoseWrites = !returning.hasDamagedWAL
	}

	mayWait := returning.hasDamagedWAL
	waitsUntil := w.now + 3*w.replaceAfter
	w.await(violation.Unavailable, "two machines of three do not serve", []*node{returning.node, w.nodes[order[2]]}, func() bool {
		return s.serves() || (mayWait && w.now > waitsUntil)
	})
	s.checkProgress()
	if absent.disk.hasLostWrites {
		w.failf(violation.LostWrite, "%s has not preserved the committed entries that the partition lacks", absent)
	}
}

// stopInTurn stops all nodes in a random order, with writes and pauses in between.
func (s *replicaSet) stopInTurn(isClean bool) {
	w := s.w
	for range 4 { // no file has the entries that shortenLog removes
		s.serves()
	}

	for _, i := range w.Perm(len(w.nodes)) {
		if w.IntN(2) == 0 {
			s.serves()
		}
		if isClean {
			w.nodes[i].resign()
			w.advance()
			w.nodes[i].stop()
		}
		w.nodes[i].crash()
		for range w.IntN(12) {
			w.advance()
		}
	}

	for range 2 { // until its heartbeat is old, the last node may still become the sole primary
		w.advance()
	}
}

// checkAccepted checks a log that the coordinators have accepted. Only a loss without a sign of damage may have
// shortened it, and only by entries that no running node has (T5). The committed log then ends with it.
func (m *member) checkAccepted(before *partition.Configuration) {
	w := m.w
	s := m.set
	if s.configuration().Lineage == before.Lineage {
		w.failf(violation.InvalidMap, "the log of %s is accepted in its old lineage, so ETags may be reused", m)
	}

	m.disk.isShort = false
	kept := m.disk.countCommitted(s.committed)
	if !s.mayLoseWrites {
		return
	}

	for _, o := range s.members {
		o.disk.hasLostWrites = o.disk.countCommitted(s.committed) > kept
		if o.disk.hasLostWrites && o.group != nil && before.MinInSync > 1 {
			w.failf(violation.LostWrite, "the log of %s is accepted without the committed entries of %s", m, o)
		}
	}

	s.committed = slices.Clip(s.committed[:kept])
	w.reference = newReference(w.keys)
	for _, e := range s.committed {
		if err := w.reference.commit(e); err != nil {
			w.failf(violation.Of(err), "%w", err)
		}
	}
}

// checkLostLink cuts the link between two nodes forever. All locks must end, and the third node must serve (X9).
func (w *walk) checkLostLink() {
	for _, s := range w.sets {
		if !s.isFullyReplicated() || s.configuration().MinInSync == len(s.members) {
			return
		}
	}

	order := w.Perm(len(w.nodes))
	a := w.nodes[order[0]]
	b := w.nodes[order[1]]
	w.takeSteps(transactionSteps)
	w.notef("the link between %s and %s stays cut", a, b)
	a.cutFrom = b
	b.cutFrom = a

	for range 8 {
		pick(w, w.nodes).transact()
		w.advance()
	}

	w.await(violation.LeftoverLock, "a lock or a commit record remains beside a cut link", w.nodes, func() bool {
		return !slices.ContainsFunc(w.sets, func(s *replicaSet) bool { return len(s.unfinished) > 0 })
	})
	w.await(violation.Unavailable, "the third node does not commit beside a cut link", w.nodes, func() bool {
		return w.commitsAt(w.nodes[order[2]])
	})
}
