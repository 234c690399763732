package storage

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/gofrs/flock"

	"github.com/holdfast-io/holdfast/dataplane/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// formatVersion is the version of all formats in the data directory. A change that an earlier
// program could not read, or would misread, increments the version.
const formatVersion = 12

const storeFile = "store.json"

// maxIncarnations limits storeState.LaterIncarnations; the oldest are dropped. A dropped
// incarnation can make the coordinators refuse the directory wrongly, but never accept the
// directory wrongly.
const maxIncarnations = 1000

// storeState is the content of store.json.
type storeState struct {
	FormatVersion int    `json:"format_version"`
	ClusterID     string `json:"cluster_id"`
	// Settings are the cluster's. The file keeps the settings for coordinators that lose their own.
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
	// LogSalt identifies the files of this store's log. The salt never leaves the node: a client that knows
	// the salt can write a value that looks like a batch.
	LogSalt uint64 `json:"log_salt"`
	// LogEnd is the index of a batch that the log had reached. A log that ends earlier has lost
	// records.
	LogEnd uint64 `json:"log_end"`
	// Checksum is the CRC-32C of this file with Checksum 0. JSON alone would not show a changed
	// digit.
	Checksum uint32 `json:"checksum"`
}

func (s *storeState) equal(o *storeState) bool {
	a, b := *s, *o
	a.LaterIncarnations, b.LaterIncarnations = nil, nil
	return reflect.DeepEqual(a, b) && slices.Equal(s.LaterIncarnations, o.LaterIncarnations)
}

// nextIncarnation draws the incarnation of a process that opens the store.
func (s *storeState) nextIncarnation() {
	if !s.Incarnation.IsZero() && s.Incarnation != s.Accepted {
		s.LaterIncarnations = append(s.LaterIncarnations, s.Incarnation)
		s.LaterIncarnations = s.LaterIncarnations[max(0, len(s.LaterIncarnations)-maxIncarnations):]
	}
	s.Incarnation = partition.Incarnation{Number: max(s.Incarnation.Number, s.IncarnationFloor) + 1, ID: partition.IncarnationID(randomID())}
}

// encode returns the content of store.json, with its checksum.
func (s storeState) encode() ([]byte, error) {
	s.Checksum = 0
	b, err := json.MarshalIndent(s, "", "  ")
	if err != nil {
		return nil, err
	}
	s.Checksum = disk.Checksum(b)
	b, err = json.MarshalIndent(s, "", "  ")
	return append(b, '\n'), err
}

// decodeStoreState accepts only what encode writes. It checks the format version first, because
// another version may have other fields.
func decodeStoreState(b []byte) (storeState, error) {
	var s storeState
	var version struct {
		FormatVersion int `json:"format_version"`
	}
	if err := json.Unmarshal(b, &version); err != nil {
		return s, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	if version.FormatVersion > formatVersion || version.FormatVersion > 0 && version.FormatVersion < formatVersion {
		return s, fmt.Errorf("%w: it has format version %d, this program knows %d; start the node with an empty directory, and the other nodes fill it", ErrUnsupportedFormat, version.FormatVersion, formatVersion)
	}
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if err := d.Decode(&s); err != nil {
		return s, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	if s.FormatVersion < 1 || s.NodeID == "" || s.StoreID == 0 || s.Incarnation.Number == 0 || s.Incarnation.ID == 0 || len(s.LaterIncarnations) > maxIncarnations || s.HeldPromise < 0 {
		return s, fmt.Errorf("%w: a field is missing or out of range", ErrCorrupt)
	}
	if encoded, err := s.encode(); err != nil || !bytes.Equal(encoded, b) {
		return s, fmt.Errorf("%w: wrong checksum", ErrCorrupt)
	}
	return s, nil
}

// identityFile reads and writes store.json. It keeps the file's content in memory.
type identityFile struct {
	path           string
	releaseReserve func() bool // the function frees the disk reserve, and returns false if there is none

	mu    sync.Mutex
	state storeState
}

// readIdentity reads store.json. If there is none, found is false, and the state is that of a new
// store.
func readIdentity(dir string, node partition.NodeID) (f *identityFile, found bool, err error) {
	f = &identityFile{path: filepath.Join(dir, storeFile)}
	switch err := f.read(); {
	case errors.Is(err, os.ErrNotExist):
		f.state = storeState{FormatVersion: formatVersion, NodeID: node, StoreID: partition.StoreID(randomID()), LogSalt: randomID()}
		return f, false, nil
	case err != nil:
		return nil, false, err
	case f.state.NodeID != node:
		return nil, false, fmt.Errorf("data directory %s %w: its node is %q, this one is %q", dir, ErrWrongNode, f.state.NodeID, node)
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
	if next.equal(&f.state) {
		return nil
	}
	b, err := next.encode()
	if err != nil {
		return fmt.Errorf("write store identity: %w", err)
	}
	err = disk.MarkTransient(disk.WriteFileAtomic(f.path, b))
	for errors.Is(err, disk.ErrTransient) && disk.IsFull(err) && f.releaseReserve() {
		err = disk.MarkTransient(disk.WriteFileAtomic(f.path, b))
	}
	if err != nil {
		return fmt.Errorf("write store identity: %w", err)
	}
	f.state = next
	return nil
}

// repair compares the file with the state in memory, and rewrites the file if both differ. repair
// returns how many bytes it read, and the difference as an error.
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
	return int64(len(b)), errors.Join(corruption, disk.WriteFileAtomic(f.path, want))
}

// lockDir takes the data directory's lock. It does not wait.
func lockDir(dir string) (*flock.Flock, error) {
	lock := flock.New(filepath.Join(dir, "lock"))
	locked, err := lock.TryLock()
	if err != nil {
		return nil, fmt.Errorf("lock data directory %s: %w", dir, err)
	}
	if !locked {
		return nil, fmt.Errorf("data directory %s is %w: stop that process first, or give this node its own directory", dir, ErrLocked)
	}
	return lock, nil
}
