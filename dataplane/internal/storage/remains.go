package storage

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/gofrs/flock"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/wal"
	"github.com/holdfast-io/holdfast/partition"
)

// Remains reads the data directory of a stopped node for package salvage. It tolerates damage, and never writes.
type Remains struct {
	Dir string
	// ClusterID, Store and Settings are zero if store.json is damaged or missing.
	ClusterID string
	Store     partition.StoreID
	Settings  partition.Settings
	WALBytes  int64

	lock     *flock.Flock
	wal      wal.Options
	walEnd   uint64            // a batch that the WAL had reached, according to store.json
	walPaths map[uint64]string // the paths of the WAL segments, by the index of their first batch
	files    []remainingFile
}

// unknownStore is Remains.Store if store.json is damaged or missing.
const unknownStore partition.StoreID = 0

// remainingFile is a partition file in partitions/ or in the quarantine.
type remainingFile struct {
	path                       string
	partition                  partition.ID
	generation                 uint64 // the generation in the name of a quarantined file; otherwise 0
	isQuarantined, isReceiving bool
}

// Copy is what remains of one generation of a replica.
type Copy struct {
	Lineage       uint32
	Configuration *partition.Configuration // the last one that the copy is known to have adopted, or nil
	Mark          partition.Mark           // whether the copy was known to be corrupt
	Flushed       entry.Position
	// Runs contains the entries in the WAL, including replaced ones. Within a run, no record is missing.
	Runs [][]*entry.Entry
	// HasEnd means that no record is missing after the copy's last entry.
	HasEnd        bool
	IsQuarantined bool
	States        []*partitionfile.SalvagedState

	generation uint64 // 0 if it is unknown
	isInRun    bool   // the next entry continues the last of Runs
}

// OpenRemains locks a data directory, and lists its files.
func OpenRemains(dir string) (*Remains, error) {
	s, err := readRemainingIdentity(filepath.Join(dir, storeFile))
	if err != nil {
		return nil, err
	}

	r := &Remains{
		Dir:       dir,
		ClusterID: s.ClusterID,
		Store:     s.StoreID,
		Settings:  s.Settings,
		walEnd:    s.WALEnd,
		wal:       (&Options{Dir: dir}).walOptions(s.WALSalt),
		lock:      flock.New(filepath.Join(dir, lockFile), flock.SetFlag(os.O_RDONLY)),
	}
	switch isLocked, err := r.lock.TryRLock(); {
	case errors.Is(err, os.ErrNotExist): // a running node would have created the lock file
	case err != nil:
		return nil, fmt.Errorf("lock data directory %s: %w", dir, err)
	case !isLocked:
		return nil, fmt.Errorf("data directory %s is %w: stop its node first", dir, ErrLocked)
	}

	if err := r.list(); err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}

var checksumField = regexp.MustCompile(`"checksum": \d+`)

// readRemainingIdentity reads store.json, and returns the zero state if the file is damaged or missing. It verifies
// the checksum first, because a single flipped bit could otherwise pass for an unsupported cluster version.
func readRemainingIdentity(path string) (storeState, error) {
	b, err := os.ReadFile(path)
	if errors.Is(err, os.ErrPermission) {
		return storeState{}, err
	}
	// After any other error, b is incomplete and fails the checksum.

	// The checksum covers the file with its checksum field set to 0.
	covered := checksumField.ReplaceAll(bytes.TrimSuffix(b, []byte("\n")), []byte(`"checksum": 0`))
	sum := disk.Checksum(covered)
	if string(checksumField.Find(b)) != fmt.Sprintf(`"checksum": %d`, sum) {
		return storeState{}, nil
	}

	s, err := decodeStoreState(b)
	switch {
	case errors.Is(err, ErrUnsupportedFormat):
		return s, fmt.Errorf("store identity %s: %w", path, err)
	case err != nil:
		return storeState{}, nil
	}
	return s, nil
}

// Close releases the directory's lock.
func (r *Remains) Close() error { return r.lock.Unlock() }

