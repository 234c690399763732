package storage

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// StoreIdentity says which store, node and cluster a data directory belongs to.
type StoreIdentity struct {
	ClusterID   string // the ID is "" until BindCluster
	NodeID      partition.NodeID
	StoreID     partition.StoreID
	Incarnation partition.Incarnation // Open has drawn and synced the incarnation of this process
	HeldPromise time.Duration         // the longest promise that any incarnation may have given
	Settings    partition.Settings    // the cluster's settings are zero until BindCluster

	// Accepted is the last incarnation of this store that the coordinators accepted; zero if
	// none.
	Accepted partition.Incarnation
	// AcceptedMapVersion is the version of a map that names Accepted.
	AcceptedMapVersion uint64
	// LaterIncarnations are those between Accepted and Incarnation, oldest first, at most 1,000.
	LaterIncarnations []partition.Incarnation
}

// Identity returns the directory's identity.
func (e *Engine) Identity() StoreIdentity {
	s := e.identity.get()
	return StoreIdentity{
		ClusterID: s.ClusterID, NodeID: s.NodeID, StoreID: s.StoreID, Incarnation: s.Incarnation, HeldPromise: s.HeldPromise,
		Accepted: s.Accepted, AcceptedMapVersion: s.AcceptedMapVersion, LaterIncarnations: slices.Clone(s.LaterIncarnations),
		Settings: s.Settings,
	}
}

// AcceptIncarnation records durably that the coordinators accepted this incarnation, and the
// version of a map that names the incarnation. The node must not act on that map before AcceptIncarnation has
// returned.
func (e *Engine) AcceptIncarnation(mapVersion uint64) error {
	return e.identity.update(func(s *storeState) error {
		s.Accepted, s.AcceptedMapVersion, s.LaterIncarnations, s.IncarnationFloor = s.Incarnation, mapVersion, nil, 0
		return nil
	})
}

// AdvanceIncarnation makes the next incarnation's number greater than number, durably. number is
// the highest that the coordinators know of this store. number exceeds the directory's own number if
// the directory was restored from an old copy.
func (e *Engine) AdvanceIncarnation(number uint64) error {
	return e.identity.update(func(s *storeState) error {
		s.IncarnationFloor = max(s.IncarnationFloor, number)
		return nil
	})
}

// BindCluster records durably that the directory belongs to a cluster, and the cluster's
// settings. For a directory of another cluster the error wraps ErrWrongCluster.
func (e *Engine) BindCluster(id string, settings partition.Settings) error {
	return e.identity.update(func(s *storeState) error {
		if s.ClusterID != "" && s.ClusterID != id {
			return fmt.Errorf("data directory %s %w: its cluster is %q, this one is %q", e.options.Dir, ErrWrongCluster, s.ClusterID, id)
		}
		s.ClusterID, s.Settings = id, settings
		return nil
	})
}

// Fork gives data directories another cluster ID, durably. It returns the cluster's settings. No process
// may use the directories, and all must belong to one cluster; after an interrupted call, some may have the new ID.
// Otherwise Fork changes nothing.
func Fork(clusterID string, dirs []string) (settings partition.Settings, err error) {
	var files []*identityFile
	from := ""
	for _, dir := range dirs {
		if _, err := os.Stat(filepath.Join(dir, storeFile)); err != nil { // the check comes before lockDir creates a file
			return settings, fmt.Errorf("%s is not the data directory of a node; leave out those of coordinators: %w", dir, err)
		}
		lock, err := lockDir(dir)
		if errors.Is(err, ErrLocked) {
			return settings, fmt.Errorf("data directory %s is %w: fork only a copy, before its node starts", dir, ErrLocked)
		}
		if err != nil {
			return settings, err
		}
		defer lock.Unlock() //nolint:errcheck // the lock ends with the process at the latest
		f := &identityFile{path: filepath.Join(dir, storeFile), releaseReserve: func() bool { return false }}
		if err := f.read(); err != nil {
			return settings, err
		}
		switch id := f.state.ClusterID; {
		case id == "":
			return settings, fmt.Errorf("data directory %s has never joined a cluster: leave it out", dir)
		case id == clusterID:
		case from == "" || from == id:
			from = id
		default:
			return settings, fmt.Errorf("data directory %s %w: its cluster is %q, that of the others is %q", dir, ErrWrongCluster, id, from)
		}
		files, settings = append(files, f), f.state.Settings
	}
	if from == "" {
		return settings, fmt.Errorf("the directories belong to cluster %q already: either they are forked, or this is the original's ID", clusterID)
	}
	for _, f := range files {
		if err := f.update(func(s *storeState) error { s.ClusterID = clusterID; return nil }); err != nil {
			return settings, err
		}
	}
	return settings, nil
}

// PersistPromise records durably that this incarnation may give promises of up to d. The recorded
// duration never decreases (rule L2).
func (e *Engine) PersistPromise(d time.Duration) error {
	return e.identity.update(func(s *storeState) error {
		s.HeldPromise = max(s.HeldPromise, d)
		return nil
	})
}

// randomID returns a random number that is not 0.
func randomID() uint64 {
	var b [8]byte
	for {
		_, _ = rand.Read(b[:]) // crypto/rand.Read never fails
		if id := binary.LittleEndian.Uint64(b[:]); id != 0 {
			return id
		}
	}
}

// accessFile has the cluster's users, tokens and roles, as the node last received them.
const accessFile = "access.json"

// SaveAccessTable replaces the stored access table durably. Storage does not interpret the table.
func (e *Engine) SaveAccessTable(encoded []byte) error {
	content := disk.AppendChecksum(append(make([]byte, 0, len(encoded)+4), encoded...), 0)
	if err := disk.WriteFileAtomic(filepath.Join(e.options.Dir, accessFile), content); err != nil {
		return fmt.Errorf("write the access table: %w", err)
	}
	return nil
}

// AccessTable returns the stored access table, or nil if there is none. If the table is damaged, the error
// wraps ErrCorrupt.
func (e *Engine) AccessTable() ([]byte, error) {
	path := filepath.Join(e.options.Dir, accessFile)
	content, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the access table: %w", err)
	}
	return disk.VerifyChecksum(content, path)
}
