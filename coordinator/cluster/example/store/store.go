package main

import (
	"errors"
	"fmt"
	"maps"
	"sync"

	"github.com/holdfast-io/holdfast/partition"
)

// errOlder means that a message is older than the replica's last snapshot.
var errOlder = errors.New("the replica has a newer snapshot")

// value is the value of a key with the sequence of its write.
type value struct {
	Sequence uint64     `json:"sequence"`
	Value    binaryText `json:"value"`
}

// snapshot has all values of a partition below a sequence.
type snapshot struct {
	Epoch    partition.Epoch      `json:"epoch"`
	Sequence uint64               `json:"sequence"`
	Values   map[binaryText]value `json:"values"`
}

// write is the change of one key.
type write struct {
	Epoch partition.Epoch `json:"epoch"`
	Key   binaryText      `json:"key"`
	value
}

// replica is this server's replica of a partition.
type replica struct {
	id   partition.ID
	disk *disk
	// accept calls cluster.Client.Accept. The caller holds mu. So nothing of an old
	// epoch is stored after a later primary has read the data.
	accept func(partition.Epoch) error

	mu               sync.Mutex
	snapshotSequence uint64 // the sequence of the last snapshot
	values           map[binaryText]value
}

// confirm returns an error if the replica knows a later epoch.
func (r *replica) confirm(epoch partition.Epoch) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.accept(epoch)
}

// apply stores a write. Writes arrive in any order; the one with the highest sequence wins.
func (r *replica) apply(w write) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.accept(w.Epoch); err != nil {
		return err
	}
	if w.Sequence < r.snapshotSequence {
		return fmt.Errorf("write %d: %w, of sequence %d", w.Sequence, errOlder, r.snapshotSequence)
	}
	if r.values[w.Key].Sequence >= w.Sequence {
		return nil
	}
	if err := r.disk.add(r.id, w); err != nil {
		return err
	}
	if r.values == nil {
		r.values = map[binaryText]value{}
	}
	r.values[w.Key] = w.value
	return nil
}

// replace replaces the data by a snapshot. The replica keeps newer writes of the primary.
func (r *replica) replace(s snapshot) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.accept(s.Epoch); err != nil {
		return err
	}
	if s.Sequence < r.snapshotSequence {
		return fmt.Errorf("snapshot %d: %w, of sequence %d", s.Sequence, errOlder, r.snapshotSequence)
	}
	next := snapshot{Sequence: s.Sequence, Values: map[binaryText]value{}}
	maps.Copy(next.Values, s.Values)
	for key, v := range r.values {
		if v.Sequence >= max(s.Sequence, next.Values[key].Sequence) {
			next.Values[key] = v
		}
	}
	return r.setContent(next)
}

// clear deletes all values.
func (r *replica) clear() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.setContent(snapshot{Sequence: r.snapshotSequence})
}

// setContent replaces all values, first on the disk. The caller holds mu.
func (r *replica) setContent(s snapshot) error {
	if err := r.disk.replace(r.id, s); err != nil {
		return err
	}
	r.snapshotSequence = s.Sequence
	r.values = s.Values
	return nil
}

func (r *replica) get(key string) (value, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	v, ok := r.values[binaryText{key}]
	return v, ok
}

// content returns a copy of all values.
func (r *replica) content() map[binaryText]value {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.values)
}