func ignoreMissing(err error) error {
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return err
}

// list finds the partition files and the WAL segments.
func (r *Remains) list() error {
	paths, walErr := wal.Paths(r.wal)
	quarantined, quarantineErr := os.ReadDir(filepath.Join(r.Dir, QuarantineDir))
	current, currentErr := os.ReadDir(filepath.Join(r.Dir, partitionsDirName))
	if err := errors.Join(ignoreMissing(walErr), ignoreMissing(quarantineErr), ignoreMissing(currentErr)); err != nil {
		return err
	}

	r.walPaths = paths
	for _, n := range quarantined {
		r.addQuarantined(n.Name())
	}
	for _, n := range current {
		if id, isReceiving, ok := parseFileName(n.Name()); ok {
			path := filepath.Join(r.Dir, partitionsDirName, n.Name())
			r.files = append(r.files, remainingFile{path: path, partition: id, isReceiving: isReceiving})
		}
	}

	for _, path := range r.walPaths {
		info, err := os.Stat(path)
		if err != nil {
			return err
		}
		r.WALBytes += info.Size()
	}

	if r.Store == unknownStore && len(r.walPaths)+len(r.files) == 0 {
		return fmt.Errorf("%s is not the data directory of a node: it has no WAL and no partition file", r.Dir)
	}
	return nil
}

// addQuarantined adds a file of the quarantine. A segment counts only if the WAL itself lacks it.
func (r *Remains) addQuarantined(name string) {
	path := filepath.Join(r.Dir, QuarantineDir, name)
	if id, generation, ok := parseQuarantineName(quarantineFormat, name); ok {
		r.files = append(r.files, remainingFile{path: path, partition: id, generation: generation, isQuarantined: true})
		return
	}
	if _, first, ok := parseQuarantineName(quarantineWALFormat, name); ok && r.walPaths[first] == "" {
		r.walPaths[first] = path
	}
}

// pathReader reopens its file for each read, so that thousands of partitions do not exhaust the file descriptors.
type pathReader string

func (p pathReader) ReadAt(b []byte, offset int64) (int, error) {
	file, err := os.Open(string(p))
	if err != nil {
		return 0, err
	}
	defer file.Close()
	return file.ReadAt(b, offset)
}

// states returns the states in the file, unless the file belongs to another store or partition.
func (f *remainingFile) states(store partition.StoreID) ([]*partitionfile.SalvagedState, error) {
	file, err := os.Open(f.path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	size, err := file.Seek(0, io.SeekEnd)
	if err != nil {
		return nil, err
	}

	states, err := partitionfile.Salvage(pathReader(f.path), size)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", f.path, err)
	}
	return slices.DeleteFunc(states, func(s *partitionfile.SalvagedState) bool {
		if !s.HasMeta {
			return f.isReceiving // the snapshot is unfinished
		}
		isOfOtherStore := store != unknownStore && s.Meta.Store != store
		return s.Meta.Partition != f.partition || isOfOtherStore
	}), nil
}

// Copies returns the copies of the wanted partitions, the oldest first. Their log entries are in memory.
func (r *Remains) Copies(isWanted func(partition.ID) bool) (map[partition.ID][]*Copy, error) {
	p := remainsReplay{isWanted: isWanted, copies: map[partition.ID][]*Copy{}, unlogged: map[partition.ID][]*Copy{}}
	knownWALEnd := r.walEnd
	for _, f := range r.files {
		states, err := f.states(r.Store)
		if err != nil {
			return nil, err
		}
		for _, s := range states {
			knownWALEnd = max(knownWALEnd, s.Meta.WALEnd)
		}
		if isWanted(f.partition) && len(states) > 0 {
			p.addFile(f, states)
		}
	}

	hasEnd, err := wal.Salvage(r.wal, r.walPaths, knownWALEnd, p.applyBatch)
	if !hasEnd {
		p.noteGap()
	}
	p.prependUnlogged()
	return p.copies, err
}
