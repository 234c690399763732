package history

import (
	"math"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

// Recent describes how a replica has reached one state, so that a list can compare that state with an earlier one, or
// return to the earlier one. It shares the arrays of the memtable, which keeps its entries for the flush anyway and
// only ever appends to them. A Recent is immutable.
type Recent struct {
	Applied  uint64           // the sequence of the state's last entry
	LoggedAt entry.LoggedTime // the logged time of that entry
	Locks    []*entry.Entry   // the Prepares that have no Finish yet

	Entries  []*entry.Entry // the entries since the last flush began, up to Applied
	Replaced []*entry.Entry // for each of their writes, the key's previous write among them, or nil
	History  *History       // the source for earlier entries, whose writes cannot be undone
}

// ExpiredUpTo returns a logged time up to which all values have expired for good, even if they are not deleted yet (S5).
// Logged time never goes back from a committed entry, so no later operation can find such a value. A transaction that
// has locked its keys is an exception, because it has read them earlier and takes effect later.
func (r *Recent) ExpiredUpTo() entry.LoggedTime {
	upTo := r.LoggedAt
	for _, lock := range r.Locks {
		upTo = min(upTo, lock.LoggedAt)
	}
	return upTo
}

// WritesAfter calls visit for each write of Entries that follows a sequence, beginning with the newest.
func (r *Recent) WritesAfter(sequence uint64, visit func(e, write, replaced *entry.Entry)) {
	next := len(r.Replaced)
	for _, e := range slices.Backward(r.Entries) {
		if e.Sequence <= sequence {
			return
		}
		for i := e.WriteCount() - 1; i >= 0; i-- {
			next--
			visit(e, e.Write(i), r.Replaced[next])
		}
	}
}

// Reaches reports whether WritesAfter visits every write of the wanted keys that follows a sequence. It does not if a
// flush has taken such a write, or may have.
func (r *Recent) Reaches(sequence uint64, wants func(key []byte) bool) bool {
	flushed := r.Applied - uint64(len(r.Entries))
	if sequence >= flushed {
		return true
	}
	s, ok := r.History.Select(sequence, Query{Wants: wants, MaxCost: math.MaxInt})
	return ok && sequence+s.Skipped >= flushed
}
