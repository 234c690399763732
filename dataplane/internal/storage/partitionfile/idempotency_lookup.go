package partitionfile

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

// The idempotency bucket consists of runs, each with the results of one flush (see idempotency.go). Nearly every lookup
// is for a new ID, and a Bloom filter for each run answers those lookups without reading the file. Missing filters are
// built by the first lookup after the bucket changes, so only primaries pay for them.

// runFilters describes one state of the idempotency bucket. It is immutable.
type runFilters struct {
	sum  uint64      // the sum of the bucket identifies the state
	runs []runFilter // the oldest run is first
}

// candidates returns the runs that may contain an ID, the newest first.
func (s *runFilters) candidates(id entry.IdempotencyID) (names []runName) {
	hash := xxhash.Sum64(id[:])
	for i := len(s.runs) - 1; i >= 0; i-- {
		if s.runs[i].line(hash).has(hash) {
			names = append(names, s.runs[i].name)
		}
	}
	return names
}

// currentFilters returns the filters, or nil if the bucket has changed since they were built.
func (f *File) currentFilters() *runFilters {
	if s := f.filters.Load(); s.sum == f.meta.Load().sums[idempotencyKind] {
		return s
	}
	return nil
}

// IdempotencyResult returns the latest result of an ID. If it finds none in a file that is known to be corrupt, it
// returns an error, because the damage may hide the result.
func (f *File) IdempotencyResult(
	reader Reader, id entry.IdempotencyID, memory *FilterMemory,
) (r entry.IdempotencyResult, found bool, err error) {
	filters := f.currentFilters()
	if filters == nil {
		if filters, err = f.updateFilters(reader, memory); err != nil {
			return r, false, err
		}
	}

	for _, name := range filters.candidates(id) {
		r, found, err = f.findInRun(reader, name, id)
		if err != nil {
			return r, false, err
		}
		if found {
			return r, true, nil
		}
	}

	if f.corrupt.Load() {
		return r, false, fmt.Errorf("%s: %w", f.path, errMayBeHidden)
	}
	return r, false, nil
}

// findInRun searches one run for the result of an ID.
func (f *File) findInRun(
	reader Reader, name runName, id entry.IdempotencyID,
) (r entry.IdempotencyResult, found bool, err error) {
	err = f.view(reader, func(tx *mappedTx) error {
		c := tx.requiredCursor(idempotencyBucket)
		key := name.key(id)
		// findItem serves only to verify the neighbours of the key, because damage there may mislead Seek.
		if _, err := findItem(c, idempotencyKind, key); err != nil {
			return err
		}

		k, stored := c.Seek(key)
		if !bytes.HasPrefix(k, name[:]) {
			return nil
		}
		return decodeBlock(k, stored, func(other entry.IdempotencyID, result entry.IdempotencyResult) error {
			if other == id {
				r = result
				found = true
			}
			return nil
		})
	})
	return r, found && err == nil, err
}

// updateFilters brings the filters up to date, unless another lookup has done so meanwhile.
// A CacheOnly reader may add the filters of new runs, but fails with ErrCold if there are no filters yet, because
// reading the whole bucket takes too long even from the page cache.
func (f *File) updateFilters(reader Reader, memory *FilterMemory) (*runFilters, error) {
	if reader == CacheOnly && len(f.filters.Load().runs) == 0 {
		return nil, ErrCold
	}

	if reader == ForRequest { // other readers must not queue behind one that waits for the disk
		f.filtersMu.Lock()
		defer f.filtersMu.Unlock()
	}
	if filters := f.currentFilters(); filters != nil {
		return filters, nil
	}
	if f.corrupt.Load() { // a failed build stores nothing, so each lookup would read the whole bucket again
		return nil, fmt.Errorf("%s: %w", f.path, errMayBeHidden)
	}
	return f.buildFilters(reader, memory)
}

// buildFilters builds the filters of new runs, verifies that the filters cover all results, and publishes them.
func (f *File) buildFilters(reader Reader, memory *FilterMemory) (*runFilters, error) {
	known := f.filters.Load().runs // the transaction begins later, so it is not older than these runs
	filters := &runFilters{}
	err := f.view(reader, func(tx *mappedTx) error {
		m, err := tx.meta()
		if err != nil {
			return err
		}
		if filters.runs, err = readRuns(tx.cursor(idempotencyBucket), known, memory); err != nil {
			return err
		}
		for i := range filters.runs {
			filters.sum += filters.runs[i].sum
		}
		return m.sums.verify(idempotencyKind, filters.sum)
	})
	if err != nil {
		return nil, err
	}
	f.filters.Store(filters)
	return filters, nil
}

// readRuns returns the filters of all runs. It reads only the runs that follow the known ones.
func readRuns(c *cursor, known []runFilter, memory *FilterMemory) (runs []runFilter, err error) {
	if c == nil { // a compaction omits an empty bucket
		return nil, nil
	}

	// Flushes delete runs only from the front, so all known runs from the bucket's first one on still exist.
	k, stored := c.First()
	if first := slices.IndexFunc(known, func(r runFilter) bool { return bytes.HasPrefix(k, r.name[:]) }); first >= 0 {
		runs = slices.Clone(known[first:])
		newest := known[len(known)-1].name
		k, stored = c.Seek(binary.BigEndian.AppendUint64(nil, newest.sequence()+1))
	}

	var run runFilter
	var hashes []uint64
	for k != nil {
		err := decodeBlock(k, stored, func(id entry.IdempotencyID, _ entry.IdempotencyResult) error {
			hashes = append(hashes, xxhash.Sum64(id[:]))
			return nil
		})
		if err != nil {
			return nil, err
		}
		run.name = runName(k)
		run.sum += itemSum(idempotencyKind, k, stored)
		k, stored = c.Next()
		if bytes.HasPrefix(k, run.name[:]) {
			continue
		}

		// That was the last block of the run.
		run.fill(hashes, memory)
		runs = append(runs, run)
		run = runFilter{}
		hashes = hashes[:0]
	}
	return runs, nil
}

// dropForgottenFilters frees the filters once all their runs have expired, as on a former primary.
func (f *File) dropForgottenFilters(now entry.LoggedTime) {
	if s := f.filters.Load(); len(s.runs) > 0 && s.runs[len(s.runs)-1].name.isForgotten(now) {
		f.filters.CompareAndSwap(s, &runFilters{}) // keep any filters that a lookup has built meanwhile
	}
}
