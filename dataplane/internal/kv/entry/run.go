package entry

// Run is a part of a partition's log, without gaps.
type Run struct {
	Previous Position // the position of the entry before the first one
	Entries  []*Entry
}

// Last returns the position of the last entry, or Previous if there are no entries.
func (r Run) Last() Position {
	if len(r.Entries) == 0 {
		return r.Previous
	}
	return r.Entries[len(r.Entries)-1].Position
}

// After returns the part of the run that follows a sequence. The result shares memory with r.
func (r Run) After(sequence uint64) Run {
	sequence = min(sequence, r.Last().Sequence)
	if sequence <= r.Previous.Sequence {
		return r
	}

	skipped := sequence - r.Previous.Sequence
	return Run{Previous: r.Entries[skipped-1].Position, Entries: r.Entries[skipped:]}
}
