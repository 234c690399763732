package coordinator

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/coordinator/state"
)

// RestoredDir is the result of MarkRestored.
type RestoredDir struct {
	ID        string             `json:"id"` // of the coordinator
	ClusterID string             `json:"cluster_id"`
	Last      state.RaftPosition `json:"last"` // the last Raft entry in the backup
}

// MarkRestored marks a coordinator's data directory as restored from a backup. When the coordinator
// starts, the group freezes the map before it changes anything, and waits for recover-map. No process
// may use the directory meanwhile. A marked directory can be marked again.
func MarkRestored(dir string) (RestoredDir, error) {
	m, err := markRestored(dir)
	if err != nil {
		return RestoredDir{}, fmt.Errorf("mark %s: %w", dir, err)
	}
	return RestoredDir{ID: m.ID, ClusterID: m.ClusterID, Last: m.RestoredThrough}, nil
}

func markRestored(dir string) (*member, error) {
	if _, err := os.Stat(filepath.Join(dir, memberFile)); err != nil { // before lockDir creates a file
		return nil, fmt.Errorf("it is not a coordinator's data directory: %w", err)
	}
	lock, err := lockDir(dir)
	if err != nil {
		return nil, err
	}
	defer lock.Unlock() //nolint:errcheck // the lock ends with the process at the latest
	m, err := readMember(dir)
	switch {
	case err != nil:
		return nil, err
	case !m.RaftStarted:
		return nil, fmt.Errorf("coordinator %s has not joined a group yet, so there is nothing to restore", m.ID)
	}
	if err := m.checkRaftFile(dir); err != nil { // before openRaftFiles creates it
		return nil, err
	}
	if m.RestoredThrough, err = lastEntry(dir); err != nil {
		return nil, err
	}
	err = m.save(dir)
	return m, err
}

// lastEntry returns the last entry of Raft's log and snapshots in a directory.
func lastEntry(dir string) (last state.RaftPosition, err error) {
	conf := raft.DefaultConfig()
	conf.Logger = newRaftLogger(slog.New(slog.DiscardHandler))
	store, snapshots, err := openRaftFiles(dir, conf)
	if err != nil {
		return last, err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	index, err := store.LastIndex()
	if err != nil {
		return last, fmt.Errorf("read Raft's log: %w", err)
	}
	if index > 0 {
		var l raft.Log
		if err := store.GetLog(index, &l); err != nil {
			return last, fmt.Errorf("read entry %d of Raft's log: %w", index, err)
		}
		last = state.RaftPosition{Term: l.Term, Index: l.Index}
	}
	list, err := snapshots.List()
	if err != nil {
		return last, fmt.Errorf("read Raft's snapshots: %w", err)
	}
	for _, s := range list {
		if p := (state.RaftPosition{Term: s.Term, Index: s.Index}); p.IsAfter(last) {
			last = p
		}
	}
	if last.Index == 0 {
		return last, errors.New("the log of Raft is empty")
	}
	return last, nil
}

// commitRestored freezes the map if this member's directory is marked. A new leader calls it before it
// leads. It returns false if that failed.
func (c *Coordinator) commitRestored() bool {
	last := c.currentMember().RestoredThrough
	if last.Index == 0 {
		return true
	}
	if _, err := c.commitInternal(state.ReportRestore{LastEntry: last}); err != nil {
		c.log.Warn("restoration from a backup not recorded; retrying", "err", err)
		return false
	}
	c.clearRestored()
	return true
}

// restoredLoop reports this member's mark to the leader. Only some of the directories may be marked,
// and another member may lead.
func (c *Coordinator) restoredLoop() {
	for c.scope.Context().Err() == nil {
		last := c.currentMember().RestoredThrough
		if last.Index == 0 {
			return
		}
		ctx, cancel := c.requestContext(c.scope.Context(), 0)
		r := c.route(ctx, protocol.ReportRestoreRequest{Term: last.Term, Index: last.Index})
		cancel()
		if r.Code == protocol.OK {
			c.clearRestored()
			return
		}
		c.scope.Sleep(leaderRetryInterval)
	}
}

// handleReportRestore commits another member's mark, as the leader.
func (c *Coordinator) handleReportRestore(ctx context.Context, m protocol.ReportRestoreRequest) protocol.Reply {
	if _, err := c.commit(ctx, state.ReportRestore{LastEntry: state.RaftPosition{Term: m.Term, Index: m.Index}}); err != nil {
		return errorReply("record a restoration", err)
	}
	return protocol.Reply{Code: protocol.OK}
}

// clearRestored removes the mark.
func (c *Coordinator) clearRestored() {
	c.log.Warn("this coordinator was restored from a backup: the map is frozen until holdfast recover-map, unless that was done already")
	if err := c.updateMember(func(m *member) { m.RestoredThrough = state.RaftPosition{} }); err != nil {
		c.scope.Fail(err)
	}
}

// mapMayBeStale reports whether this coordinator's map may belong to a lost history. It is then sent
// only to processes without a map.
func (c *Coordinator) mapMayBeStale() bool {
	return c.currentMember().RestoredThrough.Index != 0 || c.fsm.IsFrozen()
}
