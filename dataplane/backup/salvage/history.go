package salvage

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/partition"
)

// storedCopy is what remains of one replica, its file and its WAL entries, together with its data directory.
type storedCopy struct {
	*storage.Copy
	dir *storage.Remains
}

// isTrusted reports whether the copy's data can be believed. That is not so if the copy is quarantined and the end of
// its log is lost, because it may have been quarantined for diverging from the other replicas.
func (c storedCopy) isTrusted() bool { return !c.IsQuarantined || c.HasEnd }

// applied returns positions that the copy has applied.
func (c storedCopy) applied() []entry.Position {
	all := []entry.Position{c.Flushed}
	for _, s := range c.States {
		all = append(all, s.Meta.Applied, s.Meta.Unfinished.End)
	}
	return all
}

// positions returns all positions that the copy is known to have reached.
func (c storedCopy) positions() []entry.Position {
	all := c.applied()
	for _, e := range slices.Concat(c.Runs...) {
		all = append(all, e.Position)
	}
	return all
}

// end returns the newest position that the copy is known to have reached.
func (c storedCopy) end() (end entry.Position) {
	for _, p := range c.positions() {
		if end.Less(p) {
			end = p
		}
	}
	return end
}

func (c storedCopy) hasData() bool { return len(c.Runs)+len(c.States) > 0 }

// history is a partition's log, as far as it can be reconstructed from the remaining copies. Where their logs differ,
// the newest one wins, just as when a new primary takes over.
type history struct {
	all           []storedCopy             // every copy; those of one directory are in order, the oldest first
	copies        []storedCopy             // the copies from which the log is reconstructed
	obsolete      []storedCopy             // the copies of another lineage, whose history a recovery has abandoned
	configuration *partition.Configuration // the newest one, or nil
	head          entry.Position           // the newest position that any of copies has reached
	// reach maps each epoch to the sequence up to which its entries are known to be in the log that ends at head.
	reach   map[partition.Epoch]uint64
	entries []*entry.Entry // the log in order; entries up to gap are a guess
	gap     uint64         // the highest sequence whose entry is unknown, or 0
	commit  uint64         // the entries up to this sequence are committed, or any primary would commit them
	warning string         // why no key is certain, or ""
}

// hasWarning reports whether something makes all keys of the partition uncertain.
func (h *history) hasWarning() bool { return h.warning != "" }

// hasGap reports whether any entry between the start of the log and head is unknown.
func (h *history) hasGap() bool { return h.gap > 0 }

// newHistory reconstructs a partition's log from its copies, and determines how much of it is committed.
func newHistory(copies []storedCopy, dirs []*storage.Remains) *history {
	h := &history{all: copies, reach: map[partition.Epoch]uint64{}}
	h.warnAboutUnknownStores()
	h.configuration = newestConfiguration(copies)
	h.chooseCopies(h.newestLineage())

	for _, c := range h.copies {
		if end := c.end(); h.head.Less(end) {
			h.head = end
		}
		if !c.isTrusted() {
			continue
		}
		for _, p := range c.applied() {
			h.confirm(p)
			h.commit = max(h.commit, p.Sequence)
		}
	}
	h.confirm(h.head)

	h.chooseEntries()
	if !h.hasWarning() {
		h.warning = h.warningAboutEnd(dirs)
	}
	if !h.hasWarning() { // warningAboutEnd has found no doubt either
		h.commit = max(h.commit, h.sharedSequence())
	}
	return h
}

// confirm records that the entry at a position belongs to the log that ends at head.
func (h *history) confirm(p entry.Position) { h.reach[p.Epoch] = max(h.reach[p.Epoch], p.Sequence) }

// warnAboutUnknownStores sets the warning if a copy's directory has lost its store ID, which is what matches the copy
// to a replica in a configuration.
func (h *history) warnAboutUnknownStores() {
	for _, c := range h.all {
		if c.dir.Store == partition.NoStore {
			h.warning = fmt.Sprintf("store.json in %s is damaged or missing", c.dir.Dir)
		}
	}
}

// newestConfiguration returns the configuration with the highest epoch that any copy has adopted, or nil.
func newestConfiguration(copies []storedCopy) (newest *partition.Configuration) {
	for _, c := range copies {
		if c.Configuration != nil && (newest == nil || c.Configuration.Epoch > newest.Epoch) {
			newest = c.Configuration
		}
	}
	return newest
}

