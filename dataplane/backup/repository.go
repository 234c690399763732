// Package backup keeps backups of a cluster in a directory or in S3. Package capture reads the cluster at one
// point in time. This package stores what capture delivers, reads it again, and deletes it. The holdfast command
// calls it, and so does the node that makes the scheduled backups.
//
// The package never writes to a cluster: package restore does. DESIGN.md describes the format.
//
// This package is not a supported API: it may change in any release.
package backup

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"time"
)

// Bucket is a directory or a prefix in S3: see package bucket. Each name includes a directory, as in "objects/a".
// The methods are safe for concurrent use. They return soon after ctx is done. Their errors name the file.
type Bucket interface {
	// Put stores a file, durably and as a whole. It replaces a file of that name.
	Put(ctx context.Context, name string, data []byte) error
	// Upload is like Put, for a file that need not fit in memory.
	Upload(ctx context.Context, name string, data io.ReaderAt, size int64) error
	// Get returns size bytes of a file from an offset on. The error wraps fs.ErrNotExist if the file is missing,
	// and io.ErrUnexpectedEOF if it is too short.
	Get(ctx context.Context, name string, offset, size int64) ([]byte, error)
	// List returns the files and subdirectories of a directory by their names. A missing directory is empty.
	List(ctx context.Context, dir string) (map[string]File, error)
	// ListAfter returns the first files, at any depth, whose names have a prefix and sort after a given one. They are
	// sorted, and fewer than limit only if there are no more.
	ListAfter(ctx context.Context, prefix, after string, limit int) ([]NamedFile, error)
	// Delete removes a file, if it exists.
	Delete(ctx context.Context, name string) error
}

// File describes a file of a Bucket.
type File struct {
	Size     int64 // in bytes
	Modified time.Time
}

// NamedFile is a File with its name.
type NamedFile struct {
	Name string
	File
}

// The directories and the suffixes of a repository's files. Other files are never read or deleted.
const (
	backupsDir     = "backups/"
	objectsDir     = "objects/"
	manifestSuffix = ".json.gz"
	pendingSuffix  = ".pending"  // announces a backup that is being made
	claimSuffix    = ".claim"    // marks objects as garbage unless a manifest refers to them
	pinSuffix      = ".pin"      // protects a backup until an operator unpins it
	readerSuffix   = ".reader"   // protects a backup while it is being read
	archivedSuffix = ".archived" // turns a base backup into an ordinary one, which holds no change files
	objectSuffix   = ".blocks"
	// PartialSuffix follows the name of a file while a Bucket writes it.
	PartialSuffix = ".partial"
)

// A backup that is being made renews its pending file every pendingInterval. After pendingTimeout, the backup
// counts as abandoned.
const (
	pendingInterval = time.Minute
	pendingTimeout  = 10 * time.Minute
)

// The errors of a Repository wrap one of these, or an error of the Bucket or of package capture.
var (
	ErrNotFound = errors.New("there is no such backup")
	ErrExists   = errors.New("a backup with this name already exists")
	ErrCorrupt  = errors.New("the backup is damaged")
)

// Repository is the set of backups in one Bucket. Several processes may use a repository at the same time.
type Repository struct {
	Bucket Bucket
	Keys   Keys

	manifestMemory int // a node may hold this many bytes of a manifest's JSON; 0 means maxManifestBytes
	// summaries, unless it is nil, caches the manifests for a node that lists the same backups again and again. Calls of
	// List must then not overlap.
	summaries map[NamedFile]Summary
}

func (r Repository) manifestLimit() int { return cmp.Or(r.manifestMemory, maxManifestBytes) }

func manifestPath(name string) string { return backupsDir + name + manifestSuffix }
func archivedPath(name string) string { return backupsDir + name + archivedSuffix }

// randomSuffix returns the part of a file's name that makes it unique. Its form must match transientFile.
func randomSuffix() string { return rand.Text()[:10] }

// backupNames returns the names of the manifests among some files, the newest first.
func backupNames(files map[string]File) (names []string) {
	newestFirst := func(a, b string) int {
		return cmp.Or(files[b].Modified.Compare(files[a].Modified), cmp.Compare(b, a))
	}
	for _, path := range slices.SortedFunc(maps.Keys(files), newestFirst) {
		if name, isManifest := strings.CutSuffix(strings.TrimPrefix(path, backupsDir), manifestSuffix); isManifest {
			names = append(names, name)
		}
	}
	return names
}

