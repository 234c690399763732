package raftgroup

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"sync"

	"github.com/cespare/xxhash/v2"
	"github.com/hashicorp/raft"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/datadir"
)

// checkedSnapshots stores Raft's newest snapshot, and records its index in the progress file, so that the loss of a
// snapshot is detected. Because Raft's store protects only the content with a checksum, checkedSnapshots prefixes the
// content with a checksum of the metadata.
type checkedSnapshots struct {
	store    raft.SnapshotStore
	dir      string
	log      *checkedLog
	progress *progressTracker
	onDamage func(error)

	replacing sync.Mutex // replacing keeps List from mistaking a replaced snapshot for a lost one
}

// metaChecksum covers the metadata that is known when a snapshot is created, which excludes its ID and size.
func metaChecksum(m *raft.SnapshotMeta) []byte {
	h := xxhash.New()
	fmt.Fprintln(h, int(m.Version), m.Index, m.Term, m.ConfigurationIndex)
	for _, s := range m.Configuration.Servers {
		fmt.Fprintf(h, "%d %q %q\n", s.Suffrage, s.ID, s.Address)
	}
	return h.Sum(nil)
}

// List implements raft.SnapshotStore. It verifies the snapshot.
func (s *checkedSnapshots) List() ([]*raft.SnapshotMeta, error) {
	s.replacing.Lock()
	defer s.replacing.Unlock()

	list, err := s.verifiedList()
	if err != nil {
		err = errDamaged(s.dir, err)
		s.onDamage(err)
		return nil, err
	}
	return list, nil
}

// verifiedList lists the snapshots. It fails if the newest one is corrupt, or is older than the recorded progress.
func (s *checkedSnapshots) verifiedList() ([]*raft.SnapshotMeta, error) {
	list, err := s.store.List()
	if err != nil {
		return nil, err
	}

	var index uint64 // stays 0 if there is no snapshot
	if len(list) > 0 {
		index = list[0].Index
		verified, _, err := s.Open(list[0].ID) // the content is in memory, so there is nothing to close
		if err != nil {
			return nil, err
		}
		list[0] = verified // its size excludes the checksum
	}

	if want := s.progress.get().SnapshotIndex; index < want {
		return nil, fmt.Errorf("it lacks the snapshot at entry %d", want)
	}
	return list, nil
}

// Open implements raft.SnapshotStore. It reads the content into memory.
func (s *checkedSnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, r, err := s.store.Open(id)
	if err != nil {
		return nil, nil, err
	}
	defer r.Close()

	raw, err := io.ReadAll(r)
	if err != nil {
		return nil, nil, err
	}

	content, matches := bytes.CutPrefix(raw, metaChecksum(meta))
	if !matches {
		return nil, nil, fmt.Errorf("metadata of snapshot %s: %w", id, datadir.ErrWrongChecksum)
	}
	meta.Size = int64(len(content))
	return meta, io.NopCloser(bytes.NewReader(content)), nil
}

// Create implements raft.SnapshotStore.
func (s *checkedSnapshots) Create(
	version raft.SnapshotVersion, index, term uint64, config raft.Configuration, configIndex uint64, t raft.Transport,
) (raft.SnapshotSink, error) {
	sink, err := s.store.Create(version, index, term, config, configIndex, t)
	if err != nil {
		return nil, err
	}

	meta := raft.SnapshotMeta{
		Version:            version,
		Index:              index,
		Term:               term,
		Configuration:      config,
		ConfigurationIndex: configIndex,
	}
	if _, err := sink.Write(metaChecksum(&meta)); err != nil {
		return nil, errors.Join(err, sink.Cancel())
	}

	commit := sync.OnceValue(func() error { return s.commit(sink, state.RaftPosition{Term: term, Index: index}) })
	return checkedSink{SnapshotSink: sink, commit: commit}, nil
}

// commit completes a snapshot, which replaces the previous one. last is the last entry that it contains.
func (s *checkedSnapshots) commit(sink raft.SnapshotSink, last state.RaftPosition) error {
	// Raft's store does not sync the directory entries of the snapshot's files.
	if err := syncDirs(s.dir); err != nil {
		return errors.Join(err, sink.Cancel())
	}

	s.replacing.Lock()
	err := sink.Close()
	s.replacing.Unlock()
	if err != nil {
		return err
	}

	if err := s.progress.update(func(p *progress) { p.SnapshotIndex = max(p.SnapshotIndex, last.Index) }); err != nil {
		return err
	}

	// Verify the result, because damaged metadata can make the store delete the wrong snapshot.
	return s.reconcileLog()
}

// reconcileLog verifies the newest snapshot, and deletes the entries that it has made stale.
func (s *checkedSnapshots) reconcileLog() error {
	list, err := s.List()
	if err != nil || len(list) == 0 {
		return err
	}

	if err := s.log.dropStaleEntries(state.RaftPosition{Term: list[0].Term, Index: list[0].Index}); err != nil {
		err = fmt.Errorf("delete the entries before Raft's snapshot: %w", err)
		s.onDamage(err)
		return err
	}
	return nil
}

// checkedSink is a snapshot that checkedSnapshots commits.
type checkedSink struct {
	raft.SnapshotSink
	commit func() error
}

// Close implements raft.SnapshotSink. Both the state machine and Raft call it, but only the first call commits.
func (s checkedSink) Close() error { return s.commit() }

// syncDirs syncs a directory and all directories below it. It skips those that disappear meanwhile.
func syncDirs(root string) error {
	return filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return ignoreNotExist(err)
		}
		if !entry.IsDir() {
			return nil
		}
		return ignoreNotExist(datadir.SyncDir(path))
	})
}

func ignoreNotExist(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
