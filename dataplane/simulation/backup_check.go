package simulation

import (
	"bytes"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
)

// dataBackup is what a backup would contain: the log of each partition up to its point, the position that its primary
// has reported.
type dataBackup struct {
	w         *world
	logs      [][]*entry.Entry // the entries of each partition, up to its point
	decisions entry.Decisions
}

// checkBackup checks that a backup contains each transaction either completely or not at all (rule B5). The given
// moment is the one at which, in the reference store, all partitions stood at their points.
func (w *world) checkBackup(attempt uint64, points []replica.Point, decisions entry.Decisions, moment uint64) {
	if w.reference.isVoid || w.hasFailed() {
		return
	}

	b := dataBackup{w: w, decisions: decisions}
	hasTail := false // a primary with too few in-sync replicas has added its unapplied entries
	for id, t := range w.truth {
		if tail := w.tails[heldPartition{attempt, t.id}]; tail != nil {
			hasTail = true
			b.logs = append(b.logs, slices.Concat(t.log[:tail[0].Sequence-1], tail))
		} else {
			b.logs = append(b.logs, t.log[:points[id].Position.Sequence])
		}
	}

	for _, t := range w.truth {
		if hasTail {
			b.checkBranches(t) // a tail may never commit, so the reference store may never have these values (B4)
		} else {
			b.checkValues(t, w.reference.at(moment))
		}
	}
}

// checkValues compares what a restore would write to a partition with the reference store.
func (b *dataBackup) checkValues(t *groundTruth, store contents) {
	w := b.w
	restored := t.stateAfter(b.logs[t.id])
	for _, e := range restored.Unfinished() {
		if e.Kind != entry.Prepare {
			continue // a commit record has no pending writes
		}
		if b.decisions.Of(e.Step()) == entry.Abort {
			w.coverage[backupLocksDropped]++
		} else {
			w.coverage[backupLocksApplied]++
		}
	}

	for _, write := range restored.unfinished.CommittedWrites(b.decisions) {
		restored.write(&write)
	}

	for _, k := range w.keys {
		if k.partition != t.id {
			continue
		}
		got, want := restored.find(k.name), store(k.name)
		present := got != nil
		if present != want.present || (present && !bytes.Equal(got.value, want.value)) {
			w.fail(violation.Backup, "a backup has %+v in %s, want %q (present: %t) as in the reference store",
				got, k.name, want.value, want.present)
		}
	}
}

// checkBranches checks that each of a partition's transactions took the same branch at its home and its participants.
func (b *dataBackup) checkBranches(t *groundTruth) {
	for _, e := range b.logs[t.id] {
		s := e.Step()
		switch e.Kind {
		case entry.Decide:
			for _, id := range s.Participants {
				if findStep(b.logs[id], entry.Prepare, s.ID) == nil {
					b.w.fail(violation.Backup, "a backup has %s of %s, but nothing of that transaction in %s", describeEntry(e), t.id, id)
				}
			}
		case entry.Prepare:
			got, want := b.decisions.Of(s), entry.Abort
			if finish := findStep(b.logs[t.id], entry.Finish, s.ID); finish != nil {
				got = finish.Step().Branch
			}
			if decide := findStep(b.logs[s.Home], entry.Decide, s.ID); decide != nil {
				want = decide.Step().Branch
			}
			if got != want {
				b.w.fail(violation.Backup, "a backup ends %s of %s with branch %d, want %d as at its home",
					describeEntry(e), t.id, got, want)
			}
		default: // a Finish is checked with its Prepare, and the other entries choose no branch
		}
	}
}
