package raftgroup

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/holdfast-io/holdfast/partition"
)

// admit records the cluster version of an entry or a snapshot in member.json before the data is written, so that a
// binary that is too old for the data rejects the directory. If this binary is too old itself, the coordinator stops.
func (d *directory) admit(encoded []byte) error {
	err := d.raiseClusterVersionFor(encoded)
	if err != nil {
		d.scope.Fail(fmt.Errorf("store Raft's log or snapshot: %w", err))
	}
	return err
}

// raiseClusterVersionFor raises the directory's cluster version to that of an encoding, if this binary knows it.
func (d *directory) raiseClusterVersionFor(encoded []byte) error {
	clusterVersion, _, err := partition.ReadClusterVersion(encoded)
	switch {
	case err == nil:
		// A new member may receive entries from before the cluster's upgrades, and must be able to restart among them.
		return d.raiseClusterVersion(max(clusterVersion, partition.OldestSupportedClusterVersion))
	case errors.As(err, new(*partition.ClusterVersionError)):
		return err
	default:
		return nil // the data is malformed, which the state machine will report
	}
}

// admittingLog is a log that passes each command to directory.admit before storing it.
type admittingLog struct {
	raft.LogStore
	dir *directory
}

// StoreLog implements raft.LogStore.
func (s admittingLog) StoreLog(log *raft.Log) error { return s.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore.
func (s admittingLog) StoreLogs(logs []*raft.Log) error {
	for _, l := range logs {
		if l.Type != raft.LogCommand {
			continue
		}
		if err := s.dir.admit(l.Data); err != nil {
			return err
		}
	}
	return s.LogStore.StoreLogs(logs)
}

// admittingSnapshots is a snapshot store that passes each snapshot to directory.admit before completing it.
type admittingSnapshots struct {
	raft.SnapshotStore
	dir *directory
}

// Create implements raft.SnapshotStore.
func (s admittingSnapshots) Create(
	version raft.SnapshotVersion, index, term uint64, config raft.Configuration, configIndex uint64, t raft.Transport,
) (raft.SnapshotSink, error) {
	sink, err := s.SnapshotStore.Create(version, index, term, config, configIndex, t)
	if err != nil {
		return nil, err
	}
	return &admittingSink{SnapshotSink: sink, dir: s.dir}, nil
}

// admittingSink retains the first bytes of a snapshot, and admits them in Close, before the snapshot becomes visible.
type admittingSink struct {
	raft.SnapshotSink
	dir  *directory
	head []byte
}

// Write implements raft.SnapshotSink.
func (s *admittingSink) Write(b []byte) (int, error) {
	const headSize = 64 // enough for a cluster version and the name of its release
	wanted := min(len(b), headSize-len(s.head))
	s.head = append(s.head, b[:wanted]...)
	return s.SnapshotSink.Write(b)
}

// Close implements raft.SnapshotSink.
func (s *admittingSink) Close() error {
	if err := s.dir.admit(s.head); err != nil {
		return errors.Join(err, s.Cancel())
	}
	return s.SnapshotSink.Close()
}
