package replica

import "github.com/holdfast-io/holdfast/dataplane/entry"

// Backpressure is the set of resources that a node lacks for more writes. It does not affect
// safety: a refused write was not logged.
type Backpressure uint8

const (
	// MemoryPressure means that too many bytes in memory are not flushed to a file yet.
	MemoryPressure Backpressure = 1 << iota
	// DiskPressure means that the disk is nearly full.
	DiskPressure
	// LargeValuePressure means that there is no memory for more large values.
	LargeValuePressure

	// NoBackpressure means that the node lacks nothing.
	NoBackpressure Backpressure = 0
	// AllBackpressure has all bits set.
	AllBackpressure = MemoryPressure | DiskPressure | LargeValuePressure
)

// SetBackpressure sets what this node lacks. Primaries on other nodes learn it with the next answer
// to their beacons.
func (g *Shard) SetBackpressure(now Time, s Backpressure) {
	g.advanceClock(now)
	g.backpressure = s
}

// backpressure returns what this node lacks, or any other that must log this primary's entries. A
// secondary cannot refuse entries, so the primary refuses the write.
func (r *replica) backpressure() Backpressure {
	s := r.g.backpressure
	for _, pr := range r.progress {
		if a := r.g.beacons.lastReplies[pr.node]; r.mustWaitFor(pr) && a.from == r.g.peers[pr.node] {
			s |= a.backpressure
		}
	}
	return s
}

// refusal returns the outcome of a write that is refused; zero: it is accepted. Deletes are
// accepted on a full disk, because their entries are small and free space later. A Touch logs the
// value again, which may be large.
func (s Backpressure) refusal(op *Operation) Outcome {
	switch {
	case s&DiskPressure != 0 && op.Action != Delete:
		return DiskFull
	case s&MemoryPressure != 0, s&LargeValuePressure != 0 && (len(op.Value) >= LargeValue || op.Action == Touch):
		return Overloaded
	}
	return 0
}

// refusalOf is refusal for the writes of a transaction.
func (s Backpressure) refusalOf(writes []entry.Entry) Outcome {
	size, deletesOnly := 0, true
	for i := range writes {
		size += len(writes[i].Value)
		deletesOnly = deletesOnly && writes[i].Kind == entry.Delete
	}
	switch {
	case s&DiskPressure != 0 && !deletesOnly:
		return DiskFull
	case s&MemoryPressure != 0, s&LargeValuePressure != 0 && size >= LargeValue:
		return Overloaded
	}
	return 0
}
