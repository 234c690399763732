package raftgroup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// coordinatorClusterVersions returns the highest cluster version that each voter knows. For a disconnected voter it
// uses the recorded one, or else the current cluster version.
func (mb *Member) coordinatorClusterVersions(recorded []state.ProcessClusterVersion) (clusterVersions []state.ProcessClusterVersion) {
	for _, id := range slices.Sorted(maps.Keys(mb.voters.Stores())) {
		p := state.ProcessClusterVersion{Name: id, Highest: max(mb.fsm.Map().ClusterVersion, partition.FirstClusterVersion)}
		if id == mb.config.ID {
			p.Highest = partition.HighestClusterVersion()
		} else if h, connected := mb.handshakeOf(id); connected {
			p.Highest = h.ClusterVersions.Highest
		} else if i := slices.IndexFunc(recorded, func(r state.ProcessClusterVersion) bool { return r.Name == id }); i >= 0 {
			p = recorded[i]
		}
		clusterVersions = append(clusterVersions, p)
	}
	return clusterVersions
}

// RecordClusterVersions commits the coordinators' highest cluster versions if they have changed, as the leader. Its
// errors are those of Commit.
func (mb *Member) RecordClusterVersions(ctx context.Context) error {
	recorded := mb.fsm.Upgrade().Coordinators
	clusterVersions := mb.coordinatorClusterVersions(recorded)
	if slices.Equal(clusterVersions, recorded) {
		return nil
	}
	_, err := mb.Commit(ctx, state.RecordCoordinators{Coordinators: clusterVersions})
	return err
}

// bootstrapClusterVersionWait is longer than the longest pause of a link between two attempts to connect.
const bootstrapClusterVersionWait = 2 * time.Second

// bootstrapClusterVersion returns the cluster version of a new cluster: the highest one that all coordinators know.
// It waits for the links to them, because the one that started last may have bootstrapped the group over its own
// links. Recreated coordinators learn the cluster version from the nodes.
func (mb *Member) bootstrapClusterVersion() partition.ClusterVersion {
	if mb.config.ClusterID != "" {
		return partition.FirstClusterVersion
	}
	end := mb.scope.Now() + bootstrapClusterVersionWait
	for id := range mb.voters.Stores() {
		for id != mb.config.ID && mb.scope.Now() < end {
			if _, connected := mb.handshakeOf(id); connected || !mb.scope.WaitTick(RetryInterval) {
				break
			}
		}
	}
	clusterVersion := partition.HighestClusterVersion()
	for _, p := range mb.coordinatorClusterVersions(nil) {
		clusterVersion = min(clusterVersion, p.Highest)
	}
	return clusterVersion
}

// clusterVersion returns the cluster version, as far as this coordinator knows.
func (d *Discovery) clusterVersion() partition.ClusterVersion {
	return max(d.dir.record().ClusterVersion, d.fsm.Map().ClusterVersion)
}

// checkClusterVersions returns an error unless both sides of a connection know the cluster version. A follower of the map
// may know only older ones. If another member has a cluster version that this binary does not know, the coordinator stops.
func (d *Discovery) checkClusterVersions(h protocol.Handshake) error {
	if h.Role == protocol.RoleFollower {
		return nil
	}
	if err := h.ClusterVersions.Cluster.Check(); err != nil && d.IsMember(h) {
		d.scope.Fail(fmt.Errorf("join the other coordinators: %w", err))
	}
	return h.ClusterVersions.Check(d.clusterVersion())
}

// StoreClusterVersion writes the cluster version of the applied map to member.json, if it was raised. An error
// stops the coordinator.
func (mb *Member) StoreClusterVersion() {
	if err := mb.dir.raiseClusterVersion(mb.fsm.Map().ClusterVersion); err != nil {
		mb.scope.Fail(err)
	}
}

// raiseClusterVersion records that a binary needs a cluster version to read the directory.
func (d *directory) raiseClusterVersion(clusterVersion partition.ClusterVersion) error {
	if clusterVersion <= d.record().ClusterVersion {
		return nil
	}
	return d.update(func(m *memberRecord) { m.ClusterVersionMark = max(m.ClusterVersion, clusterVersion).Mark() })
}

// admit is called before an entry or a snapshot is written, and records its cluster version. If this binary does not know
// the cluster version, the coordinator stops.
func (d *directory) admit(encoded []byte) error {
	clusterVersion, _, err := partition.ReadClusterVersion(encoded)
	if err == nil {
		err = d.raiseClusterVersion(clusterVersion)
	} else if !errors.As(err, new(*partition.ClusterVersionError)) {
		return nil // the state machine says what is wrong
	}
	if err != nil {
		d.scope.Fail(fmt.Errorf("store Raft's log or snapshot: %w", err))
	}
	return err
}

// admittingLog is a log that calls directory.admit.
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

// admittingSnapshots is a store of snapshots that calls directory.admit.
type admittingSnapshots struct {
	raft.SnapshotStore
	dir *directory
}

// Create implements raft.SnapshotStore.
func (s admittingSnapshots) Create(v raft.SnapshotVersion, index, term uint64, c raft.Configuration, at uint64, t raft.Transport) (raft.SnapshotSink, error) {
	sink, err := s.SnapshotStore.Create(v, index, term, c, at, t)
	if err != nil {
		return nil, err
	}
	return &admittingSink{SnapshotSink: sink, dir: s.dir}, nil
}

// admittingSink keeps the beginning of a snapshot. The snapshot exists only from Close on.
type admittingSink struct {
	raft.SnapshotSink
	dir  *directory
	head []byte
}

// Write implements raft.SnapshotSink.
func (s *admittingSink) Write(b []byte) (int, error) {
	const headSize = 64 // a cluster version with its name is shorter
	s.head = append(s.head, b[:min(len(b), headSize-len(s.head))]...)
	return s.SnapshotSink.Write(b)
}

// Close implements raft.SnapshotSink.
func (s *admittingSink) Close() error {
	if err := s.dir.admit(s.head); err != nil {
		return errors.Join(err, s.Cancel())
	}
	return s.SnapshotSink.Close()
}
