package watch

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	// maxSkipPartitions limits the partitions of a Skip poll, so that the poll and its reply fit into freeMemory.
	maxSkipPartitions = 256
	// maxReplayCost is the work on unrelated entries from which a resumed watch considers sending the current contents
	// instead. It is about three times the cost of starting a watch.
	maxReplayCost = 3 * maxReadCost
	// sentBytesPerCost converts the size of an entry that was sent in vain into the unit of history.Selection.Cost.
	sentBytesPerCost = 64
)

// skipWork measures entries that were skipped for a watch.
type skipWork struct {
	entries uint64
	cost    int // see history.Selection
}

func (b *Batch) skipWork() skipWork { return skipWork{entries: b.Skipped, cost: b.Cost} }

func (s *skipWork) add(more skipWork) {
	s.entries += more.entries
	s.cost += more.cost
}

// skipUnrelated advances the offsets at towards upTo, as far as the first change of the target in each partition. This
// takes one round trip for many partitions, and leaves only those with changes to be read one by one. It calls
// onProgress after each round trip.
func (w *watch) skipUnrelated(at, upTo *Offsets, onProgress func() error) error {
	for first := 0; first < len(at.List); {
		behind, next := partitionsBehind(at, upTo, first)
		if len(behind) <= 1 {
			return nil // reading a single partition takes no more round trips than skipping in it
		}
		batches, err := w.reader.Skip(Poll{Kind: Skip, Target: w.request.Digest(), Partitions: behind})
		if err != nil {
			return err
		}

		var work skipWork
		for _, b := range batches {
			i := int(b.Partition) - int(at.First)
			if i >= first && i < next && b.Lineage == at.List[i].Lineage {
				at.List[i].Sequence = min(at.List[i].Sequence+b.Skipped, upTo.List[i].Sequence)
				work.add(b.skipWork())
			}
		}
		if work.cost < maxReadCost { // no node has stopped early
			first = next
		}

		if err := w.charge(work); err != nil {
			return err
		}
		if err := onProgress(); err != nil {
			return err
		}
	}
	return nil
}

// partitionsBehind returns up to maxSkipPartitions partitions in which at is behind upTo. It begins at the index first,
// and also returns the index at which it stopped.
func partitionsBehind(at, upTo *Offsets, first int) (behind []Followed, next int) {
	for next = first; next < len(at.List) && len(behind) < maxSkipPartitions; next++ {
		if from := at.List[next]; from.Sequence < upTo.List[next].Sequence {
			behind = append(behind, Followed{Partition: at.First + partition.ID(next), IsKnown: true, At: from})
		}
	}
	return behind, next
}

// discardWork measures the entries that the source has sent although they contain no change for the watch. That happens
// when a client has chosen a target whose digest collides with that of busy keys.
func (w *watch) discardWork(entries []*entry.Entry) (work skipWork) {
	for _, e := range entries {
		if !w.wantsAnyWrite(e) {
			work.add(skipWork{entries: 1, cost: 1 + e.Size()/sentBytesPerCost})
		}
	}
	return work
}

func (w *watch) wantsAnyWrite(e *entry.Entry) bool {
	for i := range e.WriteCount() {
		if w.request.matches(e.Write(i)) {
			return true
		}
	}
	return false
}

// charge accounts for skipped entries. It returns ErrNoHistory if starting over is cheaper than skipping more of them.
func (w *watch) charge(work skipWork) error {
	if w.request.Pace != nil {
		if err := w.request.Pace(work.cost); err != nil {
			return err
		}
	}

	w.skipped.add(work)
	if !w.mayResync || !w.isReplayCostly() {
		return nil
	}
	w.mayResync = false
	if len(w.hub.behind(w.group.first, w.group.count)) > 0 {
		return nil // the contents cannot be read while a partition is down
	}
	return w.resyncIfSmall()
}

// isReplayCostly estimates the cost of all missed entries from those that were skipped so far. It waits for one full
// read of them, so that a watch which has only missed its own changes still gets every one.
func (w *watch) isReplayCostly() bool {
	if w.skipped.cost < maxReadCost {
		return false
	}
	costPerEntry := float64(w.skipped.cost) / float64(w.skipped.entries)
	return costPerEntry*float64(max(w.missed, w.skipped.entries)) >= maxReplayCost
}

// entriesBetween returns by how many entries one set of offsets is behind another.
func entriesBetween(from, to *Offsets) (entries uint64) {
	for i, end := range to.List {
		entries += end.Sequence - min(from.List[i].Sequence, end.Sequence)
	}
	return entries
}

// resyncIfSmall returns ErrNoHistory, which makes the watch start over, if its contents fit into one page.
func (w *watch) resyncIfSmall() error {
	page, err := w.reader.Page(nil, false /* offsetsOnly */)
	if err != nil {
		return err
	}
	w.request.Memory.HoldPage(0)
	if !page.More {
		return ErrNoHistory
	}
	return nil
}
