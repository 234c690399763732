package simulation

import (
	"bytes"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/simulation/internal/model"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
)

// checkSnapshot checks a snapshot that replaces a copy: the snapshot must be exactly the committed
// state at its position.
func (t *groundTruth) checkSnapshot(by *process, image *replicaState) {
	w := t.w
	sequence := image.applied.Sequence
	log := t.log

	// After an unsafe recovery, a snapshot of the old lineage is compared with the history from before.
	isOldLineage := t.wasUnsafelyRecovered() && image.lineage != t.lineage
	atSource := by.n.id == t.recoverySource
	isKept := image.lineage == t.before.lineage && (atSource || sequence <= uint64(len(t.before.log)))
	switch {
	case isOldLineage && !isKept:
		return // the history of this snapshot is no longer known
	case isOldLineage && !atSource:
		log = t.before.log
	case isOldLineage: // the recovered node gains entries that the recovery had given up
		if s, ok := by.replicasWith(t.id).Status(t.id); ok && s.Lineage == t.lineage {
			w.fail(violation.Divergence, "%s installs a snapshot of %s with lineage %08x, but has adopted lineage %08x",
				by.n.id, t.id, image.lineage, t.lineage)
			return
		}
		t.extendRecovered(sequence)
		log = t.log
	}

	if sequence > uint64(len(log)) {
		w.fail(violation.Divergence, "%s installs a snapshot of %s at sequence %d, but the last committed one is %d",
			by.n.id, t.id, sequence, len(log))
		return
	}
	if difference := t.stateAfter(log[:sequence]).difference(image); difference != "" {
		w.fail(violation.Divergence, "%s installs a snapshot of %s at sequence %d that differs from the committed state in %s",
			by.n.id, t.id, sequence, difference)
	}
}

// stateAfter returns the state after all entries of a log.
func (t *groundTruth) stateAfter(log []*entry.Entry) *replicaState {
	state := &replicaState{w: t.w, id: t.id}
	for _, e := range log {
		state.apply(e)
	}
	return state
}

// difference names one respect in which two states differ, or returns "" if they are equal.
func (s *replicaState) difference(other *replicaState) string {
	switch {
	case s.hash != other.hash:
		return "the rolling hash"
	case s.applied != other.applied:
		return "the position"
	case len(s.values) != len(other.values):
		return "the number of values"
	case !slices.EqualFunc(s.Unfinished(), other.Unfinished(), model.SameEntry):
		return "the locks and commit records"
	case !slices.Equal(s.idempotency, other.idempotency):
		return "the idempotency results"
	case !slices.EqualFunc(s.requests, other.requests, sameRequestLog):
		return "the request results"
	}

	for i := range s.values {
		a := &s.values[i]
		if b := other.find([]byte(a.key)); b == nil || a.version != b.version || !bytes.Equal(a.value, b.value) {
			return "the value of " + a.key
		}
	}
	return ""
}

func sameRequestLog(a, b requestLog) bool {
	sameOrigin := a.store == b.store && a.incarnation == b.incarnation
	return sameOrigin && a.lowestOpen == b.lowestOpen && slices.Equal(a.results, b.results)
}
