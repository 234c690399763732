package storage

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/gofrs/flock"

	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// StoreIdentity identifies the store, node and cluster that a data directory belongs to.
type StoreIdentity struct {
	ClusterID   string // "" until BindCluster
	NodeID      partition.NodeID
	StoreID     partition.StoreID
	Incarnation partition.Incarnation // this process's incarnation, which Open has generated and synced
	HeldPromise time.Duration         // the longest promise that any incarnation may have given
	Settings    partition.Settings    // the cluster's settings; zero until BindCluster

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
		ClusterID:          s.ClusterID,
		NodeID:             s.NodeID,
		StoreID:            s.StoreID,
		Incarnation:        s.Incarnation,
		HeldPromise:        s.HeldPromise,
		Accepted:           s.Accepted,
		AcceptedMapVersion: s.AcceptedMapVersion,
		LaterIncarnations:  slices.Clone(s.LaterIncarnations),
		Settings:           s.Settings,
	}
}

// AcceptIncarnation records durably that the coordinators accepted this incarnation, and the
// version of a map that names the incarnation. The node must not act on that map before AcceptIncarnation has
// returned.
func (e *Engine) AcceptIncarnation(mapVersion uint64) error {
	return e.identity.update(func(s *storeState) error {
		s.Accepted = s.Incarnation
		s.AcceptedMapVersion = mapVersion
		s.LaterIncarnations = nil
		s.IncarnationFloor = 0
		s.VerifiedLogs = nil // the logs may grow from now on
		return nil
	})
}

// AdvanceIncarnation durably ensures that the next incarnation's number exceeds number, the highest one that the
// coordinators know for this store. That is higher than the directory's own if it was restored from an old copy.
func (e *Engine) AdvanceIncarnation(number uint64) error {
	return e.identity.update(func(s *storeState) error {
		s.IncarnationFloor = max(s.IncarnationFloor, number)
		s.VerifiedLogs = nil // the logs of the original may have grown
		return nil
	})
}

// BindCluster records durably that the directory belongs to a cluster, and the cluster's
// settings. For a directory of another cluster the error wraps ErrWrongCluster.
func (e *Engine) BindCluster(id string, settings partition.Settings) error {
	return e.identity.update(func(s *storeState) error {
		if s.ClusterID != "" && s.ClusterID != id {
			return fmt.Errorf("data directory %s %w: its cluster is %q, this one is %q",
				e.options.Dir, ErrWrongCluster, s.ClusterID, id)
		}
		s.ClusterID = id
		s.Settings = settings
		return nil
	})
}

// PersistPromise records durably that this incarnation may give promises of up to d. The recorded
// duration never decreases, because a restarted node must wait out any promise that it may have given (rule L2).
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

// rbacPolicyFile holds the cluster's RBAC policy, as the node last received it.
const rbacPolicyFile = "rbac-policy.json"

// SaveRBACPolicy replaces the stored RBAC policy durably. Storage does not interpret the policy.
func (e *Engine) SaveRBACPolicy(encoded []byte) error {
	content := disk.AppendChecksum(append(make([]byte, 0, len(encoded)+4), encoded...), 0)
	if err := datadir.WriteFileAtomic(filepath.Join(e.options.Dir, rbacPolicyFile), content); err != nil {
		return fmt.Errorf("write the RBAC policy: %w", err)
	}
	return nil
}

// RBACPolicy returns the stored RBAC policy, or nil if there is none. If the policy is damaged, the error
// wraps ErrCorrupt.
func (e *Engine) RBACPolicy() ([]byte, error) {
	path := filepath.Join(e.options.Dir, rbacPolicyFile)
	content, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the RBAC policy: %w", err)
	}
	return disk.VerifyChecksum(content, path)
}

const storeFile = "store.json"

// maxIncarnations limits storeState.LaterIncarnations; the oldest are dropped. A dropped
// incarnation can make the coordinators reject the directory wrongly, but never accept the
// directory wrongly.
const maxIncarnations = 1000