// newestLineage returns the lineage of the highest epoch that occurs in a copy's log or in h.configuration.
func (h *history) newestLineage() uint32 {
	var lineage uint32
	var newest partition.Epoch
	for _, c := range h.all {
		if epoch := c.end().Epoch; epoch > newest {
			newest = epoch
			lineage = c.Lineage
		}
	}
	if h.configuration != nil && h.configuration.Epoch >= newest {
		return h.configuration.Lineage
	}
	return lineage
}

// chooseCopies sets h.copies to the copies of a lineage, and h.obsolete to those of other lineages. It falls back on
// diverged and obsolete copies, with a warning, only if no other copy has data.
func (h *history) chooseCopies(lineage uint32) {
	var diverged []storedCopy
	for _, c := range h.all {
		switch {
		case c.Lineage != lineage && c.end().Sequence > 0:
			h.obsolete = append(h.obsolete, c)
		case c.Mark == partition.Diverged:
			diverged = append(diverged, c)
		default:
			h.copies = append(h.copies, c)
		}
	}

	rest := slices.Concat(diverged, h.obsolete)
	if len(rest) > 0 && !slices.ContainsFunc(h.copies, storedCopy.hasData) {
		h.copies = rest
		h.obsolete = nil
		h.warning = "all copies have diverged, or are from an earlier lineage"
	}
}

// indexEntries returns the entries of all copies, with the predecessor of each where an unbroken run shows it. It sets
// the warning if two copies disagree about an entry.
func (h *history) indexEntries() (map[entry.Position]*entry.Entry, map[entry.Position]entry.Position) {
	byPosition := map[entry.Position]*entry.Entry{}
	previous := map[entry.Position]entry.Position{}
	for _, c := range h.copies {
		for _, run := range c.Runs {
			latest := map[uint64]entry.Position{}
			for _, e := range run {
				same := byPosition[e.Position]
				if same != nil && entryHash(same) != entryHash(e) {
					h.warning = fmt.Sprintf("the copies differ in entry %d", e.Sequence)
				}
				byPosition[e.Position] = e
				latest[e.Sequence] = e.Position
				if p, ok := latest[e.Sequence-1]; ok {
					previous[e.Position] = p
				}
			}
		}
	}
	return byPosition, previous
}

func entryHash(e *entry.Entry) uint64 { return partitionfile.NextHash(0, e) }

// chooseEntries follows the log backwards from head. Two logs with the same position are equal up to that
// position, so any copy may supply an entry, or show which entry precedes it.
func (h *history) chooseEntries() {
	byPosition, previous := h.indexEntries()

	// Pick at most one entry per sequence. The gap moves back only while the entries are confirmed and consecutive.
	newestFirst := slices.SortedFunc(maps.Keys(byPosition), func(a, b entry.Position) int {
		return cmp.Or(cmp.Compare(b.Epoch, a.Epoch), cmp.Compare(b.Sequence, a.Sequence))
	})
	h.gap = h.head.Sequence
	limit := h.head // no earlier entry has a higher sequence or epoch
	for _, p := range newestFirst {
		if p.Sequence > limit.Sequence || p.Epoch > limit.Epoch {
			continue
		}
		h.entries = append(h.entries, byPosition[p])
		limit = entry.Position{Sequence: p.Sequence - 1, Epoch: p.Epoch}
		if p.Sequence > h.reach[p.Epoch] {
			continue // the entry is only a guess
		}
		if p.Sequence == h.gap {
			h.gap--
		}
		if before, ok := previous[p]; ok {
			h.confirm(before)
			limit = before
		}
	}
	slices.Reverse(h.entries)
}

// holders returns the replicas that had all acknowledged writes in the newest configuration.
func (h *history) holders() []partition.Replica {
	if complete := h.configuration.Complete(); len(complete) > 0 {
		return complete
	}
	return h.configuration.Unavailable // these were the last replicas in sync
}

