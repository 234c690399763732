package watch

import (
	"slices"

	"github.com/holdfast-io/holdfast/partition"
)

// spareTargets is how many unwatched targets a targetList may contain beyond one for each group.
const spareTargets = 256

// ListPosition identifies the first Count targets of one generation of a hub's target list.
type ListPosition struct {
	Generation uint64
	Count      int
}

// A targetList contains the targets by which other nodes filter their entries for a hub. Within a generation it only
// grows, so a poll can carry just its new end. Removing the targets that nobody watches begins a new generation.
type targetList struct {
	generation uint64
	version    uint64   // the number of targets that were ever added
	digests    []Digest // polls share this array, so its elements never change
	listed     map[Digest]*listedTarget
}

type listedTarget struct {
	groups int
	since  uint64 // the first version of the list that contains the target
}

// add counts one more group for a target.
func (l *targetList) add(d Digest) *listedTarget {
	t := l.listed[d]
	if t == nil {
		l.version++
		t = &listedTarget{since: l.version}
		l.listed[d] = t
		l.digests = append(l.digests, d)
	}
	t.groups++
	return t
}

// prune removes the targets without groups.
func (l *targetList) prune() {
	var kept []Digest
	for _, d := range l.digests {
		if l.listed[d].groups == 0 {
			delete(l.listed, d)
			continue
		}
		kept = append(kept, d)
	}

	if len(kept) < len(l.digests) {
		l.digests = kept
		l.generation++
	}
}

// PruneTargets stops asking other nodes for the changes of targets that are no longer watched. Because every node must
// then be sent the whole list again, the host calls it only every few seconds.
func (h *Hub) PruneTargets() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.targets.prune()
}

// beginPoll restricts a poll to the hub's targets. known is how much of the list the receiver was sent before, and the
// result is how much it knows after this poll.
func (h *Hub) beginPoll(p *Poll, known ListPosition) ListPosition {
	h.mu.Lock()
	defer h.mu.Unlock()

	list := &h.targets
	if known.Generation != list.generation {
		known = ListPosition{Generation: list.generation}
	}
	p.Kind = Follow
	p.After = known
	p.Added = slices.Clip(list.digests[known.Count:])

	for i := range p.Partitions {
		f := &p.Partitions[i]
		f.filteredBy = list.version
		h.feeds[f.Partition].filteredBy = list.version
	}
	return ListPosition{Generation: list.generation, Count: len(list.digests)}
}

// endPoll makes the hub ignore any further filtered batches of a poll.
func (h *Hub) endPoll(p *Poll) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, f := range p.Partitions {
		h.feeds[f.Partition].filteredBy = unfiltered
	}
}

// omits reports whether the poll in flight is older than a group's target, and may thus skip the group's changes.
func (f *feed) omits(g *group) bool {
	return f.filteredBy != unfiltered && f.filteredBy < g.listed.since
}

// markAwaited marks the partitions for which a watch at these offsets has to wait, so that their polls are hurried. at
// may be nil. It returns the partitions whose next batch may lack the group's changes.
func (g *group) markAwaited(at *Offsets) (omitted []partition.ID) {
	h := g.hub
	h.mu.Lock()
	defer h.mu.Unlock()

	for i := range g.count {
		f := &h.feeds[int(g.first)+i]
		isOmitted := f.omits(g)
		isBehind := !f.isKnown || (at != nil && f.at.Sequence < at.List[i].Sequence)
		if isOmitted || isBehind {
			f.isAwaited = true
			h.signal()
		}
		if isOmitted {
			omitted = append(omitted, g.first+partition.ID(i))
		}
	}
	return omitted
}

// TakeAwaited returns the partitions for which a watch has waited since the last call. The host sends Hurry to the
// nodes that it is polling for them.
func (h *Hub) TakeAwaited() (awaited []partition.ID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for id := range h.feeds {
		if f := &h.feeds[id]; f.isAwaited {
			f.isAwaited = false
			awaited = append(awaited, partition.ID(id))
		}
	}
	return awaited
}
