package partitionfile

import (
	"runtime"
	"sync/atomic"
)

// runFilter is a blocked Bloom filter: an ID sets one bit in each word of one line.
type runFilter struct {
	lines []filterLine
	name  runName
	sum   uint64 // what the run adds to the sum of the bucket
}

type filterLine [8]uint32

// resultsPerLine gives each result 2.7 bytes, for a false positive rate of about 1 in 3,000.
const resultsPerLine = 12

// FilterMemory limits the Bloom filters of all files of a node. When it runs short, new filters get fewer lines, so
// more lookups read the file. It is safe for concurrent use, and nil sets no limit.
type FilterMemory struct {
	size int64
	used atomic.Int64
}

// NewFilterMemory returns a limit of that many bytes.
func NewFilterMemory(size int64) *FilterMemory { return &FilterMemory{size: size} }

// newLines returns the lines of a filter for this many results. The first line is exempt from the limit, because no
// filter works without one.
func (m *FilterMemory) newLines(results int) []filterLine {
	const lineBytes = 32
	count := int64(results / resultsPerLine)
	if m == nil {
		return make([]filterLine, count+1)
	}

	free := max(0, m.size-m.used.Load())
	if free < m.size/2 {
		count /= 2 // the false positive rate rises to about 1 in 100
	}
	count = min(count, free/lineBytes)

	// Lookups and compactions share filters without an owner, so only the garbage collector knows when one is free.
	lines := make([]filterLine, count+1)
	m.used.Add(count * lineBytes)
	runtime.AddCleanup(&lines[0], func(bytes int64) { m.used.Add(-bytes) }, count*lineBytes)
	return lines
}

// The hash of an ID has two parts. The top bits select a line, and the others select one bit in each word of the line.
const (
	hashBitsPerWord = 5
	wordBitMask     = 1<<hashBitsPerWord - 1
	hashBitsInLine  = hashBitsPerWord * len(filterLine{})
	lineChoiceBits  = 64 - hashBitsInLine
)

// fill allocates the filter's lines, and adds the hashes of all IDs of the run.
func (r *runFilter) fill(hashes []uint64, memory *FilterMemory) {
	r.lines = memory.newLines(len(hashes))
	for _, hash := range hashes {
		r.line(hash).add(hash)
	}
}

// line returns the line of a hash. It scales the top bits to the number of lines.
func (r *runFilter) line(hash uint64) *filterLine {
	return &r.lines[((hash>>hashBitsInLine)*uint64(len(r.lines)))>>lineChoiceBits]
}

func (l *filterLine) add(hash uint64) {
	for i := range l {
		l[i] |= 1 << (hash & wordBitMask)
		hash >>= hashBitsPerWord
	}
}

func (l *filterLine) has(hash uint64) bool {
	all := uint32(1)
	for _, word := range l { // a branch here would serialize the cache misses of all runs
		all &= word >> (hash & wordBitMask)
		hash >>= hashBitsPerWord
	}
	return all == 1
}
