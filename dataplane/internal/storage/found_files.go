package storage

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/partition"
)

// foundFiles are the files that Open finds in partitions/. Which of them are valid is known only once Open has gone
// on to read the WAL. Each recovered replica then claims its file, and the unclaimed files are removed.
type foundFiles struct {
	main      map[partition.ID]*foundFile   // the files under their final names
	receiving map[partition.ID][]*foundFile // the files of snapshots that were being received
	openErrs  map[partition.ID]error        // why a main file could not be opened
	lost      map[partition.ID]uint64       // the generations of lost replicas, whose files are kept
}

type foundFile struct {
	file *partitionfile.File
	meta partitionfile.Meta
}

var errFileMissing = errors.New("the file is missing")

// readFiles opens all files in partitions/, and removes unfinished compactions.
func readFiles(dir string, mapSize int64) (*foundFiles, error) {
	names, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}

	f := &foundFiles{
		main:      map[partition.ID]*foundFile{},
		receiving: map[partition.ID][]*foundFile{},
		openErrs:  map[partition.ID]error{},
		lost:      map[partition.ID]uint64{},
	}
	for _, n := range names {
		path := filepath.Join(dir, n.Name())
		if strings.HasSuffix(path, compactingSuffix) {
			err = os.Remove(path)
		} else {
			err = f.open(path, mapSize)
		}
		if err != nil {
			return nil, errors.Join(err, f.close())
		}
	}
	return f, nil
}

// open opens one file. A corrupt file is not an error: its replica is lost, or its snapshot was not finished.
func (f *foundFiles) open(path string, mapSize int64) error {
	id, receiving, ok := parseFileName(filepath.Base(path))
	if !ok {
		return nil // the file is not a partition's
	}

	opened, err := partitionfile.Open(path, mapSize)
	switch {
	case errors.Is(err, ErrUnsupportedFormat):
		return err
	case errors.Is(err, disk.ErrTransient):
		return fmt.Errorf("%w; the file is not corrupt and its replica is not lost: "+
			"remove the cause and start again", err)
	case err != nil && receiving:
		// The snapshot is unfinished, and removeUnclaimed removes its file.
	case err != nil:
		f.openErrs[id] = err
	case receiving:
		f.receiving[id] = append(f.receiving[id], &foundFile{opened, opened.Meta()})
	default:
		f.main[id] = &foundFile{opened, opened.Meta()}
	}
	return nil
}

// parseFileName returns the partition that a file in partitions/ belongs to. receiving is true
// for the file of a snapshot that was being received.
func parseFileName(name string) (id partition.ID, receiving, ok bool) {
	base, suffix, found := strings.Cut(name, ".db")
	if !found {
		return 0, false, false
	}
	n, err := strconv.ParseUint(base, 10, 32)
	if err != nil {
		return 0, false, false
	}

	id = partition.ID(n)
	isCanonical := partitionPath("", id) == base+".db"
	if !isCanonical {
		return 0, false, false
	}
	if suffix == "" {
		return id, false, true
	}
	return id, true, strings.HasPrefix(suffix, ".") && strings.HasSuffix(suffix, ".receiving")
}

// applied returns the last sequence in the file of a generation; 0 if there is no such file.
func (f *foundFiles) applied(id partition.ID, generation uint64) uint64 {
	if found := f.find(id, generation); found != nil {
		return found.meta.Applied.Sequence
	}
	return 0
}

// find returns the main or received file of a replica's generation, or nil.
func (f *foundFiles) find(id partition.ID, generation uint64) *foundFile {
	if m := f.main[id]; m != nil && m.meta.Generation == generation {
		return m
	}
	for _, r := range f.receiving[id] {
		if r.meta.Generation == generation {
			return r
		}
	}
	return nil
}

// walEnd returns the highest WAL index that a file of this store records.
func (f *foundFiles) walEnd(store partition.StoreID) (end uint64) {
	for _, m := range f.main {
		if m.meta.Store == store {
			end = max(end, m.meta.WALEnd)
		}
	}
	return end
}

