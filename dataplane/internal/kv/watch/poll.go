package watch

import (
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/history"
	"github.com/holdfast-io/holdfast/partition"
)

// maxReadCost limits the work that one read spends on skipping entries, in the unit of history.Selection.Cost. It
// corresponds to less than a millisecond.
const maxReadCost = 5000

// PollKind determines which entries the reply to a poll contains.
type PollKind uint8

const (
	// All asks for every entry.
	All PollKind = iota
	// Follow asks for the entries that concern any watch of the sender.
	Follow
	// Replay asks for the entries that concern one target.
	Replay
	// Skip asks only how many entries precede the first one that concerns a target.
	Skip
	// Hurry names no partitions. It makes the receiver reply to the sender's waiting Follow polls now.
	Hurry
	// Locks asks serving primaries for a LocksBatch each. It requires cluster version 6.
	Locks
)

// Poll asks a node for the new entries of followed partitions.
type Poll struct {
	Partitions []Followed
	// Wait is how long the node may wait for a change.
	Wait time.Duration
	Kind PollKind

	Target Digest       // Replay and Skip
	After  ListPosition // Follow: the targets that earlier polls have named
	Added  []Digest     // Follow: the remaining targets

	// The remaining fields are the receiver's state.
	filter  *filter
	hurry   chan struct{}
	skipped []uint64 // for each of Partitions, the entries that earlier calls of Read have skipped
}

// PollResult is the reply to a Poll. If a partition is in neither list, its replica is serving and nothing changed.
type PollResult struct {
	Batches []Batch
	Others  []partition.ID // the partitions that the reply does not cover
}

// EntryBytes returns the size of all entries.
func (r *PollResult) EntryBytes() (size int) {
	for i := range r.Batches {
		for _, e := range r.Batches[i].Entries {
			size += e.Size()
		}
	}
	return size
}

// Hurried returns a channel that is closed when the sender no longer wants the poll to wait.
func (p *Poll) Hurried() <-chan struct{} { return p.hurry }

// Unread returns the offset in Partitions[i] at which the next Read begins.
func (p *Poll) Unread(i int) Followed {
	f := p.Partitions[i]
	if p.skipped != nil {
		f.At.Sequence += p.skipped[i]
	}
	return f
}

// A ReadFunc calls ReadBatch for the local replica of a partition. It returns false if there is none.
type ReadFunc func(Followed, history.Query) (Batch, bool)

// Read builds the reply to a poll, which ends with the batch that exceeds maxBytes. Unless isDue is set, the reply
// contains nothing that a watch is waiting for, and the caller may discard it and call Read again later.
func (p *Poll) Read(read ReadFunc, maxBytes int) (r *PollResult, isDue bool) {
	if p.skipped == nil {
		p.skipped = make([]uint64, len(p.Partitions))
	}

	r = &PollResult{}
	q := p.query()
	size := 0
	for i := range p.Partitions {
		f := p.Unread(i)
		if size > maxBytes || q.MaxCost <= 0 {
			r.Others = append(r.Others, f.Partition)
			continue
		}
		b, ok := read(f, q)
		if !ok {
			r.Others = append(r.Others, f.Partition)
			continue
		}

		for _, e := range b.Entries {
			size += e.Size()
		}
		if p.Kind == Skip {
			q.MaxCost -= b.Cost
		}

		// Remember the skipped entries, because the history may drop them before the poll ends.
		f.At.Sequence += b.Skipped
		b.Skipped += p.skipped[i]
		hasNews := len(b.Entries) > 0 || b.IsAheadOf(&f)
		if !hasNews {
			p.skipped[i] = b.Skipped
		}

		isDue = isDue || hasNews
		if hasNews || b.Skipped > 0 || !b.IsServing {
			r.Batches = append(r.Batches, b)
		}
	}
	return r, isDue
}

func (p *Poll) query() history.Query {
	q := AllEntries()
	switch {
	case p.Kind == Replay:
		q.Wants = p.Target.matches
	case p.Kind == Skip:
		q.Wants = p.Target.matches
		q.MaxBytes = 0
	case p.filter != nil:
		q.Wants = p.filter.matches
	}
	return q
}

// AllEntries returns the query for a batch that skips nothing.
func AllEntries() history.Query { return history.Query{MaxBytes: MaxBatchBytes, MaxCost: maxReadCost} }
