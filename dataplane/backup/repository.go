// Package backup keeps backups of a cluster in a directory or in S3. Package capture reads the cluster at one
// point in time. This package stores what capture delivers, reads it again, and deletes it. The holdfast command
// calls it, and so does the node that makes the scheduled backups.
//
// The package never writes to a cluster: package restore does. DESIGN.md has the format.
//
// This package is not a supported API: it may change in any release.
package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// Bucket is a directory or a prefix in S3: see package bucket. A name has one directory, as in "objects/a".
// The methods are safe for concurrent use. They return soon after ctx is done. Their errors name the file.
type Bucket interface {
	// Put stores a file, durably and as a whole. It replaces a file of that name.
	Put(ctx context.Context, name string, data []byte) error
	// Get returns size bytes of a file from an offset on. The error wraps fs.ErrNotExist if the file is missing,
	// and io.ErrUnexpectedEOF if it is too short.
	Get(ctx context.Context, name string, offset, size int64) ([]byte, error)
	// List returns the files of a directory by their names. A missing directory has no files.
	List(ctx context.Context, dir string) (map[string]File, error)
	// Delete removes a file, if it exists.
	Delete(ctx context.Context, name string) error
}

// File describes a file of a Bucket.
type File struct {
	Size     int64 // in bytes
	Modified time.Time
}

// The directories and the suffixes of a repository's files. Other files are never read or deleted.
const (
	backupsDir     = "backups/"
	objectsDir     = "objects/"
	manifestSuffix = ".json.gz"
	pendingSuffix  = ".pending"
	pinSuffix      = ".pin"
	readerSuffix   = ".reader"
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
	ErrExists   = errors.New("a backup of this name exists")
	ErrCorrupt  = errors.New("the backup is damaged")
)

// Repository is the backups in one Bucket. Several processes may use a repository at the same time.
type Repository struct {
	Bucket Bucket
	Keys   Keys
}

func manifestPath(name string) string { return backupsDir + name + manifestSuffix }

// backupNames returns the names of the manifests among some files, the newest first.
func backupNames(files map[string]File) (names []string) {
	for _, path := range slices.SortedFunc(maps.Keys(files), func(a, b string) int {
		return cmp.Or(files[b].Modified.Compare(files[a].Modified), cmp.Compare(b, a))
	}) {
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
		if m.ClusterVersion < partition.FirstClusterVersion {
			return nil, fmt.Errorf("backup %s: only the old binary can restore it: %w", name, err)
		}
		return nil, fmt.Errorf("backup %s: %w", name, err)
	}
	return m, nil
}

// open returns a manifest, or only its outline if this binary does not know its cluster version.
func (r Repository) open(ctx context.Context, files map[string]File, name string) (*Manifest, error) {
	file, exists := files[manifestPath(name)]
	if !exists {
		return nil, fmt.Errorf("%q: %w; holdfast backup list shows the names", name, ErrNotFound)
	}
	data, err := r.Bucket.Get(ctx, manifestPath(name), 0, min(file.Size, maxManifestBytes))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%q: %w", name, ErrNotFound)
	} else if err != nil {
		return nil, err
	}
	m, err := r.Keys.openManifest(name, data)
	if errors.Is(err, ErrCorrupt) {
		return nil, fmt.Errorf("backup %s: %w; put back a good copy of %s, or run holdfast backup delete URL %[1]s", name, err, manifestPath(name))
	} else if err != nil {
		return nil, fmt.Errorf("backup %s: %w", name, err)
	}
	m.Name = name
	_, m.IsPinned = files[pinPath(name)]
	return m, nil
}

// checkKeys returns ErrKey if the keys open no backup, and some backup needs other keys.
func (r Repository) checkKeys(ctx context.Context, files map[string]File) (errKey error) {
	for _, name := range backupNames(files) {
		switch _, err := r.open(ctx, files, name); {
		case err == nil:
			return nil
		case errors.Is(err, ErrKey):
			errKey = err
		}
	}
	return errKey
}

// List returns the summaries of all backups, the oldest first. If some manifests cannot be read, List returns
// the others and an error.
func (r Repository) List(ctx context.Context) (all []Summary, err error) {
	files, err := r.Bucket.List(ctx, backupsDir)
	for _, name := range backupNames(files) {
		if m, errOpen := r.open(ctx, files, name); errOpen == nil {
			all = append(all, m.Summary)
		} else if !errors.Is(errOpen, ErrNotFound) {
			err = errors.Join(err, errOpen)
		}
	}
	slices.SortFunc(all, func(a, b Summary) int { return a.Time.Compare(b.Time) })
	return all, err
}