// claim syncs and returns the file of a replica, or nil if there is none. It also finishes an installation that a
// crash interrupted: if the WAL contains the installed record, claim gives the received file its final name.
func (f *foundFiles) claim(dir string, meta replicaMeta) (*foundFile, error) {
	found := f.find(meta.partition, meta.generation)
	if found == nil {
		return nil, nil
	}
	if err := found.makeDurable(meta.flushed.Sequence); err != nil {
		return nil, err
	}

	if found == f.main[meta.partition] {
		delete(f.main, meta.partition)
		return found, nil
	}
	if !meta.hasFile {
		return nil, nil // the crash came before the installed record
	}
	if err := f.install(dir, meta.partition, found); err != nil {
		return nil, err
	}
	return found, nil
}

// makeDurable ensures that all of the file's content is on disk. confirmed is the last sequence whose flush the WAL
// records.
func (f *foundFile) makeDurable(confirmed uint64) error {
	// The last transaction of a crashed process may exist only in the page cache.
	if err := f.file.Sync(); err != nil {
		return err
	}

	// Unless the WAL confirms the last flush, its sync may have failed, and another sync would not write its meta page.
	if f.meta.IsUnfinished() || f.meta.Applied.Sequence > confirmed {
		return f.file.RewriteMetaPages()
	}
	return nil
}

// install renames a received file to the partition's path, and closes the earlier file.
func (f *foundFiles) install(dir string, id partition.ID, found *foundFile) error {
	if err := found.file.Rename(partitionPath(dir, id)); err != nil {
		return err
	}
	if err := datadir.SyncDir(dir); err != nil {
		return err
	}

	if old := f.main[id]; old != nil {
		delete(f.main, id)
		if err := old.file.Close(); err != nil {
			return err
		}
	}
	f.receiving[id] = slices.DeleteFunc(f.receiving[id], func(r *foundFile) bool { return r == found })
	return nil
}

// missingReason returns why no file could be claimed for a replica that must have one.
func (f *foundFiles) missingReason(id partition.ID) error {
	if err := f.openErrs[id]; err != nil {
		return err
	}
	if m := f.main[id]; m != nil {
		return fmt.Errorf("the file has generation %d, of another replica", m.meta.Generation)
	}
	return errFileMissing
}

// keepLost keeps the file of a lost replica for inspection. The file may be a received file with an
// installed record in the WAL.
func (f *foundFiles) keepLost(id partition.ID, generation uint64) { f.lost[id] = generation }

// removeUnclaimed removes the files that no replica uses: those of dropped and replaced replicas,
// and of unfinished snapshots.
func (f *foundFiles) removeUnclaimed(dir string, handles map[partition.ID]*partitionHandle, logger *slog.Logger) error {
	if err := f.close(); err != nil {
		return err
	}
	names, err := os.ReadDir(dir)
	if err != nil {
		return err
	}

	for _, n := range names {
		id, receiving, ok := parseFileName(n.Name())
		if !ok {
			continue
		}

		path := filepath.Join(dir, n.Name())
		generation, isLost := f.lost[id]
		isOfLostReplica := isLost && (!receiving || path == receivingPath(dir, id, generation))
		h := handles[id]
		isInUse := !receiving && h != nil && h.fileGeneration != noFile
		if isOfLostReplica || isInUse {
			continue
		}

		logger.Info("removing a partition file that no replica uses", "partition", id.String(), "file", n.Name())
		if err := os.Remove(path); err != nil {
			return err
		}
	}
	return datadir.SyncDir(dir)
}

// close closes the files that were not claimed.
func (f *foundFiles) close() error {
	var errs []error
	for _, m := range f.main {
		errs = append(errs, m.file.Close())
	}
	for _, list := range f.receiving {
		for _, r := range list {
			errs = append(errs, r.file.Close())
		}
	}

	clear(f.main)
	clear(f.receiving)
	return errors.Join(errs...)
}
