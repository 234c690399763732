package simulation

import (
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/simulation/internal/model"
	"github.com/holdfast-io/holdfast/partition"
)

// operatorTimeout is how long the operator waits for the effect of an unsafe recovery.
const operatorTimeout = 5 * time.Second

// recoverUnsafely plays the operator's last resort, which is to recover the copy with the longest log.
// It waits for one recovery to take effect before it requests the next, because the second could
// choose a copy that the first has just invalidated.
func (w *world) recoverUnsafely(c *partition.Configuration) {
	t := w.truth[c.ID]
	if t.recoveryRequestedAt != 0 && w.now < t.recoveryRequestedAt.add(operatorTimeout) {
		return
	}

	var best *node
	at := uint64(0)
	for _, n := range w.nodes {
		d := &n.disk.copies[c.ID]
		r, learner := partition.FindReplica(c.Learners, n.id)
		holdsCopy := learner && n.disk.store == r.Store && d.exists
		if !n.up || !holdsCopy {
			continue
		}

		has := d.matchCommitted(w.truth[c.ID])
		state := n.process.states[c.ID]
		if state == nil || state.applied.Sequence > has {
			continue // the copy has an older lineage, whose history is not kept
		}
		if best == nil || has > at {
			best = n
			at = has
		}
	}

	if best != nil {
		t.recoveryRequestedAt = w.now
		w.runAdminCommand(state.UnsafeRecoverPartition{
			Partition: c.ID,
			Node:      best.id,
			Lineage:   w.random.Uint32() | 1,
			Epoch:     c.Epoch,
		})
	}
}

// newLineage does what an operator does after a restore. Here nothing was restored, so the checks notice
// anything that the command loses.
func (w *world) newLineage() { w.runAdminCommand(state.NewLineage{Mask: w.random.Uint32()}) }

// mayChangeLineage reports whether a partition may get a new lineage and keep its data. Clients then use no ETags,
// because the checks compare only sequences.
func (w *world) mayChangeLineage() bool {
	return w.hasLastingFault || w.profile.faultWeights[kindNewLineage] > 0
}

// startLineage makes the state of the recovered copy the true one.
func (t *groundTruth) startLineage(old, c *partition.Configuration) {
	w := t.w
	n := w.nodes[w.nodeIndex(c.Primary)]
	has := n.disk.copies[t.id].matchCommitted(t)
	w.logf("%s is recovered from %s: %d of %d committed entries remain", t.id, n.id, has, len(t.log))

	t.recoverySource = n.id
	t.lineage = c.Lineage
	t.recoveredAt = w.now
	w.reference.isVoid = true
	t.before = beforeRecovery{
		lineage:  old.Lineage,
		kept:     has,
		log:      t.log,
		hashes:   t.hashes,
		versions: map[*keyHistory][]keyVersion{},
	}

	// Forget everything that the recovered copy lacks.
	for _, e := range t.log[has:] {
		delete(t.requests, e.Request)
	}
	t.log = t.log[:has:has]
	t.hashes = t.hashes[:has:has]
	clear(t.idempotent)
	for _, e := range t.log {
		if e.Idempotency != nil {
			t.idempotent[e.Idempotency.ID] = append(t.idempotent[e.Idempotency.ID], e)
		}
	}
	for _, k := range t.keys {
		t.before.versions[k] = k.versions
		k.versions = k.versionsUpTo(has)
		k.lastSeen = 0
	}

	for _, other := range w.nodes {
		d := &other.disk.copies[t.id]
		d.matched = min(d.matched, has)
	}
	for _, d := range w.lostDisks {
		d.copies[t.id].matched = min(d.copies[t.id].matched, has)
	}
}

// beforeRecovery is a partition's committed history before an unsafe recovery.
type beforeRecovery struct {
	lineage  uint32
	kept     uint64 // the recovered copy had the history up to this sequence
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
func (t *groundTruth) extendRecovered(at uint64) {
	has := uint64(len(t.log))
	if has != t.before.kept {
		t.w.fail("%s has new entries after its recovery, but its copy is replaced by an earlier snapshot", t.id)
		return
	}
	if at <= has || at > uint64(len(t.before.log)) {
		return
	}

	t.before.kept = at
	t.w.coverage[recoveriesExtended]++
	t.w.logf("%s: %d of %d committed entries remain after late messages", t.id, at, len(t.before.log))
	for _, e := range t.before.log[has:at] {
		if !e.Request.IsZero() {
			t.requests[e.Request] = e.Sequence
		}
		if e.Idempotency != nil {
			t.idempotent[e.Idempotency.ID] = append(t.idempotent[e.Idempotency.ID], e)
		}
	}

	t.log = t.before.log[:at:at]
	t.hashes = t.before.hashes[:at:at]
	for k, changes := range t.before.versions {
		k.versions = changes
		k.versions = k.versionsUpTo(at)
	}
}

// versionsUpTo returns the key's versions up to a sequence.
func (k *keyHistory) versionsUpTo(sequence uint64) []keyVersion {
	n := len(k.versions)
	for n > 0 && k.versions[n-1].sequence > sequence {
		n--
	}
	return k.versions[:n:n]
}
