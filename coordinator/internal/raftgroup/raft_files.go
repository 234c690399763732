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

// createRaftFiles creates Raft's files. It first deletes the remains of an interrupted attempt, which is safe because
// Raft has never run here. All initial members write the same first configuration. A member that was added later
// starts with an empty log, and receives the log and the configuration from the leader.
func (d *directory) createRaftFiles(conf *raft.Config) error {
	dir := d.config.DataDir
	if err := os.Remove(filepath.Join(dir, raftFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.RemoveAll(filepath.Join(dir, snapshotsPath)); err != nil {
		return err
	}

	store := &checkedLog{progress: &d.progress}
	if err := store.open(dir, false /* readOnly */); err != nil {
		return err
	}
	initErr := initRaftLog(store, conf, d.record())
	if err := errors.Join(initErr, store.Close(), datadir.SyncDir(dir)); err != nil {
		return err
	}

	return d.update(func(m *memberRecord) { m.RaftStarted = true })
}

// initRaftLog writes the first content of a new raft.db.
func initRaftLog(store *checkedLog, conf *raft.Config, m memberRecord) error {
	if m.wasAddedLater() {
		return store.storeVote(voteRecord{}) // the log stays empty, but a missing vote record would count as damage
	}

	var group raft.Configuration
	for _, member := range m.InitialMembers {
		server := raft.Server{ID: serverID(member.ID, member.Store), Address: raft.ServerAddress(member.Addr)}
		group.Servers = append(group.Servers, server)
	}
	_, trans := raft.NewInmemTransport("")
	return raft.BootstrapCluster(conf, store, store, raft.NewDiscardSnapshotStore(), trans, group)
}

// openRaftFiles verifies and opens Raft's files. onDamage is called whenever a snapshot turns out to be damaged, even
// after openRaftFiles has returned.
func openRaftFiles(dir string, tracker *progressTracker, log hclog.Logger, onDamage func(error)) (*raftFiles, error) {
	// Keep only one snapshot. The log after an older one is incomplete, or contains entries that were never committed.
	const retainedSnapshots = 1
	store, err := raft.NewFileSnapshotStoreWithLogger(dir, retainedSnapshots, log)
	if err != nil {
		return nil, fmt.Errorf("open Raft's snapshots in %s: %w", dir, err)
	}
	f := &raftFiles{log: &checkedLog{progress: tracker}}
	f.snapshots = &checkedSnapshots{
		store:    store,
		dir:      filepath.Join(dir, snapshotsPath),
		log:      f.log,
		progress: tracker,
		onDamage: onDamage,
	}

	if err := f.verifyReadOnly(dir); err != nil {
		return nil, err
	}

	if err := f.log.open(dir, false /* readOnly */); err != nil {
		return nil, fmt.Errorf("open Raft's log %s: %w", filepath.Join(dir, raftFile), err)
	}
	// Verify again, because opening writes to the file, which can overwrite a used page if the free list is damaged.
	if err := f.verify(dir); err != nil {
		return nil, errors.Join(err, f.Close())
	}

	if err := f.startRecordingProgress(dir); err != nil {
		return nil, errors.Join(fmt.Errorf("record the progress in %s: %w", dir, err), f.Close())
	}

	// A crash may have interrupted the installation of a snapshot.
	if err := f.snapshots.reconcileLog(); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// verifyReadOnly opens, verifies and closes the log without writing to it, so that a damaged file stays unchanged.
func (f *raftFiles) verifyReadOnly(dir string) error {
	path := filepath.Join(dir, raftFile)
	if err := f.log.open(dir, true /* readOnly */); err != nil {
		if isEmptyFile(path) { // bbolt reports only that it cannot initialize the file
			return errDamaged(path, errors.New("it is empty"))
		}
		return errDamaged(path, err)
	}
	if err := errors.Join(f.verify(dir), f.log.Close()); err != nil {
		return err
	}

	if err := guardFile(func() error { return verifyNoEntryIsFreed(path) }); err != nil {
		return errDamaged(path, err)
	}
	return nil
}

func isEmptyFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Size() == 0
}

// startRecordingProgress opens the progress file, which is a lower bound on the content of the other files.
func (f *raftFiles) startRecordingProgress(dir string) error {
	// A killed process may have left writes that are not synced. The progress file must not get ahead of them.
	if err := errors.Join(datadir.Sync(f.log), datadir.SyncDir(f.snapshots.dir), datadir.SyncDir(dir)); err != nil {
		return err
	}
	return f.log.progress.open(dir)
}

// verify checks the files against their checksums and the recorded progress. It then raises the progress in memory to
// what the files contain.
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
