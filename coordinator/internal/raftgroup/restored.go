package raftgroup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// RestoredDir is the result of MarkRestored.
type RestoredDir struct {
	ID        string             `json:"id"` // the coordinator's ID
	ClusterID string             `json:"cluster_id"`
	Last      state.RaftPosition `json:"last"` // the last Raft entry in the backup
}

// MarkRestored sets the mark in a data directory that no process uses: see coordinator.MarkRestored.
func MarkRestored(dir string) (RestoredDir, error) {
	m, err := markRestored(dir)
	if err != nil {
		return RestoredDir{}, fmt.Errorf("mark %s: %w", dir, err)
	}
	return RestoredDir{ID: m.ID, ClusterID: m.ClusterID, Last: m.RestoredThrough}, nil
}

func markRestored(dir string) (*memberRecord, error) {
	if _, err := os.Stat(filepath.Join(dir, memberFile)); err != nil { // lockDir would create a file
		return nil, fmt.Errorf("it is not a coordinator's data directory: %w", err)
	}
	lock, err := lockDir(dir)
	if err != nil {
		return nil, err
	}
	defer lock.Unlock() //nolint:errcheck // the lock is released when the process exits, at the latest
	m, err := readRecord(dir)
	switch {
	case err != nil:
		return nil, err
	case !m.RaftStarted:
		return nil, fmt.Errorf("coordinator %s has not joined a group yet, so there is nothing to restore", m.ID)
	}
	var tracker progressTracker
	if err := m.checkProgress(dir, &tracker, slog.New(slog.DiscardHandler)); err != nil {
		return nil, err
	}
	files, err := openRaftFiles(dir, &tracker, hclog.NewNullLogger(), func(error) {})
	if err != nil {
		return nil, err
	}
	if files.last.Index == 0 {
		return nil, errors.Join(errors.New("the Raft log is empty"), files.Close())
	}
	m.RestoredThrough = files.last
	return m, errors.Join(m.saveRevision(dir, &tracker), files.Close())
}

// commitRestored freezes the map if this member's directory is marked. A new leader calls
// commitRestored before it accepts commands. The result is false if the commit failed.
func (mb *Member) commitRestored() bool {
	own := mb.dir.record()
	if !own.isRestored() {
		return true
	}
	if _, err := mb.CommitInternal(state.ReportRestore{LastEntry: own.RestoredThrough}); err != nil {
		mb.log.Warn("restore from a backup not recorded; retrying", "err", err)
		return false
	}
	mb.clearRestored()
	return true
}

// restoredLoop reports this member's mark to the leader. Only some of the directories may be marked,
// and another member may lead.
func (mb *Member) restoredLoop() {
	for mb.scope.Context().Err() == nil {
		own := mb.dir.record()
		if !own.isRestored() {
			return
		}
		if mb.reportRestore(own.RestoredThrough).Code == protocol.OK {
			mb.clearRestored()
			return
		}
		mb.scope.Sleep(RetryInterval)
	}
}

// reportRestore makes one attempt to have the leader commit this member's mark.
func (mb *Member) reportRestore(last state.RaftPosition) protocol.Reply {
	ctx, cancel := context.WithTimeout(mb.scope.Context(), mb.config.RequestTimeout)
	defer cancel()
	request := protocol.ReportRestoreRequest{Term: last.Term, Index: last.Index}
	if mb.Leading() {
		return mb.RecordRestore(ctx, request)
	}
	return mb.Forward(ctx, protocol.Encode(request), mb.fsm.RBACPolicyVersion())
}

// RecordRestore commits a member's mark, as the leader.
func (mb *Member) RecordRestore(ctx context.Context, m protocol.ReportRestoreRequest) protocol.Reply {
	if _, err := mb.Commit(ctx, state.ReportRestore{LastEntry: state.RaftPosition{Term: m.Term, Index: m.Index}}); err != nil {
		return ErrorReply("record a restore", err)
	}
	return protocol.Reply{Code: protocol.OK}
}

// clearRestored removes the mark.
func (mb *Member) clearRestored() {
	mb.log.Warn("this coordinator was restored from a backup: the map is frozen until holdfast recover-map, unless that was done already")
	if err := mb.dir.update(func(m *memberRecord) { m.RestoredThrough = state.RaftPosition{} }); err != nil {
		mb.scope.Fail(err)
	}
}

// MapMayBeStale reports whether this coordinator's map may belong to a lost history. The map is then sent
// only to processes without a map.
func (mb *Member) MapMayBeStale() bool {
	return mb.dir.record().isRestored() || mb.fsm.IsFrozen()
}

// detectRestorePause is the time between two runs of DetectRestore.
const detectRestorePause = 100 * time.Millisecond

// DetectRestore finds out whether the coordinators were restored from an old backup. It is called
// when another process has a map that this coordinator does not know.
//
// A leader that has applied everything committed, and still does not know the map, belongs to another
// history. That leader freezes the map. Processes with a newer map keep it.
func (mb *Member) DetectRestore(seen partition.Stamp) {
	g := mb.running.Load()
	if g == nil || !mb.Leading() {
		return
	}
	if b := mb.fsm.FrozenMap(); (b.IsFrozen() && b.HighestVersion >= seen.Version) || !mb.leadership.detectingRestore.CompareAndSwap(false, true) {
		return
	}
	mb.scope.Go(func() {
		defer mb.leadership.detectingRestore.Store(false)
		if err := mb.barrier(mb.scope.Context(), g); err != nil {
			return
		}
		version := mb.fsm.Map().Version
		if mb.fsm.CompareStamp(seen) != state.KnownStamp {
			if _, err := mb.CommitInternal(state.ReportForeignMap{Stamp: seen}); err == nil {
				mb.log.Error("the coordinators have an older map than the nodes: it is frozen until holdfast recover-map", "version", version, "seen", seen.Version)
			}
		}
		mb.scope.Sleep(detectRestorePause)
	})
}
