package watch

import (
	"github.com/holdfast-io/holdfast/partition"
)

const (
	// maxSkipPartitions limits the partitions of a Skip poll, so that the poll and its reply fit into freeMemory.
	maxSkipPartitions = 256
	// maxReplayCost is how much work a resumed watch spends on unrelated entries before it considers sending the
	// current contents instead. It is about twice the cost of starting a watch.
	maxReplayCost = 3 * maxReadCost
)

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

		cost := 0
		for _, b := range batches {
			i := int(b.Partition) - int(at.First)
			if i >= first && i < next && b.Lineage == at.List[i].Lineage {
				at.List[i].Sequence = min(at.List[i].Sequence+b.Skipped, upTo.List[i].Sequence)
				cost += b.Cost
			}
		}
		if cost < maxReadCost { // no node has stopped early
			first = next
		}

		if err := w.charge(cost); err != nil {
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

// charge accounts for skipped entries. It returns ErrNoHistory if starting over is cheaper than skipping more of them,
// which is assumed when the contents fit into one page.
func (w *watch) charge(cost int) error {
	if w.request.Pace != nil {
		if err := w.request.Pace(cost); err != nil {
			return err
		}
	}

	w.cost += cost
	if !w.mayResync || w.cost < maxReplayCost {
		return nil
	}
	w.mayResync = false

	page, err := w.reader.Page(nil, false)
	if err != nil {
		return err
	}
	w.request.Memory.HoldPage(0)
	if !page.More {
		return ErrNoHistory
	}
	return nil
}
