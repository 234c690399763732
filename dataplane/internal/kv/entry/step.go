package entry

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/partition"
)

// TransactionID identifies one try of a transaction across partitions. It is allocated like a RequestID, which makes it
// unique, but belongs to no request.
type TransactionID RequestID

// Walk encodes or decodes the ID, as a field of a message.
func (id *TransactionID) Walk(w *codec.Walker) {
	codec.Fixed64(w, &id.Origin, "origin")
	codec.Uint(w, &id.Incarnation, "incarnation")
	codec.Fixed64(w, &id.IncarnationID, "incarnation ID")
	codec.Uint(w, &id.Counter, "counter")
}

// Branch selects which writes of a transaction take effect.
type Branch uint8

const (
	// Abort means that no write takes effect.
	Abort Branch = iota
	// Then is the branch of a transaction whose checks all hold.
	Then
	// Else is the other branch.
	Else
)

// Step describes the transaction that an operation or entry of two-phase commit belongs to. It is immutable.
type Step struct {
	ID        TransactionID
	Home      partition.ID    // the partition that decides
	HomeEpoch partition.Epoch // the home may commit only in this epoch (rule X4)
	Timeout   time.Duration   // recovery begins for a lock or a commit record of this age (rule X9)
	Branch    Branch          // the decision, in a Decide entry and a Finish
	// Participants lists the partitions other than the home. A Decide always lists them. From cluster version 6 on, so
	// do the Prepare and the Finish entries of a transaction that has only a few.
	Participants []partition.ID
}

// Walk encodes or decodes the step, as a field of a message.
func (s *Step) Walk(w *codec.Walker) {
	s.ID.Walk(w)
	codec.Uint(w, &s.Home, "home")
	codec.Uint(w, &s.HomeEpoch, "home's epoch")
	codec.Duration(w, &s.Timeout, "timeout")
	codec.Uint(w, &s.Branch, "branch")
	w.Check(s.Branch <= Else, "branch")
	for p := range codec.List(w, &s.Participants, "participants") {
		codec.Uint(w, p, "participant")
	}
}

// Lock is what a Prepare entry stores until its Finish. It is immutable.
type Lock struct {
	Keys       [][]byte // each key is listed once
	Then, Else []Entry  // the pending writes of each branch, without positions
}

// Writes returns the writes of a branch, or nil for Abort.
func (l *Lock) Writes(b Branch) []Entry {
	byBranch := [...][]Entry{Abort: nil, Then: l.Then, Else: l.Else}
	return byBranch[b]
}

// PendingWrites yields the writes of both branches.
func (l *Lock) PendingWrites(yield func(*Entry) bool) {
	for _, writes := range [2][]Entry{l.Then, l.Else} {
		for i := range writes {
			if !yield(&writes[i]) {
				return
			}
		}
	}
}

// WrittenKeys returns the keys that either branch writes, sorted.
func (l *Lock) WrittenKeys() (keys [][]byte) {
	for w := range l.PendingWrites {
		keys = append(keys, w.Key)
	}
	slices.SortFunc(keys, bytes.Compare)
	return slices.CompactFunc(keys, bytes.Equal)
}

func (l *Lock) walk(w *codec.Walker) {
	for key := range codec.List(w, &l.Keys, "keys") {
		codec.Bytes(w, key, "key")
	}
	walkWrites(w, &l.Then)
	walkWrites(w, &l.Else)
}

// NewPrepare returns an entry that locks keys.
func NewPrepare(s Step, l Lock) *Entry { return newEntry(Prepare, &transaction{step: &s, lock: &l}) }

// NewDecide returns an entry that commits a transaction. details and writes are as in NewTransaction, but there
// may be no writes.
func NewDecide(s Step, details string, writes []Entry) *Entry {
	return newEntry(Decide, &transaction{step: &s, details: details, writes: writes})
}

// NewFinish returns an entry that applies a participant's writes, and removes its lock.
func NewFinish(s Step, writes []Entry) *Entry {
	return newEntry(Finish, &transaction{step: &s, writes: writes})
}

// NewFinishOf returns the Finish of a Prepare entry in the format of cluster version 6. It repeats the participants and
// the sequence of the Prepare, from which watches learn which other entries belong to the transaction or precede it.
func NewFinishOf(prepare *Entry, b Branch) *Entry {
	s := *prepare.Step()
	s.Branch = b
	return newEntry(Finish, &transaction{step: &s, writes: prepare.Lock().Writes(b), prepared: prepare.Sequence})
}

// Prepared returns the sequence of the Prepare of an entry from NewFinishOf, and otherwise 0.
func (e *Entry) Prepared() uint64 {
	if e.transaction == nil {
		return 0
	}
	return e.transaction.prepared
}

// NewForget returns an entry that removes a commit record.
func NewForget(s Step) *Entry { return newEntry(Forget, &transaction{step: &s}) }

// Step returns the step of a two-phase commit entry, or nil for other entries.
func (e *Entry) Step() *Step {
	if e.transaction == nil {
		return nil
	}
	return e.transaction.step
}

// Lock returns the lock of a Prepare, or nil for other entries.
func (e *Entry) Lock() *Lock {
	if e.transaction == nil {
		return nil
	}
	return e.transaction.lock
}

// Unfinished holds the locks and commit records of a partition's applied state (rule X2). A lock is its Prepare entry.
// A commit record, the proof that a transaction has committed, is its Decide entry without writes and result. The zero
// value is empty.
type Unfinished map[TransactionID]*Entry

// Apply updates the set with the next applied entry. It ignores entries that are not part of two-phase commit.
func (u *Unfinished) Apply(e *Entry) {
	s := e.Step()
	if s == nil {
		return
	}
	if *u == nil {
		*u = Unfinished{}
	}

	switch e.Kind {
	case Prepare:
		(*u)[s.ID] = e
	case Decide:
		record := newEntry(Decide, &transaction{step: new(*s)})
		record.ClusterVersion = e.ClusterVersion
		record.Place(e.Position, e.LoggedAt)
		(*u)[s.ID] = record
	default: // a Finish removes a lock, and a Forget removes a commit record
		delete(*u, s.ID)
	}
}

// Locks returns the locks, in no particular order.
func (u Unfinished) Locks() (locks []*Entry) {
	if len(u) == 0 { // a list asks every partition, and even an empty map is slow to iterate
		return nil
	}
	for _, e := range u {
		if e.Kind == Prepare {
			locks = append(locks, e)
		}
	}
	return locks
}

// Entries returns the locks and commit records in the order of the log.
func (u Unfinished) Entries() []*Entry {
	return slices.SortedFunc(maps.Values(u), func(a, b *Entry) int { return cmp.Compare(a.Sequence, b.Sequence) })
}
