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

// coordinatorLevels returns the highest level that each voter knows. A voter that is not connected counts with
// what is recorded, or else with the cluster's level.
func (mb *Member) coordinatorLevels(recorded []state.ProcessLevel) (levels []state.ProcessLevel) {
	for _, id := range slices.Sorted(maps.Keys(mb.voters.Stores())) {
		p := state.ProcessLevel{Name: id, Highest: max(mb.fsm.Map().Level, partition.FirstLevel)}
		if id == mb.config.ID {
			p.Highest = partition.HighestLevel()
		} else if h, connected := mb.handshakeOf(id); connected {
			p.Highest = h.Levels.Highest
		} else if i := slices.IndexFunc(recorded, func(r state.ProcessLevel) bool { return r.Name == id }); i >= 0 {
			p = recorded[i]
		}
		levels = append(levels, p)
	}
	return levels
}

// RecordLevels commits the levels of the coordinators if they have changed, as the leader. Its errors are those
// of Commit.
func (mb *Member) RecordLevels(ctx context.Context) error {
	recorded := mb.fsm.Upgrade().Coordinators
	levels := mb.coordinatorLevels(recorded)
	if slices.Equal(levels, recorded) {
		return nil
	}
	_, err := mb.Commit(ctx, state.RecordCoordinators{Coordinators: levels})
	return err
}

// foundingLevelWait is longer than the longest pause of a link between two attempts to connect.
const foundingLevelWait = 2 * time.Second

// foundingLevel returns the level of a new cluster: the highest one that all coordinators know. It waits for the
// links to them, because the one that started last may have founded the group over its own links. Recreated
// coordinators learn the level from the nodes.
func (mb *Member) foundingLevel() partition.Level {
	if mb.config.ClusterID != "" {
		return partition.FirstLevel
	}
	end := mb.scope.Now() + foundingLevelWait
	for id := range mb.voters.Stores() {
		for id != mb.config.ID && mb.scope.Now() < end {
			if _, connected := mb.handshakeOf(id); connected || !mb.scope.WaitTick(RetryInterval) {
				break
			}
		}
	}
	level := partition.HighestLevel()
	for _, p := range mb.coordinatorLevels(nil) {
		level = min(level, p.Highest)
	}
	return level
}

// level returns the cluster's level, as far as this coordinator knows.
func (d *Discovery) level() partition.Level { return max(d.dir.record().Level, d.fsm.Map().Level) }

// checkLevels returns an error unless both sides of a connection know the cluster's level. A follower of the map
// may know less. If another member has a level that this program does not know, the coordinator stops.
func (d *Discovery) checkLevels(h protocol.Handshake) error {
	if h.Role == protocol.RoleFollower {
		return nil
	}
	if err := h.Levels.Cluster.Check(); err != nil && d.IsMember(h) {
		d.scope.Fail(fmt.Errorf("join the other coordinators: %w", err))
	}
	return h.Levels.Check(d.level())
}

// StoreLevel writes the level of the applied map to member.json, if it has risen. An error stops the coordinator.
func (mb *Member) StoreLevel() {
	if err := mb.dir.raiseLevel(mb.fsm.Map().Level); err != nil {
		mb.scope.Fail(err)
	}
}

// raiseLevel records that a program needs a level to read the directory.
func (d *directory) raiseLevel(level partition.Level) error {
	if level <= d.record().Level {
		return nil
	}
	return d.update(func(m *memberRecord) { m.LevelMark = max(m.Level, level).Mark() })
}

// admit is called before an entry or a snapshot is written, and records its level. If this program does not know
// the level, the coordinator stops.
func (d *directory) admit(encoded []byte) error {
	level, _, err := partition.ReadLevel(encoded)
	if err == nil {
		err = d.raiseLevel(level)
	} else if !errors.As(err, new(*partition.LevelError)) {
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
	const headSize = 64 // a level with its name is shorter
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
