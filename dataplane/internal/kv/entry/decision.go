package entry

import (
	"encoding/hex"
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/partition"
)

// Decision states which branch of a transaction was committed. It is the content of a commit record, which the deciding
// partition, the transaction's home, keeps until all other partitions have applied their writes.
type Decision struct {
	ID     TransactionID
	Branch Branch
}

// Walk encodes or decodes the decision, as a field of a message.
func (d *Decision) Walk(w *codec.Walker) {
	d.ID.Walk(w)
	codec.Uint(w, &d.Branch, "branch")
	w.Check(d.Branch == Then || d.Branch == Else, "branch")
}

// MarshalText returns the encoding of Walk in hexadecimal.
func (d Decision) MarshalText() ([]byte, error) {
	var w codec.Walker
	d.Walk(&w)
	return hex.AppendEncode(nil, w.Out), nil
}

// UnmarshalText reverses MarshalText.
func (d *Decision) UnmarshalText(text []byte) error {
	b, err := hex.AppendDecode(nil, text)
	if err != nil {
		return fmt.Errorf("commit record: %w: %w", ErrCorrupt, err)
	}

	var w codec.Walker
	w.Decode("commit record", ErrCorrupt, b)
	d.Walk(&w)
	return w.End()
}

// Decisions contains the commit records of a cluster at one point in time, keyed by their home.
type Decisions map[partition.ID][]Decision

// Of returns the committed branch of a transaction, or Abort if its home holds no commit record.
func (d Decisions) Of(s *Step) Branch {
	for _, record := range d[s.Home] {
		if record.ID == s.ID {
			return record.Branch
		}
	}
	return Abort
}

// Decisions returns the decisions of all commit records, in log order.
func (u Unfinished) Decisions() (records []Decision) {
	for _, e := range u.Entries() {
		if e.Kind == Decide {
			records = append(records, Decision{ID: e.Step().ID, Branch: e.Step().Branch})
		}
	}
	return records
}

// CommittedWrites returns the writes that have taken effect, but are still in locks (rule B5). u and decisions must
// describe the same point in time. The writes are for distinct keys, and their positions are unset.
func (u Unfinished) CommittedWrites(decisions Decisions) (writes []Entry) {
	for _, e := range u.Entries() {
		if e.Kind == Prepare {
			branch := decisions.Of(e.Step())
			writes = append(writes, e.Lock().Writes(branch)...)
		}
	}
	return writes
}
