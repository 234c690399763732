package replica

import (
	"cmp"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/partition"
)

// In a transaction across partitions, one partition (the home) decides the outcome. Each of the others logs a Prepare,
// which locks its keys until a Finish. The home logs a Decide, which remains as the commit record until a Forget.
//
// Every replica tracks the locks and commit records in its state and its log, whatever its role. A new primary
// therefore knows them immediately, and a secondary's readers see the locks too (X2). A lock or record is in effect
// from when its entry is appended until its Finish or Forget is applied. It never times out, because its transaction
// may have committed. Its age only triggers a recovery (X9).
//
// A write waits for the lock of its key, or it could change a value that a vote relies on. A read waits if the lock may
// change its key, or it could see half of a transaction (X3). A Prepare does not overtake an operation that waits for
// one of its keys, because a series of transactions could otherwise starve that operation.

// unfinished is a lock or a commit record.
type unfinished struct {
	*entry.Entry        // the Prepare or the Decide
	endedBy      uint64 // the sequence of its unapplied Finish or Forget, or noSequence
	reportedAt   Time   // when the replica last requested its recovery, or NoTime
}

// age returns how long ago the entry was logged.
func (u *unfinished) age(now entry.LoggedTime) time.Duration {
	return time.Duration(max(now, u.LoggedAt)-u.LoggedAt) * time.Millisecond
}

// transactionTable tracks the locks and commit records in a replica's state and log.
type transactionTable struct {
	byID  map[entry.TransactionID]*unfinished
	locks lockTable
}

// reset replaces the table's contents with the unfinished entries of a state.
func (t *transactionTable) reset(entries []*entry.Entry) {
	for id := range t.byID {
		t.remove(id)
	}
	for _, e := range entries {
		t.appended(e)
	}
}

// appended updates the table for an entry that was appended to the log.
func (t *transactionTable) appended(e *entry.Entry) {
	switch e.Kind {
	case entry.Prepare, entry.Decide:
		if t.byID == nil {
			t.byID = map[entry.TransactionID]*unfinished{}
		}
		t.byID[e.Step().ID] = &unfinished{Entry: e}
		t.locks.adjust(e, +1)
	case entry.Finish, entry.Forget:
		t.setEnd(e.Step().ID, e.Sequence)
	default: // the entry is not part of two-phase commit
	}
}

// truncated updates the table for an entry that was removed from the log.
func (t *transactionTable) truncated(e *entry.Entry) {
	switch e.Kind {
	case entry.Prepare, entry.Decide:
		t.remove(e.Step().ID)
	case entry.Finish, entry.Forget:
		t.setEnd(e.Step().ID, noSequence)
	default: // the entry is not part of two-phase commit
	}
}

// applied updates the table for an entry whose values are now readable.
func (t *transactionTable) applied(e *entry.Entry) {
	if e.Kind == entry.Finish || e.Kind == entry.Forget {
		t.remove(e.Step().ID)
	}
}

func (t *transactionTable) setEnd(id entry.TransactionID, sequence uint64) {
	if u := t.byID[id]; u != nil {
		u.endedBy = sequence
	}
}

func (t *transactionTable) remove(id entry.TransactionID) {
	if u := t.byID[id]; u != nil {
		delete(t.byID, id)
		t.locks.adjust(u.Entry, -1)
	}
}

// find returns a transaction's Prepare or Decide entry, depending on kind, or nil if there is none.
func (t *transactionTable) find(kind entry.Kind, id entry.TransactionID) *unfinished {
	if u := t.byID[id]; u != nil && u.Kind == kind {
		return u
	}
	return nil
}

// Overdue is a lock or a commit record whose driver may have failed (X9), or a lock that is preempted because it may be
// part of a deadlock (X12).
type Overdue struct {
	Partition   partition.ID // the partition holds a commit record if it is the step's home, and a lock otherwise
	Step        entry.Step
	IsPreempted bool
}

// RecoveryInterval is how often a replica reports an Overdue again.
const RecoveryInterval = time.Second

// takeOverdue returns the committed entries whose recovery is due, in the order of the log. It does not return them
// again for RecoveryInterval.
func (t *transactionTable) takeOverdue(now Time, committed uint64, needsRecovery func(*unfinished) bool) []*unfinished {
	var due []*unfinished
	for _, u := range t.byID {
		isDue := u.Sequence <= committed && u.endedBy == noSequence && needsRecovery(u)
		if isDue && (u.reportedAt == NoTime || now.Sub(u.reportedAt) >= RecoveryInterval) {
			u.reportedAt = now
			due = append(due, u)
		}
	}
	slices.SortFunc(due, func(a, b *unfinished) int { return cmp.Compare(a.Sequence, b.Sequence) })
	return due
}