// storeState is the content of store.json.
type storeState struct {
	partition.ClusterVersionMark        // a binary needs this cluster version to read the directory
	ClusterID                    string `json:"cluster_id"`
	// Settings is a copy of the cluster's settings, kept for coordinators that lose their own.
	Settings           partition.Settings      `json:"settings"`
	NodeID             partition.NodeID        `json:"node_id"`
	StoreID            partition.StoreID       `json:"store_id"`
	Incarnation        partition.Incarnation   `json:"incarnation"`
	Accepted           partition.Incarnation   `json:"accepted"`
	AcceptedMapVersion uint64                  `json:"accepted_in"`
	LaterIncarnations  []partition.Incarnation `json:"later_incarnations,omitempty"`
	// IncarnationFloor is a number that the next incarnation's must exceed.
	IncarnationFloor uint64        `json:"incarnation_floor,omitempty"`
	HeldPromise      time.Duration `json:"held_promise_ns"`
	// WALSalt identifies the files of this store's WAL. The salt never leaves the node: a client that knows
	// the salt can write a value that looks like a batch.
	WALSalt uint64 `json:"wal_salt"`
	// WALEnd is the index of a batch that the WAL had reached. A WAL that ends earlier has lost
	// records.
	WALEnd uint64 `json:"wal_end"`
	// VerifiedLogs are the partitions whose logs were verified when the last accepted incarnation stopped cleanly,
	// sorted. WALEnd then covers everything that they acknowledged. The field requires cluster version 3.
	VerifiedLogs []partition.ID `json:"verified_logs,omitempty"`
	// IntactWAL is the result of Engine.HasIntactWAL. The field requires cluster version 3.
	IntactWAL bool `json:"intact_wal,omitzero"`
}

// nextIncarnation generates the incarnation of a process that opens the store.
func (s *storeState) nextIncarnation() {
	if !s.Incarnation.IsZero() && s.Incarnation != s.Accepted {
		s.LaterIncarnations = append(s.LaterIncarnations, s.Incarnation)
		s.LaterIncarnations = s.LaterIncarnations[max(0, len(s.LaterIncarnations)-maxIncarnations):]
	}
	s.Incarnation = partition.Incarnation{
		Number: max(s.Incarnation.Number, s.IncarnationFloor) + 1,
		ID:     partition.IncarnationID(randomID()),
	}
}

// encode returns the content of store.json, with its checksum.
func (s storeState) encode() ([]byte, error) { return datadir.EncodeJSON(s) }