// warningAboutEnd returns why acknowledged writes may follow head, or "". In the newest configuration such a
// write has reached every holder. In a later one it has reached min-in-sync replicas.
func (h *history) warningAboutEnd(dirs []*storage.Remains) string {
	switch {
	case len(h.copies) == 0:
		return "no directory has a copy"
	case h.configuration == nil || h.configuration.Epoch < h.head.Epoch:
		return "the WALs have lost the last configuration, so later writes may be missing"
	}

	minInSync := h.configuration.MinInSync
	hasIntactHolder := false
	unknown := map[partition.NodeID]bool{} // the nodes whose logs may have been longer than what remains
	for _, r := range h.holders() {
		i := slices.IndexFunc(dirs, func(d *storage.Remains) bool { return d.Store == r.Store })
		if i < 0 {
			return fmt.Sprintf("the directory of node %s is not given, and may have later writes", r.Node)
		}
		minInSync = min(minInSync, dirs[i].Settings.MinInSync)
		if hasEnd, wasComplete := h.endOf(r); hasEnd && wasComplete {
			hasIntactHolder = true
		} else {
			unknown[r.Node] = true
		}
	}
	for _, r := range h.configuration.Learners {
		if hasEnd, _ := h.endOf(r); !hasEnd {
			unknown[r.Node] = true
		}
	}

	// A later configuration can have committed writes unnoticed only if enough nodes for a commit have unknown logs.
	mayHideCommit := len(unknown) >= max(1, minInSync)
	if !hasIntactHolder || mayHideCommit {
		return fmt.Sprintf("the WALs of %v may have lost later writes", slices.Sorted(maps.Keys(unknown)))
	}
	return ""
}

// endOf examines the copies in a replica's data directory, from the newest one backwards. hasEnd reports whether the
// end of the newest copy's log is intact. wasComplete reports whether the ends are intact back to a copy that had all
// acknowledged writes. The newest copy alone is not enough, because it may be an empty replacement of a lost one.
func (h *history) endOf(r partition.Replica) (hasEnd, wasComplete bool) {
	for _, c := range slices.Backward(h.all) {
		if c.dir.Store != r.Store {
			continue
		}
		if !c.HasEnd || !slices.Contains(h.copies, c) {
			break
		}
		hasEnd = true
		if c.Configuration != nil && slices.Contains(c.Configuration.Complete(), r) {
			return true, true
		}
	}
	return hasEnd, false
}

// sharedSequence returns the last sequence that all holders have reached.
func (h *history) sharedSequence() uint64 {
	reached := map[partition.StoreID]uint64{}
	for _, c := range h.copies {
		for _, p := range c.positions() {
			reached[c.dir.Store] = max(reached[c.dir.Store], min(p.Sequence, h.reach[p.Epoch]))
		}
	}

	shared := h.head.Sequence
	for _, r := range h.holders() {
		shared = min(shared, reached[r.Store])
	}
	return shared
}

// isCommitted reports whether the writes of an entry have taken effect. Those of a Finish entry always have, because
// it only applies a transaction whose commit was already decided.
func (h *history) isCommitted(sequence uint64) bool {
	if sequence <= h.commit {
		return true
	}
	i, isKnown := slices.BinarySearchFunc(h.entries, sequence, func(e *entry.Entry, s uint64) int {
		return cmp.Compare(e.Sequence, s)
	})
	return isKnown && h.entries[i].Kind == entry.Finish
}

// writes returns the last write of each key among the entries with sequences in (after, upTo].
func (h *history) writes(after, upTo uint64) map[string]*entry.Entry {
	last := map[string]*entry.Entry{}
	for _, e := range h.entries {
		if e.Sequence <= after || e.Sequence > upTo {
			continue
		}
		for i := range e.WriteCount() {
			last[e.Write(i).KeyString()] = e.Write(i)
		}
	}
	return last
}

// loggedTime returns the latest known reading of the partition's own clock, by which its values expire.
func (h *history) loggedTime() (now entry.LoggedTime) {
	for _, e := range h.entries {
		now = max(now, e.LoggedAt)
	}
	for _, c := range h.copies {
		for _, s := range c.States {
			now = max(now, s.Meta.LoggedTime)
		}
	}
	return now
}

// anchor returns the latest known anchor, which ties the partition's own clock to the cluster time.
func (h *history) anchor() (latest entry.Anchor) {
	consider := func(a entry.Anchor) {
		if a.At > latest.At || latest == (entry.Anchor{}) {
			latest = a
		}
	}
	for _, e := range h.entries {
		if a, ok := e.Anchor(); ok {
			consider(a)
		}
	}
	for _, c := range h.copies {
		for _, s := range c.States {
			consider(s.Meta.Anchor)
		}
	}
	return latest
}
