package salvage

import (
	"context"
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// A transaction across partitions leaves a lock with its pending writes in each participant, until a Finish entry
// releases the lock. Its home, the partition that decides it, keeps a commit record if it has committed.

// transactions returns the locks and commit records at the end of the log. Unless isComplete is true, those that
// precede the log's last missing entry are a guess.
func (h *history) transactions() (u entry.Unfinished, isComplete bool) {
	u, after, isComplete := h.flushedTransactions()
	for _, e := range h.entries {
		if e.Sequence > after {
			u.Apply(e)
		}
	}
	return u, isComplete
}

// flushedTransactions returns the locks and commit records as of a sequence. It prefers a file that contains all of
// them and that the log continues without a gap. Otherwise it uses the newest file.
func (h *history) flushedTransactions() (u entry.Unfinished, sequence uint64, isComplete bool) {
	if !h.hasGap() {
		return nil, 0, true // the log is complete, so no file is needed
	}

	for i, f := range h.files() {
		own, isIntact := f.Transactions()
		if isIntact && f.isTrusted && f.sequence >= h.gap {
			return own, f.sequence, true
		}
		if i == 0 { // the newest file is the fallback
			u = own
			sequence = min(f.sequence, h.gap)
		}
	}
	return u, sequence, false
}

// decisions collects the commit records that the partitions hold as homes of transactions.
type decisions struct {
	records     entry.Decisions
	uncommitted map[entry.TransactionID]bool // true if the log entry with the commit record may not be committed
	isKnown     map[partition.ID]bool        // true for a home whose commit records are known exactly
}

// isCertain reports whether records contains the final decision about a transaction.
func (d *decisions) isCertain(s *entry.Step) bool { return d.isKnown[s.Home] && !d.uncommitted[s.ID] }

// readDecisions collects the commit records of all partitions, because a transaction's home need not be among the
// partitions that are being salvaged at the moment, or at all.
func (s *Source) readDecisions(ctx context.Context) (*decisions, error) {
	d := &decisions{
		records:     entry.Decisions{},
		uncommitted: map[entry.TransactionID]bool{},
		isKnown:     map[partition.ID]bool{},
	}
	err := s.eachHistory(ctx, nil /* only */, func(id partition.ID, h *history) error {
		u, isComplete := h.transactions()
		d.records[id] = u.Decisions()
		d.isKnown[id] = isComplete && !h.hasWarning()
		for _, record := range d.records[id] {
			d.uncommitted[record.ID] = u[record.ID].Sequence > h.commit
		}
		return nil
	})
	return d, err
}

// resolveLocks adds the writes of committed locks to later, which holds the last write of each key. It reports the keys
// whose transactions have no certain decision.
func (m *merger) resolveLocks(u entry.Unfinished, later map[string]*entry.Entry) error {
	for _, e := range u.Entries() {
		if e.Kind != entry.Prepare {
			continue
		}
		d, err := m.decisions()
		if err != nil {
			return err
		}
		m.resolveLock(e, d, later)
	}
	return nil
}

// resolveLock does the work of resolveLocks for one Prepare entry.
func (m *merger) resolveLock(prepare *entry.Entry, d *decisions, later map[string]*entry.Entry) {
	// A later write of a key shows that its lock was released by an entry that is lost.
	isLocked := func(key []byte) bool {
		return later[string(key)] == nil || later[string(key)].Sequence < prepare.Sequence
	}

	step := prepare.Step()
	if !d.isCertain(step) {
		reason := fmt.Sprintf("a transaction has locked it, and the decision of %v is not certain", step.Home)
		for _, key := range prepare.Lock().WrittenKeys() {
			if isLocked(key) {
				m.isInDoubt[string(key)] = true
				m.report(string(key), reason)
			}
		}
	}

	for _, w := range prepare.Lock().Writes(d.records.Of(step)) {
		if isLocked(w.Key) {
			w.Position = prepare.Position
			later[w.KeyString()] = &w
		}
	}
}