// decodeStoreState accepts only what encode writes. It checks the cluster version before the other fields, because
// another cluster version may have other fields.
func decodeStoreState(b []byte) (storeState, error) {
	var s storeState
	errDecode := datadir.DecodeJSON(b, &s)
	if errors.Is(errDecode, datadir.ErrWrongChecksum) { // the damage may have changed the cluster version
		return s, fmt.Errorf("%w: %w", ErrCorrupt, errDecode)
	}

	if err := json.Unmarshal(b, &s.ClusterVersionMark); err != nil {
		return s, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	switch err := s.Check(); {
	case errors.Is(err, partition.ErrNoClusterVersion):
		return s, fmt.Errorf("%w: %w", ErrCorrupt, err)
	case err != nil:
		return s, fmt.Errorf("%w: %w", ErrUnsupportedFormat, err)
	}

	if errDecode != nil {
		return s, fmt.Errorf("%w: %w", ErrCorrupt, errDecode)
	}
	hasIDs := s.NodeID != "" && s.StoreID != 0
	hasIncarnation := s.Incarnation.Number != 0 && s.Incarnation.ID != 0
	isInRange := len(s.LaterIncarnations) <= maxIncarnations && s.HeldPromise >= 0
	if !hasIDs || !hasIncarnation || !isInRange {
		return s, fmt.Errorf("%w: a field is missing or out of range", ErrCorrupt)
	}

	if encoded, err := s.encode(); err != nil || !bytes.Equal(encoded, b) {
		return s, fmt.Errorf("%w: unknown fields or another layout", ErrCorrupt)
	}
	return s, nil
}

// identityFile reads and writes store.json. It keeps the file's content in memory.
type identityFile struct {
	path           string
	releaseReserve func() bool // see Engine.releaseReserve

	mu    sync.Mutex
	state storeState
}

// readIdentity reads store.json. If there is none, found is false, and the state is that of a new
// store.
func readIdentity(dir string, node partition.NodeID) (f *identityFile, found bool, err error) {
	f = &identityFile{path: filepath.Join(dir, storeFile)}
	switch err := f.read(); {
	case errors.Is(err, os.ErrNotExist):
		f.state = storeState{
			ClusterVersionMark: partition.FirstClusterVersion.Mark(),
			NodeID:             node,
			StoreID:            partition.StoreID(randomID()),
			WALSalt:            randomID(),
		}
		return f, false, nil
	case err != nil:
		return nil, false, err
	case f.state.NodeID != node:
		return nil, false, fmt.Errorf("data directory %s %w: its node is %q, this one is %q",
			dir, ErrWrongNode, f.state.NodeID, node)
	}
	return f, true, nil
}

func (f *identityFile) read() error {
	b, err := os.ReadFile(f.path)
	if err != nil {
		return fmt.Errorf("read store identity: %w", err)
	}
	if f.state, err = decodeStoreState(b); err != nil {
		return fmt.Errorf("store identity %s: %w", f.path, err)
	}
	return nil
}

func (f *identityFile) get() storeState {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.state
}

// update changes the state durably. After an error the file holds the old state or the new one.
func (f *identityFile) update(change func(*storeState) error) error {
	f.mu.Lock()
	defer f.mu.Unlock()

	next := f.state
	next.LaterIncarnations = slices.Clone(f.state.LaterIncarnations)
	if err := change(&next); err != nil {
		return err
	}
	if reflect.DeepEqual(next, f.state) {
		return nil
	}

	b, err := next.encode()
	if err != nil {
		return fmt.Errorf("write store identity: %w", err)
	}
	err = disk.MarkTransient(datadir.WriteFileAtomic(f.path, b))
	for errors.Is(err, disk.ErrTransient) && disk.IsFull(err) && f.releaseReserve() {
		err = disk.MarkTransient(datadir.WriteFileAtomic(f.path, b))
	}
	if err != nil {
		return fmt.Errorf("write store identity: %w", err)
	}

	f.state = next
	return nil
}

// repair compares the file with the state in memory, and rewrites the file if they differ. It returns the number of
// bytes read, and an error that describes the corruption, if any.
func (f *identityFile) repair() (read int64, corruption error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	want, err := f.state.encode()
	if err != nil {
		return 0, err
	}

	b, err := os.ReadFile(f.path)
	switch {
	case err != nil:
		corruption = fmt.Errorf("%s: %w: %w", f.path, ErrCorrupt, err)
	case string(b) != string(want):
		corruption = fmt.Errorf("%s: %w: its content was changed", f.path, ErrCorrupt)
	default:
		return int64(len(b)), nil
	}
	return int64(len(b)), errors.Join(corruption, datadir.WriteFileAtomic(f.path, want))
}

const lockFile = "lock"

// lockDir takes the data directory's lock. It does not wait.
func lockDir(dir string) (*flock.Flock, error) {
	lock := flock.New(filepath.Join(dir, lockFile))
	locked, err := lock.TryLock()
	if err != nil {
		return nil, fmt.Errorf("lock data directory %s: %w", dir, err)
	}
	if !locked {
		return nil, fmt.Errorf("data directory %s is %w: stop that process first, or give this node its own directory",
			dir, ErrLocked)
	}
	return lock, nil
}
