package storage

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/partition"
)

// compactionThreshold is how much a compaction must free: both in bytes and as a
// share of the file.
type compactionThreshold struct {
	bytes int64
	share float64
}

var (
	// normalThreshold requires more than a third of the file, because pages that were filled in random order are
	// always about a third empty.
	normalThreshold = compactionThreshold{bytes: 4 << 20, share: 0.5}
	// urgentThreshold applies on a full disk and to requested compactions.
	urgentThreshold = compactionThreshold{bytes: 64 << 10, share: 0.2}
	// nearlyEmptyThreshold always applies too. Without it, each replica could keep 4 MiB after its keys are deleted.
	nearlyEmptyThreshold = compactionThreshold{bytes: 64 << 10, share: 0.75}
)

func (t compactionThreshold) isMetBy(c *compactionCandidate) bool {
	gain := c.reclaimableBytes()
	return gain >= t.bytes && float64(gain) >= t.share*float64(c.Size)
}

// compactionCandidate holds the measured usage of a partition's file.
type compactionCandidate struct {
	file         *partitionfile.File
	measuredMeta *partitionfile.Meta // the file's meta record when Usage was measured; nil until then
	partitionfile.Usage
	// excess is the share by which the last compaction exceeded CompactedSize, because values do not fill their pages.
	excess    float64
	notBefore time.Time // the file is not compacted before this time
}

// reclaimableBytes returns how many bytes a compaction would free.
func (c *compactionCandidate) reclaimableBytes() int64 {
	expectedSize := c.EmptySize + int64((1+c.excess)*float64(c.CompactedSize))
	return max(0, c.Size-expectedSize)
}

// neededSpace returns the free disk space that a compaction of the file requires, in bytes.
func (c *compactionCandidate) neededSpace() int64 {
	margin := c.CompactedSize/8 + partitionfile.GrowStep // CompactedSize is only an estimate
	return c.CompactedSize + margin
}

// calibrate records how far a file that was just compacted exceeds its estimate, so that the difference does not
// count as reclaimable.
func (c *compactionCandidate) calibrate() {
	actual := float64(c.Size - c.EmptySize)
	estimated := float64(max(1, c.CompactedSize))
	c.excess = max(0, actual/estimated-1)
}

// updateReclaimable updates the sum over all candidates.
func (c *compactor) updateReclaimable() {
	total := int64(0)
	for _, candidate := range c.candidates {
		total += candidate.reclaimableBytes()
	}
	c.reclaimable.Store(total)
}

// measureCandidates measures the files that have changed, and returns those that are worth a
// compaction, the smallest first.
func (c *compactor) measureCandidates(threshold compactionThreshold) (files []partition.ID) {
	ids := c.engine.partitionIDs()
	present := make(map[partition.ID]bool, len(ids))
	for _, id := range ids {
		if c.isStopped() {
			return nil
		}
		present[id] = true
		candidate := c.refreshCandidate(id)
		if candidate == nil {
			continue
		}

		// A snapshot would keep the old file on the disk, so compacting that file would free nothing yet.
		isWorthwhile := threshold.isMetBy(candidate) || nearlyEmptyThreshold.isMetBy(candidate)
		if isWorthwhile && time.Now().After(candidate.notBefore) && !candidate.file.HasSnapshots() {
			files = append(files, id)
		}
	}

	maps.DeleteFunc(c.candidates, func(id partition.ID, _ *compactionCandidate) bool { return !present[id] })
	c.updateReclaimable()

	slices.SortStableFunc(files, func(a, b partition.ID) int {
		return cmp.Compare(c.candidates[a].CompactedSize, c.candidates[b].CompactedSize)
	})
	return files
}

// refreshCandidate returns the candidate for a partition's file, measuring the file again if it has changed. It
// returns nil if the file is missing or corrupt. After a measurement it sleeps, to limit the rate of its reads.
func (c *compactor) refreshCandidate(id partition.ID) *compactionCandidate {
	_, p, err := c.engine.lookup(id)
	if err != nil {
		return nil
	}
	f := p.currentFile()
	if f == nil || f.IsCorrupt() {
		return nil
	}

	candidate := c.candidates[id]
	if candidate == nil || candidate.file != f {
		candidate = &compactionCandidate{file: f}
		c.candidates[id] = candidate
	}
	meta := f.Meta()
	if candidate.measuredMeta != nil && *candidate.measuredMeta == meta {
		return candidate
	}

	began := time.Now()
	u, ok, err := f.Usage()
	if err != nil {
		_ = p.reportError("measure", err) // corruption goes to Options.OnCorruption
		return nil
	}
	if ok { // otherwise flushes have interfered, and the next call measures again
		candidate.Usage = u
		candidate.measuredMeta = &meta
		c.throttle(began, u.BytesRead, c.rate*urgentRateFactor)
	}
	return candidate
}
