package simulation

import (
	"cmp"
	"slices"
)

// tieBits is how many bits finer than a nanosecond the times of a history are, so that
// calls at the same instant can be ordered.
const tieBits = 20

// endOfTime is later than any time in a history.
const endOfTime int64 = 1 << 62

// noWrite is the previousWrite of a call that precedes all writes of its key.
const noWrite = 0

// span is a call, and the time within which it took effect.
type span struct {
	*call
	start, end    int64
	previousWrite uint64 // sequence of the key's last write before the call
	isPlaced      bool   // previousWrite is known
}

// isWrite reports whether the call changed the key. A delete that found no value is applied, but changes nothing.
func (c *call) isWrite() bool { return c.outcome == callApplied && c.sequence != noValue }

// narrowSpans narrows the spans of a key's history by what the sequences imply: writes take
// effect in the order of their sequences, and a read takes effect after the write that it
// saw and before the next one. This excludes no valid order, and makes the check fast. It
// returns false if a span becomes empty: then no valid order exists.
//
// writes is the result of orderWrites. Calls that must follow each other are moved one unit apart: see tieBits.
func narrowSpans(history, writes []*span) bool {
	reads := map[uint64][]*span{} // the key is the write that the reads follow
	for _, s := range history {
		if s.isPlaced && !s.isWrite() {
			reads[s.previousWrite] = append(reads[s.previousWrite], s)
		}
	}

	raiseStarts(writes, reads)
	lowerEnds(writes, reads)
	return !slices.ContainsFunc(history, func(s *span) bool { return s.start > s.end })
}

// raiseStarts ensures that no call takes effect before those that must precede it have started.
func raiseStarts(writes []*span, reads map[uint64][]*span) {
	earliest := int64(0)
	narrowReadsOf := func(sequence uint64) {
		// Reads of the same write may take effect in any order, so earliest rises only after all are narrowed.
		for _, r := range reads[sequence] {
			r.start = max(r.start, earliest+1)
		}
		for _, r := range reads[sequence] {
			earliest = max(earliest, r.start)
		}
	}

	narrowReadsOf(noWrite)
	for _, s := range writes {
		s.start = max(s.start, earliest+1)
		earliest = s.start
		narrowReadsOf(s.sequence)
	}
}

// lowerEnds ensures that no call takes effect after those that must follow it have ended.
func lowerEnds(writes []*span, reads map[uint64][]*span) {
	latest := endOfTime
	narrowReadsOf := func(sequence uint64) {
		before := latest // the reads share one bound, because they may take effect in any order
		for _, r := range reads[sequence] {
			r.end = min(r.end, before-1)
			latest = min(latest, r.end)
		}
	}

	for _, s := range slices.Backward(writes) {
		narrowReadsOf(s.sequence)
		s.end = min(s.end, latest-1)
		latest = s.end
	}
	narrowReadsOf(noWrite)
}

// orderWrites returns the writes of a history in the order of their sequences. It sets
// previousWrite of all calls for which that is known.
func orderWrites(history []*span) (writes []*span) {
	for _, s := range history {
		switch {
		case s.isWrite():
			writes = append(writes, s)
		case s.sequence != noValue:
			s.previousWrite = s.sequence
			s.isPlaced = true
		}
	}

	slices.SortFunc(writes, func(a, b *span) int { return cmp.Compare(a.sequence, b.sequence) })
	for i, s := range writes {
		s.isPlaced = true
		if i > 0 {
			s.previousWrite = writes[i-1].sequence
		}
	}
	return writes
}

// guessPositions gives each read that found no value the first position that fits its span:
// before the first write, or after a delete. The guess may be wrong.
func guessPositions(history, writes []*span) {
	for _, s := range history {
		if s.isPlaced {
			continue
		}
		if previous, found := s.firstAbsence(writes); found {
			s.previousWrite = previous
			s.isPlaced = true
		}
	}
}

// firstAbsence finds the first time without a value that may overlap the span. It returns the sequence of the delete
// that begins this time, or noWrite.
func (s *span) firstAbsence(writes []*span) (previousWrite uint64, found bool) {
	// The absence lasts at most until the next write has ended.
	overlaps := func(begins int64, laterWrites []*span) bool {
		ends := endOfTime
		if len(laterWrites) > 0 {
			ends = laterWrites[0].end
		}
		return begins < s.end && s.start < ends
	}

	if overlaps(0, writes) {
		return noWrite, true
	}
	for i, write := range writes {
		if write.isDelete() && overlaps(write.start, writes[i+1:]) {
			return write.sequence, true
		}
	}
	return noWrite, false
}