// Deletion is the result of Delete.
type Deletion struct {
	FreedBytes int64 `json:"freed_bytes"`
	// IsPostponed means that objects were kept because another backup is being made, which may need them.
	// The next Delete removes them.
	IsPostponed bool `json:"postponed"`
}

// Delete deletes backups, also damaged ones. Then it removes all objects that no manifest names. If one of the
// names is unknown or protected, or the keys match no backup, Delete changes nothing. If another manifest cannot be
// read, Delete keeps the objects that it may name, does the rest, and returns an error.
func (r Repository) Delete(ctx context.Context, names ...string) (Deletion, error) {
	files, err := r.Bucket.List(ctx, backupsDir)
	if err != nil {
		return Deletion{}, err
	}
	for _, name := range names {
		if _, exists := files[manifestPath(name)]; !exists {
			return Deletion{}, fmt.Errorf("%q: %w; nothing was deleted", name, ErrNotFound)
		}
		if err := checkUnprotected(files, name, pendingTimeout); err != nil {
			return Deletion{}, fmt.Errorf("%w; nothing was deleted", err)
		}
	}
	if err := r.checkKeys(ctx, files); err != nil {
		return Deletion{}, fmt.Errorf("%w; nothing was deleted", err)
	}
	for _, name := range names {
		if err := r.deleteManifest(ctx, files, name); err != nil {
			return Deletion{}, err
		}
	}
	return r.removeUnused(ctx)
}

// removeUnused removes the objects that no manifest names. DESIGN.md explains the order of the steps.
func (r Repository) removeUnused(ctx context.Context) (d Deletion, err error) {
	unused, err := r.Bucket.List(ctx, objectsDir)
	if err != nil {
		return d, err
	}
	before, err := r.Bucket.List(ctx, backupsDir)
	if err != nil {
		return d, err
	}
	if isBusy := addLeftovers(unused, before); isBusy {
		return Deletion{IsPostponed: true}, nil
	}
	var errUnread error
	for _, name := range backupNames(before) {
		m, err := r.open(ctx, before, name)
		if errors.Is(err, ErrNotFound) {
			return Deletion{IsPostponed: true}, nil
		} else if err != nil {
			errUnread = fmt.Errorf("the deletion has kept the objects that an unreadable backup may need: %w", err)
			maps.DeleteFunc(unused, func(path string, file File) bool { return !isLater(path, file, before[manifestPath(name)]) })
			continue
		}
		for _, o := range m.Objects {
			delete(unused, o.path())
		}
	}
	after, err := r.Bucket.List(ctx, backupsDir)
	if err != nil || !maps.EqualFunc(before, after, func(a, b File) bool { return a.Modified.Equal(b.Modified) }) {
		return Deletion{IsPostponed: true}, err
	}
	for path, file := range unused {
		if !strings.HasSuffix(strings.TrimSuffix(path, PartialSuffix), objectSuffix) && !strings.HasPrefix(path, backupsDir) {
			continue
		}
		if err := r.Bucket.Delete(ctx, path); err != nil {
			return d, err
		}
		d.FreedBytes += file.Size
	}
	return d, errUnread
}

// addLeftovers adds the files beside the manifests that have expired to unused. It reports whether a process
// may need objects that no manifest names.
func addLeftovers(unused, files map[string]File) (isBusy bool) {
	for path, file := range files {
		age := time.Since(file.Modified)
		whole, isPartial := strings.CutSuffix(path, PartialSuffix)
		protected := protectedBy(whole)
		_, hasManifest := files[manifestPath(protected)]
		isMarker := protected != "" || strings.HasSuffix(whole, pendingSuffix)
		hasExpired := false
		switch {
		case isPartial:
			hasExpired = age >= pendingTimeout && (isMarker || strings.HasSuffix(whole, manifestSuffix))
		case protected != "" && hasManifest:
			hasExpired = age >= readerGrace && strings.HasSuffix(path, readerSuffix)
		case isMarker:
			hasExpired = age >= pendingTimeout
			isBusy = isBusy || !hasExpired
		}
		if hasExpired {
			unused[path] = file
		}
	}
	return isBusy
}

// isLater reports whether an object was made after a manifest, which then cannot name it. The object's name must
// say so too, because the files of a copied directory have their times in any order.
func isLater(path string, object, manifest File) bool {
	name := strings.TrimPrefix(path, objectsDir)
	planned, err := time.Parse(nameLayout, name[:min(len(name), len(nameLayout))])
	return err == nil && planned.After(manifest.Modified) && object.Modified.After(manifest.Modified)
}