// TransactionStatus describes a replica's unfinished transactions.
type TransactionStatus struct {
	Locks, CommitRecords int
	LockedKeys           int
	OldestLock           time.Duration // the age of the oldest lock, in logged time
	OldestLockHome       partition.ID  // that lock waits for this partition
}

func (t *transactionTable) status(now entry.LoggedTime) TransactionStatus {
	s := TransactionStatus{LockedKeys: len(t.locks.keys)}
	oldest := noSequence
	for _, u := range t.byID {
		if u.Kind == entry.Decide {
			s.CommitRecords++
			continue
		}

		s.Locks++
		if oldest == noSequence || u.Sequence < oldest {
			oldest = u.Sequence
			s.OldestLock = u.age(now)
			s.OldestLockHome = u.Step().Home
		}
	}
	return s
}

// lockBytes accounts for the size of the locks in an executor group.
type lockBytes struct {
	total int
	byID  map[entry.TransactionID]int
}

func (b *lockBytes) add(id entry.TransactionID, bytes int) {
	if b.byID == nil {
		b.byID = map[entry.TransactionID]int{}
	}
	b.total += bytes
	b.byID[id] += bytes
	if b.byID[id] == 0 {
		delete(b.byID, id)
	}
}

// countedAgainst returns the size of the locks that count against a transaction's next Prepare. The transaction's own
// locks are exempt, or the largest transactions could never commit. The exemption is capped, because a Prepare logs the
// values that it touches, and only the home notices when their total across all partitions is too large.
func (b *lockBytes) countedAgainst(id entry.TransactionID) int {
	return b.total - min(b.byID[id], transaction.MaxEncodedBytes)
}

// lockTable indexes the locked keys of a replica.
type lockTable struct {
	// keys counts the locks on each key. A follower may receive a key's next Prepare before it applies a Finish.
	keys       map[string]int
	written    map[string]int // like keys, but only the locks that may change their key
	published  DirtyKeys      // the written keys, for readers outside the executor
	groupBytes *lockBytes     // the size of all locks of the executor group
	hasFreed   bool           // a lock or a turn has ended since the waiting operations were last retried
	// expired lists the keys that a sweep found locked, in order. Storage reports them again only after a flush.
	expired []string
}

// adjust adds the lock of an entry if delta is +1, and removes it if delta is -1. It ignores entries without a lock.
func (l *lockTable) adjust(e *entry.Entry, delta int) {
	if e.Lock() == nil {
		return
	}
	if l.keys == nil {
		l.keys = map[string]int{}
		l.written = map[string]int{}
	}

	l.groupBytes.add(e.Step().ID, delta*e.Size())
	for _, key := range e.Lock().Keys {
		l.adjustKey(l.keys, key, delta)
	}
	for _, key := range e.Lock().WrittenKeys() {
		l.published.count(key, delta)
		l.adjustKey(l.written, key, delta)
	}
}

// adjustKey changes a key's count in l.keys or l.written, and sets hasFreed if the count reaches zero.
func (l *lockTable) adjustKey(counts map[string]int, key []byte, delta int) {
	counts[string(key)] += delta
	if counts[string(key)] == 0 {
		delete(counts, string(key))
		l.hasFreed = true
	}
}

// mayChange reports whether a lock contains a pending write of the key.
func (l *lockTable) mayChange(key []byte) bool { return l.written[string(key)] > 0 }

func (l *lockTable) isLocked(key []byte) bool { return l.keys[string(key)] > 0 }

// deferExpiry remembers a locked key, so that the sweep can revisit it when the lock ends.
func (l *lockTable) deferExpiry(key []byte) {
	if at, isKnown := slices.BinarySearch(l.expired, string(key)); !isKnown {
		l.expired = slices.Insert(l.expired, at, string(key))
	}
}

// takeExpired removes and returns up to limit deferred keys that are no longer locked.
func (l *lockTable) takeExpired(limit int) (freed []string) {
	l.expired = slices.DeleteFunc(l.expired, func(key string) bool {
		isTaken := l.keys[key] == 0 && len(freed) < limit
		if isTaken {
			freed = append(freed, key)
		}
		return isTaken
	})
	return freed
}

// blocks reports whether one of the operation's keys is locked. Any lock blocks a Remember, because a restore requires
// that no client's write follows that entry.
func (l *lockTable) blocks(op *Operation) bool {
	return len(l.keys) > 0 && (op.Action == Remember || hasKeyOf(l.keys, op))
}

// hasKeyOf reports whether any key of the operation has a positive count in keys.
func hasKeyOf(keys map[string]int, op *Operation) bool {
	if len(keys) == 0 {
		return false
	}
	for key := range op.keys {
		if keys[string(key)] > 0 {
			return true
		}
	}
	return false
}
