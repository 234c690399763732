package walk

import (
	"bytes"
	"errors"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// disk is what a node has synced.
type disk struct {
	replica.Copy
	file *file // nil: the node has no copy
	// isShort means that the log has lost its end, and that the node has not verified the log since.
	isShort bool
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
	n       *node
	applied uint64
	file    *file
}

func (n *node) newState(applied uint64, f *file) *appliedState {
	n.state = &appliedState{n: n, applied: applied, file: f}
	return n.state
}

// lastWrite returns the sequence of the log's last entry for a key, or zero.
func lastWrite(log []*entry.Entry, key []byte) uint64 {
	for _, e := range slices.Backward(log) {
		if bytes.Equal(e.Key, key) {
			return e.Sequence
		}
	}
	return 0
}

func (s *appliedState) Apply(entries []*entry.Entry) {
	for _, e := range entries {
		s.n.checkApplied(e)
		s.applied = e.Sequence
	}
}

func (s *appliedState) Lookup(key []byte) (entry.Version, bool, error) {
	sequence := lastWrite(s.n.w.committed[:s.applied], key)
	return entry.Version{Sequence: sequence}, sequence != 0, nil
}

func (s *appliedState) Get(key []byte) ([]byte, entry.Version, bool, error) {
	version, found, err := s.Lookup(key)
	return nil, version, found, err
}

func (s *appliedState) ForgetDamage() {}

// Unfinished implements replica.State.
func (s *appliedState) Unfinished() []*entry.Entry { return nil }

func (s *appliedState) SetLoggedNow(now entry.LoggedTime) {
	if _, logged := s.n.w.at(s.applied); now < logged {
		s.n.w.failf("the logged time of %s is before that of its state", s.n)
	}
}

func (s *appliedState) Hash() uint64 { return s.applied + s.file.hashError }

// The walk's writes have no request IDs, idempotency keys or TTLs.

func (*appliedState) NextExpiry() entry.LoggedTime                    { return entry.Never }
func (*appliedState) Expired(entry.LoggedTime, int) ([][]byte, error) { return nil, nil }

func (*appliedState) Request(entry.RequestID) (result entry.Result, applied, forgotten bool) {
	return entry.Result{}, false, false
}

func (*appliedState) IdempotencyResult(entry.IdempotencyID) (entry.IdempotencyResult, bool, error) {
	return entry.IdempotencyResult{}, false, nil
}
