package walk

import (
	"bytes"
	"errors"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/simulation/internal/model"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// disk is what a node has synced of one partition.
type disk struct {
	replica.Copy
	file *file // nil: the node has no copy
	// isShort means that the log has lost its end, and that the node has not verified the log since.
	isShort bool
	// hasLostWrites means that the copy has committed entries beyond a switchpoint, and is not in the quarantine yet.
	hasLostWrites bool
}

// file has the faults of a partition's file.
type file struct {
	isDamaged bool   // the file cannot be the source of a snapshot
	hashError uint64 // the difference from the right hash
}

var errDamaged = errors.New("the file is damaged")

func (d *disk) write(r entry.Record) {
	if r.Entry != nil {
		d.Log = append(d.Log[:r.Entry.Sequence-d.Applied.Sequence-1], r.Entry)
		return
	}
	d.Lineage = r.Lineage
	d.Adopted = r.Adopted
	d.Configuration = r.Configuration
	d.Mark = r.Mark
}

func (d *disk) hasWrongHash() bool { return d.file != nil && d.file.hashError != 0 }
func (d *disk) isDamaged() bool    { return d.file != nil && d.file.isDamaged }

// countCommitted returns how many committed entries the disk has.
func (d *disk) countCommitted(committed []*entry.Entry) uint64 {
	for _, e := range slices.Backward(d.Log) {
		if e.Sequence <= uint64(len(committed)) && committed[e.Sequence-1] == e {
			return e.Sequence
		}
	}
	return d.Applied.Sequence
}

// appliedState implements replica.State. It keeps no values: they follow from the committed log.
type appliedState struct {
	m       *member
	applied uint64
	file    *file
}

func (m *member) newState(applied uint64, f *file) *appliedState {
	m.state = &appliedState{m: m, applied: applied, file: f}
	return m.state
}

func (s *appliedState) log() []*entry.Entry { return s.m.set.committed[:s.applied] }

// lastChange returns the log's last write that has changed a key. If there is none, it returns a delete at sequence 0.
func lastChange(log []*entry.Entry, key []byte) *entry.Entry {
	for _, e := range slices.Backward(log) {
		for i := range e.WriteCount() {
			if write := e.Write(i); bytes.Equal(write.Key, key) && (write.Kind == entry.Put || write.Existed) {
				return write
			}
		}
	}
	return &entry.Entry{Kind: entry.Delete}
}

func (s *appliedState) Apply(entries []*entry.Entry) {
	if model.IsPreserved(s.m.view, s.m.w.machine.Map(), s.m.set.id) {
		return
	}
	for _, e := range entries {
		s.m.checkApplied(e)
		s.applied = e.Sequence
	}
}

func (s *appliedState) Lookup(key []byte) (entry.Version, bool, error) {
	_, version, found, err := s.Get(key)
	return version, found, err
}

func (s *appliedState) Get(key []byte) ([]byte, entry.Version, bool, error) {
	if e := lastChange(s.log(), key); e.Kind == entry.Put {
		return e.Value, e.Version(), true, nil
	}
	return nil, entry.Version{}, false, nil
}

// ValueSize implements replica.State.
func (s *appliedState) ValueSize(key []byte) (int, error) {
	value, _, _, err := s.Get(key)
	return len(value), err
}

func (s *appliedState) ForgetDamage() {}

// Storage may discard retained entries at any time, so the walk decides at random whether an applied entry is there.

func (s *appliedState) RetainLog(bool) {}

func (s *appliedState) IsRetained(sequence uint64) bool {
	return s.m.w.retainsLogs && sequence <= s.applied && s.m.w.IntN(2) == 0
}

// readRetained returns a random run of applied entries that contains a sequence.
func (s *appliedState) readRetained(sequence uint64) entry.Run {
	w := s.m.w
	last := sequence + w.Uint64N(s.applied-sequence+1)
	return entry.Run{Entries: slices.Clone(s.log()[:last])}.After(w.Uint64N(sequence))
}

func (s *appliedState) Unfinished() []*entry.Entry {
	var u entry.Unfinished
	for _, e := range s.log() {
		u.Apply(e)
	}
	return u.Entries()
}

func (s *appliedState) SetLoggedNow(now entry.LoggedTime) {
	if _, logged := s.m.set.at(s.applied); now < logged {
		s.m.w.failf(violation.Expiry, "the logged time of %s is before that of its state", s.m)
	}
}

func (s *appliedState) Hash() uint64 { return s.applied + s.file.hashError }

// The walk's writes have no TTLs.

func (*appliedState) Anchor() entry.Anchor                            { return entry.Anchor{} }
func (*appliedState) NextExpiry() entry.LoggedTime                    { return entry.Never }
func (*appliedState) Expired(entry.LoggedTime, int) ([][]byte, error) { return nil, nil }

// Origins returns nothing, because a walk is too short for a session to end.
func (*appliedState) Origins() []partition.StoreID { return nil }

func (s *appliedState) Request(id entry.RequestID) (result entry.Result, applied, forgotten bool) {
	for _, e := range s.log() {
		switch r := e.Request; {
		case r.Origin != id.Origin, r.Incarnation < id.Incarnation:
		case r.Incarnation > id.Incarnation, e.LowestOpen > id.Counter:
			return entry.Result{}, false, true
		case r == id:
			result = e.Result()
			applied = true
		}
	}
	return result, applied, false
}

func (s *appliedState) IdempotencyResult(id entry.IdempotencyID) (entry.IdempotencyResult, bool, error) {
	for _, e := range s.log() {
		if e.Idempotency != nil && e.Idempotency.ID == id {
			return e.IdempotencyResult(), true, nil
		}
	}
	return entry.IdempotencyResult{}, false, nil
}
