package simulation

import (
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/simulation/internal/model"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// unsafeRecoveryTimeout is how long the operator waits for the effect of an unsafe recovery.
const unsafeRecoveryTimeout = 5 * time.Second

// recoverUnsafely plays the operator's last resort, which is to recover the copy with the longest log.
// It waits for one recovery to take effect before it requests the next, because the second could
// choose a copy that the first has just invalidated.
func (w *world) recoverUnsafely(c *partition.Configuration) {
	t := w.truth[c.ID]
	if t.recoveryRequestedAt != never && w.now < t.recoveryRequestedAt.add(unsafeRecoveryTimeout) {
		return
	}

	source := t.findLongestLog(c)
	if source == nil {
		return
	}

	t.recoveryRequestedAt = w.now
	w.admin.run(state.UnsafeRecoverPartition{
		Partition: c.ID,
		Node:      source.id,
		Lineage:   w.random.Uint32() | 1, // never zero
		Epoch:     c.Epoch,
	})
}

// findLongestLog returns the running learner that stores the most committed entries, or nil.
func (t *groundTruth) findLongestLog(c *partition.Configuration) (best *node) {
	bestMatched := uint64(0)
	for _, n := range t.w.nodes {
		stored := &n.disk.copies[c.ID]
		r, isLearner := partition.FindReplica(c.Learners, n.id)
		holdsCopy := isLearner && n.disk.store == r.Store && stored.exists && !n.disk.isDropping(c.ID)
		if !n.up || !holdsCopy {
			continue
		}

		matched := stored.matchCommitted(t)
		loaded := n.process.states[c.ID]
		if loaded == nil || loaded.applied.Sequence > matched {
			continue // the copy has an older lineage, whose history is not kept
		}
		if best == nil || matched > bestMatched {
			best = n
			bestMatched = matched
		}
	}
	return best
}

// newLineage gives every partition a new lineage, the ID of its history, as an operator does after a restore. Here
// nothing was restored, so the checks notice any data that the command loses.
//
// Half of the time it sets a fence instead, which is the other way to stop the writes of nodes with an old map.
func (w *world) newLineage() {
	mask := w.random.Uint32()
	if mask%2 == 0 {
		w.closeAndReopen()
		return
	}
	w.admin.run(state.NewLineage{Mask: mask})
}

// mayChangeLineage reports whether a partition may get a new lineage and keep its data. Clients then use no ETags,
// because the checks compare only sequences.
func (w *world) mayChangeLineage() bool {
	return w.hasLastingFault || w.profile.faultWeights[kindNewLineage] > 0
}

// startLineage records an unsafe recovery: from now on, the committed log is what the chosen copy contains.
func (t *groundTruth) startLineage(old, c *partition.Configuration) {
	w := t.w
	n := w.nodes[nodeIndex(c.Primary)]
	kept := n.disk.copies[t.id].matchCommitted(t)
	w.logf("%s is recovered from %s: %d of %d committed entries remain", t.id, n.id, kept, len(t.log))

	t.recoverySource = n.id
	t.lineage = c.Lineage
	t.recoveredAt = w.now
	w.reference.isVoid = true
	t.before = beforeRecovery{
		lineage:  old.Lineage,
		kept:     kept,
		log:      t.log,
		hashes:   t.hashes,
		versions: map[*keyHistory][]keyVersion{},
	}
	t.truncate(kept)
}

// truncate forgets the committed history after the first kept entries. It saves the keys' versions in t.before,
// because extendRecovered may bring some of them back.
func (t *groundTruth) truncate(kept uint64) {
	w := t.w
	for _, e := range t.log[kept:] {
		delete(t.requests, e.Request)
	}
	t.log = t.log[:kept:kept]
	t.hashes = t.hashes[:kept:kept]

	clear(t.idempotent)
	for _, e := range t.log {
		if e.Idempotency != nil {
			t.idempotent[e.Idempotency.ID] = append(t.idempotent[e.Idempotency.ID], e)
		}
	}

	for _, k := range t.keys {
		t.before.versions[k] = k.versions
		k.versions = k.versionsUpTo(kept)
		k.lastSeen = 0
	}

	// No disk can match more of the committed log than is left of it.
	for _, other := range w.nodes {
		d := &other.disk.copies[t.id]
		d.matched = min(d.matched, kept)
	}
	for _, d := range w.lostDisks {
		d.copies[t.id].matched = min(d.copies[t.id].matched, kept)
	}
}

// beforeRecovery is a partition's committed history before an unsafe recovery.
type beforeRecovery struct {
	lineage  uint32
	kept     uint64 // the recovered copy contained the history up to this sequence
	log      []*entry.Entry
	hashes   []uint64
	versions map[*keyHistory][]keyVersion
}

// isNextLost reports whether an entry is the first that the recovery has lost, and no new entry has taken its place.
func (t *groundTruth) isNextLost(e *entry.Entry) bool {
	kept := t.before.kept
	return uint64(len(t.log)) == kept && kept < uint64(len(t.before.log)) && model.SameEntry(t.before.log[kept], e)
}

// extendRecovered extends the true state by entries from before the recovery: the recovered
// node got a snapshot or commits that were on their way, before the node knew about the recovery.
func (t *groundTruth) extendRecovered(upTo uint64) {
	kept := uint64(len(t.log))
	if kept != t.before.kept {
		t.w.fail(violation.LostWrite, "%s has new entries after its recovery, but its copy is replaced by an earlier snapshot", t.id)
		return
	}
	if upTo <= kept || upTo > uint64(len(t.before.log)) {
		return
	}

	t.before.kept = upTo
	t.w.coverage[recoveriesExtended]++
	t.w.logf("%s: %d of %d committed entries remain after late messages", t.id, upTo, len(t.before.log))
	for _, e := range t.before.log[kept:upTo] {
		if !e.Request.IsZero() {
			t.requests[e.Request] = e.Sequence
		}
		if e.Idempotency != nil {
			t.idempotent[e.Idempotency.ID] = append(t.idempotent[e.Idempotency.ID], e)
		}
	}

	t.log = t.before.log[:upTo:upTo]
	t.hashes = t.before.hashes[:upTo:upTo]
	for k, versions := range t.before.versions {
		k.versions = versions
		k.versions = k.versionsUpTo(upTo)
	}
}
