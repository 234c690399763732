package raftgroup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/datadir"
)

// raftFiles are Raft's open and verified files.
type raftFiles struct {
	log       *checkedLog
	snapshots *checkedSnapshots
}

// createRaftFiles creates Raft's files. It first deletes what an interrupted attempt has left: Raft has never
// run here. All initial members write the same first configuration. In an added data directory the log stays
// empty, and the leader sends the log and the configuration.
func (d *directory) createRaftFiles(conf *raft.Config) error {
	dir := d.config.DataDir
	if err := os.Remove(filepath.Join(dir, raftFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.RemoveAll(filepath.Join(dir, snapshotsPath)); err != nil {
		return err
	}
	store := &checkedLog{progress: &d.progress}
	if err := store.open(dir, false); err != nil {
		return err
	}
	var err error
	if m := d.record(); m.isAdded() {
		err = store.storeVote(voteRecord{})
	} else {
		var servers raft.Configuration
		for _, g := range m.InitialMembers {
			servers.Servers = append(servers.Servers, raft.Server{ID: serverID(g.ID, g.Store), Address: raft.ServerAddress(g.Addr)})
		}
		_, trans := raft.NewInmemTransport("")
		err = raft.BootstrapCluster(conf, store, store, raft.NewDiscardSnapshotStore(), trans, servers)
	}
	if err := errors.Join(err, store.Close(), datadir.SyncDir(dir)); err != nil {
		return err
	}
	return d.update(func(m *memberRecord) { m.RaftStarted = true })
}

// openRaftFiles verifies and opens Raft's files. onDamage gets the error of a damaged snapshot, also later.
func openRaftFiles(dir string, tracker *progressTracker, log hclog.Logger, onDamage func(error)) (*raftFiles, error) {
	// An older snapshot is of no use: the log after it is incomplete, or has entries that were never committed.
	store, err := raft.NewFileSnapshotStoreWithLogger(dir, 1, log)
	if err != nil {
		return nil, fmt.Errorf("open Raft's snapshots in %s: %w", dir, err)
	}
	f := &raftFiles{
		log:       &checkedLog{progress: tracker},
		snapshots: &checkedSnapshots{store: store, dir: filepath.Join(dir, snapshotsPath), progress: tracker, onDamage: onDamage},
	}
	// The first check is read-only, so a damaged file stays unchanged.
	if err := f.log.open(dir, true); err != nil {
		if info, errStat := os.Stat(filepath.Join(dir, raftFile)); errStat == nil && info.Size() == 0 {
			err = errors.New("it is empty") // bbolt reports only that it cannot initialize the file
		}
		return nil, errDamaged(filepath.Join(dir, raftFile), err)
	}
	if err := errors.Join(f.verify(dir), f.log.Close()); err != nil {
		return nil, err
	}
	if err := f.log.open(dir, false); err != nil {
		return nil, fmt.Errorf("open Raft's log %s: %w", filepath.Join(dir, raftFile), err)
	}
	// Opening has written to the file. With a damaged list of free pages, that can overwrite a page in use.
	if err := f.verify(dir); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	// A killed process may have left writes that are not synced. The progress file must not get ahead of them.
	err = errors.Join(f.log.Sync(), datadir.SyncDir(f.snapshots.dir), datadir.SyncDir(dir))
	if err == nil {
		err = tracker.open(dir)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("record the progress in %s: %w", dir, err), f.Close())
	}
	return f, nil
}

// verify reads the files, and raises the progress in memory to what they contain.
func (f *raftFiles) verify(dir string) error {
	list, err := f.snapshots.List()
	if err != nil {
		return err
	}
	var snapshot, entry state.RaftPosition
	if len(list) > 0 {
		snapshot = state.RaftPosition{Term: list[0].Term, Index: list[0].Index}
	}
	err = guardFile(func() (err error) {
		entry, err = f.log.verify(snapshot.Index)
		return err
	})
	if err != nil {
		return errDamaged(filepath.Join(dir, raftFile), err)
	}
	return f.log.progress.update(func(p *progress) {
		p.VoteRevision = f.log.vote.Revision
		p.LastEntry = entry
		p.SnapshotIndex = snapshot.Index
	})
}

// Close implements io.Closer.
func (f *raftFiles) Close() error { return errors.Join(f.log.Close(), f.log.progress.close()) }