// Open reads the manifest of a backup.
func (r Repository) Open(ctx context.Context, name string) (*Manifest, error) {
	files, err := r.Bucket.List(ctx, backupsDir)
	if err != nil {
		return nil, err
	}
	m, err := r.open(ctx, files, name)
	if err != nil {
		return nil, err
	}

	if err := m.Check(); err != nil {
		return nil, fmt.Errorf("backup %s: %w", name, err)
	}
	return m, nil
}

// open reads a manifest, given the listing of backupsDir. Unlike Open, it accepts a cluster version that this binary
// does not know, in which case only the manifest's summary and objects are set.
func (r Repository) open(ctx context.Context, files map[string]File, name string) (*Manifest, error) {
	file, exists := files[manifestPath(name)]
	if !exists {
		return nil, fmt.Errorf("%q: %w; holdfast backup list shows the names", name, ErrNotFound)
	}
	if limit := r.manifestLimit(); file.Size > int64(limit) && limit < maxManifestBytes {
		return nil, fmt.Errorf("backup %s: %w", name, errManifestMemory)
	}

	data, err := r.Bucket.Get(ctx, manifestPath(name), 0, min(file.Size, maxManifestBytes))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%q: %w", name, ErrNotFound)
	}
	if err != nil {
		return nil, err
	}

	m, err := r.Keys.openManifest(name, data, r.manifestLimit())
	if errors.Is(err, ErrCorrupt) {
		return nil, fmt.Errorf("backup %s: %w; put back a good copy of %s, or run holdfast backup delete URL %[1]s",
			name, err, manifestPath(name))
	}
	if err != nil {
		return nil, fmt.Errorf("backup %s: %w", name, err)
	}

	m.Name = name
	m.applyMarkers(files)
	return m, nil
}

// applyMarkers adds what the empty files beside a manifest say about its backup.
func (s *Summary) applyMarkers(files map[string]File) {
	_, s.IsPinned = files[pinPath(s.Name)]
	if _, isArchived := files[archivedPath(s.Name)]; isArchived {
		s.Chain = ""
		s.Position = 0
	}
}

// checkKeys returns ErrKey if the keys open no backup, and some backup needs other keys.
func (r Repository) checkKeys(ctx context.Context, files map[string]File) (errKey error) {
	for _, name := range backupNames(files) {
		switch _, err := r.open(ctx, files, name); {
		case err == nil:
			return nil
		case errors.Is(err, ErrKey):
			errKey = err
		default: // a manifest that is unreadable for another reason reveals nothing about the keys
		}
	}
	return errKey
}

// List returns the summaries of all backups, the oldest first. If some manifests cannot be read, List returns
// the others and an error.
func (r Repository) List(ctx context.Context) (all []Summary, err error) {
	files, err := r.Bucket.List(ctx, backupsDir)
	if err != nil {
		return nil, err
	}

	maps.DeleteFunc(r.summaries, func(known NamedFile, _ Summary) bool { return files[known.Name] != known.File })
	for _, name := range backupNames(files) {
		switch summary, errOpen := r.summary(ctx, files, name); {
		case errors.Is(errOpen, ErrNotFound): // the backup was deleted after the listing
		case errOpen != nil:
			err = errors.Join(err, errOpen)
		default:
			all = append(all, summary)
		}
	}
	slices.SortFunc(all, func(a, b Summary) int { return a.Time.Compare(b.Time) })
	return all, err
}

// summary is like open, but does not read a manifest whose summary is cached.
func (r Repository) summary(ctx context.Context, files map[string]File, name string) (Summary, error) {
	file := NamedFile{manifestPath(name), files[manifestPath(name)]}
	if summary, isCached := r.summaries[file]; isCached {
		summary.applyMarkers(files)
		return summary, nil
	}

	m, err := r.open(ctx, files, name)
	if err != nil {
		return Summary{}, err
	}
	if r.summaries != nil {
		r.summaries[file] = m.Summary
	}
	return m.Summary, nil
}
