package simulation

import (
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// shownChanges is what a client of whole transactions shows. Like the Go client, it withholds each change until a
// message releases it, and ignores the changes that it has received before.
type shownChanges struct {
	received []uint64 // by partition; unlike seenChanges.upTo, it does not go back when the client resumes
	withheld map[watch.EntryID]bool
}

func newShownChanges(partitions int) shownChanges {
	return shownChanges{received: make([]uint64, partitions), withheld: map[watch.EntryID]bool{}}
}

func (s *shownChanges) shows(id partition.ID, sequence uint64) bool {
	return sequence <= s.received[id] && !s.withheld[watch.EntryID{Partition: id, Sequence: sequence}]
}

// receive updates the state for a message, and reports whether the client may now show something else.
func (s *shownChanges) receive(c *watch.Content) (hasChanged bool) {
	released := c.Release
	for _, e := range c.Events {
		switch e.Kind {
		case watch.Changed:
			id := watch.EntryID{Partition: e.Partition, Sequence: e.Write.Sequence}
			if id.Sequence > s.received[id.Partition] {
				s.received[id.Partition] = id.Sequence
				s.withheld[id] = true
			}
			if !c.IsGated {
				released = append(released, id)
			}
		case watch.Synced: // the initial contents stand for all entries up to the cursor
			hasChanged = true
			for i, at := range c.Offsets.List {
				id := c.Offsets.First + partition.ID(i)
				s.received[id] = max(s.received[id], at.Sequence)
			}
		default:
		}
	}

	for _, id := range released {
		delete(s.withheld, id)
	}
	return hasChanged || len(released) > 0
}

// checkShown checks that a client shows the changes of each key in order, and all parts of a transaction or none.
func (t *watcher) checkShown() {
	if !t.target.IsWhole || !t.seen.isSynced {
		return
	}
	if len(t.seen.shown.withheld) > 0 {
		t.w.coverage[changesWithheld]++
	}

	// An unsafe recovery may lose some parts of a transaction, but those in the other partitions still belong together.
	var parts transactionParts
	for _, truth := range t.w.truth {
		if t.isChecked(truth.id) {
			t.checkShownInOrder(truth)
			parts.collect(t, truth)
		}
	}

	for _, p := range parts.all {
		for _, lock := range p.locks {
			if slices.ContainsFunc(lock.Writes(p.branch), func(w entry.Entry) bool { return t.isWatched(&w) }) {
				p.absent++
			}
		}
		if p.shown > 0 && p.absent > 0 && !p.isOld {
			t.w.fail(violation.Watch, "a watch at %s shows %d of the %d parts of a transaction",
				t.p.n.id, p.shown, p.shown+p.absent)
		}
	}
}

// checkShownInOrder checks that the client shows no change of a key without the earlier ones.
func (t *watcher) checkShownInOrder(truth *groundTruth) {
	hasGap := map[string]bool{}
	for _, e := range truth.log {
		isShown := t.seen.shown.shows(truth.id, e.Sequence)
		for i := range e.WriteCount() {
			if w := e.Write(i); t.isWatched(w) {
				if isShown && hasGap[string(w.Key)] {
					t.w.fail(violation.Watch, "a watch at %s shows the changes of %q out of order", t.p.n.id, w.Key)
				}
				hasGap[string(w.Key)] = !isShown
			}
		}
	}
}

// transactionParts collects the transactions across partitions in the order in which they are found.
type transactionParts struct {
	all  []*shownTransaction
	byID map[entry.TransactionID]*shownTransaction
}

// shownTransaction counts the parts of a transaction that change watched keys.
type shownTransaction struct {
	branch        entry.Branch
	locks         map[partition.ID]*entry.Lock // the locks whose Finish has not committed
	shown, absent int
	isOld         bool // a part is from before cluster version 6, which promises nothing
}

func (parts *transactionParts) collect(t *watcher, truth *groundTruth) {
	for _, e := range truth.log {
		if e.Step() == nil || e.Kind == entry.Forget {
			continue
		}

		p := parts.get(e.Step().ID)
		p.isOld = p.isOld || e.ClusterVersion < partition.ClusterVersion6
		if e.Kind == entry.Prepare {
			p.locks[truth.id] = e.Lock()
			continue
		}

		delete(p.locks, truth.id)
		p.branch = max(p.branch, e.Step().Branch)
		switch {
		case !t.watchesAnyWrite(e):
		case t.seen.shown.shows(truth.id, e.Sequence):
			p.shown++
		default:
			p.absent++
		}
	}
}

func (parts *transactionParts) get(id entry.TransactionID) *shownTransaction {
	if parts.byID == nil {
		parts.byID = map[entry.TransactionID]*shownTransaction{}
	}
	if parts.byID[id] == nil {
		parts.byID[id] = &shownTransaction{locks: map[partition.ID]*entry.Lock{}}
		parts.all = append(parts.all, parts.byID[id])
	}
	return parts.byID[id]
}

func (t *watcher) watchesAnyWrite(e *entry.Entry) bool {
	for i := range e.WriteCount() {
		if t.isWatched(e.Write(i)) {
			return true
		}
	}
	return false
}
