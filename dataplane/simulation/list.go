package simulation

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// startList lists the keys of a random partition at a random node. The list must show all keys as they
// were at one moment, and include every write that a client had seen before.
func (w *world) startList() {
	n := w.nodes[w.pick(len(w.nodes))]
	id := partition.ID(w.pick(w.settings.Partitions))
	if n.up {
		n.process.later(0, func() { n.process.list(id, w.truth[id].lastSeen) })
	}
}

// list does what Published.List does for one partition. It checks the view, takes the state, and checks
// the view again. The process may pause between these steps.
func (p *process) list(id partition.ID, seen uint64) {
	w := p.n.w
	before := p.views[id]
	if !allowsList(before) || p.isFenced() {
		return
	}

	state := p.states[id]
	p.maybePauseBefore(func() {
		listed := state.clone(nil)
		p.maybePauseBefore(func() {
			after := p.views[id]
			if p.states[id] != state || !stillAllowsRead(before, after, p.now()) || p.isFenced() {
				return
			}

			w.coverage[listsMade]++
			if !after.Serving {
				w.coverage[secondaryLists]++
			}
			w.truth[id].checkList(p, listed, seen)
		})
	})
}

// allowsList reports whether a list may begin under a view: at a serving primary, or at a secondary with a read grant
// and no dirty keys.
func allowsList(v *replica.View) bool {
	if v == nil {
		return false
	}
	return v.Serving || (hasReadGrant(v) && v.DirtyKeys.AllClean())
}

// hasReadGrant reports whether the primary has permitted a secondary to serve reads. The grant may have expired.
func hasReadGrant(v *replica.View) bool { return v.GrantUntil() != 0 }

// stillAllowsRead reports whether data that was read between two views may be returned to a client.
func stillAllowsRead(before, after *replica.View, now replica.Time) bool {
	return after.Epoch == before.Epoch && (after.MayRead(now) || after.MayReadClean(now))
}

// checkList checks a list. seen is the newest sequence of the partition that a client had seen before.
func (t *groundTruth) checkList(by *process, listed *replicaState, seen uint64) {
	if t.wasUnsafelyRecovered() {
		return // an unsafe recovery discarded what clients had seen
	}
	if listed.applied.Sequence < seen {
		t.w.fail(violation.StaleRead, "%s lists %s as it was at sequence %d, but a client had seen sequence %d before",
			by.n.id, t.id, listed.applied.Sequence, seen)
	}

	present := 0
	for name, k := range t.keys {
		versions := k.versionsUpTo(listed.applied.Sequence)
		if len(versions) == 0 || !versions[len(versions)-1].present {
			continue
		}
		present++
		want := versions[len(versions)-1].sequence
		if v := listed.find([]byte(name)); v == nil || v.version.Sequence != want {
			t.w.fail(violation.WrongResult, "%s lists %s as it was at sequence %d, without the value of %s from sequence %d",
				by.n.id, t.id, listed.applied.Sequence, name, want)
		}
	}

	if present != len(listed.values) {
		t.w.fail(violation.WrongResult, "%s lists %d keys of %s at sequence %d, want %d",
			by.n.id, len(listed.values), t.id, listed.applied.Sequence, present)
	}
}
