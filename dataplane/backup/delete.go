package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"regexp"
	"strings"
	"time"
)

// An object that no manifest names may belong to a backup that is being copied in. It is garbage only if it is covered
// by a claim, a file that a process stores before it creates or deletes a backup. Otherwise the object is an orphan.

// Deletion is the result of a deletion.
type Deletion struct {
	FreedBytes int64 `json:"freed_bytes"`
	// ChangeBytes is the part of FreedBytes that was in change files, whose points can no longer be restored.
	ChangeBytes int64 `json:"change_bytes"`
	// IsPostponed means that objects were kept because another backup is being made, which may need them.
	// The next Delete removes them.
	IsPostponed bool `json:"postponed"`
	// Orphans counts the objects that were kept although no manifest names them, because no claim covers them.
	Orphans int `json:"orphans"`
	// KeptBytes is the size of the orphans, plus that of the garbage that was kept because the orphans' backup may
	// refer to it.
	KeptBytes int64 `json:"kept_bytes"`
}

// Delete deletes backups, even damaged ones, and then removes the garbage of all deleted and failed backups. If one of
// the names is unknown or protected, or the keys match no backup, Delete changes nothing. If another manifest cannot be
// read, Delete keeps the objects that it may refer to, does the rest, and returns an error.
func (r Repository) Delete(ctx context.Context, names ...string) (Deletion, error) {
	return (&sweep{Repository: r}).deleteAll(ctx, names)
}

// DeleteWithOrphans is like Delete, but also removes orphans. The caller must be sure that no backup is being copied
// into the repository.
func (r Repository) DeleteWithOrphans(ctx context.Context, names ...string) (Deletion, error) {
	return (&sweep{Repository: r, removesOrphans: true}).deleteAll(ctx, names)
}

// sweep is the state of one deletion. It is the only code that removes the files of other processes.
type sweep struct {
	Repository
	clusterID      string // the sweep uses only the claims of this cluster; "" means all
	removesOrphans bool
	claims         []*claim // the claims of this deletion; run adds the stored ones

	keepsChangesFor time.Duration     // see Retention.RecentChanges
	oldestBases     map[string]Cursor // the oldest remaining base backup of each chain
}

func (s *sweep) deleteAll(ctx context.Context, names []string) (Deletion, error) {
	files, err := s.Bucket.List(ctx, backupsDir)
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
	if err := s.checkKeys(ctx, files); err != nil {
		return Deletion{}, fmt.Errorf("%w; nothing was deleted", err)
	}

	for _, name := range names {
		if err := s.deleteByName(ctx, files, name); err != nil {
			return Deletion{}, err
		}
	}
	return s.run(ctx)
}

func (s *sweep) deleteByName(ctx context.Context, files map[string]File, name string) error {
	m, err := s.open(ctx, files, name)
	if err != nil {
		// The objects of an unreadable manifest are unknown, so they get no claim and become orphans.
		return s.deleteManifest(ctx, files, name)
	}
	return s.deleteBackup(ctx, files, deletionClaim(m))
}

// deleteBackup stores a claim, and deletes its manifest. Because a deletion must work on a full disk, it tolerates a
// failure to store the claim. This sweep still knows the claim, and only a later one would find orphans.
func (s *sweep) deleteBackup(ctx context.Context, files map[string]File, c *claim) error {
	errClaim := c.store(ctx, s.Bucket)
	if err := s.deleteManifest(ctx, files, c.Name); err != nil {
		return err
	}
	if errClaim != nil {
		_ = c.store(ctx, s.Bucket) // try once more, because deleting the manifest has freed some space
	}
	s.claims = append(s.claims, c)
	return nil
}

// run removes the garbage. It lists the objects before it looks for running backups, so that the backup of any listed
// object is either seen as running or has ended. A backup that begins later adds only objects that are not listed.
func (s *sweep) run(ctx context.Context) (Deletion, error) {
	began := time.Now()

	// The listing begins with all objects, and excludeNamed below reduces it to those that no manifest refers to.
	unnamed, err := s.Bucket.List(ctx, objectsDir)
	if err != nil {
		return Deletion{}, err
	}
	before, err := s.Bucket.List(ctx, backupsDir)
	if err != nil {
		return Deletion{}, err
	}
	if isBusy(before) {
		return Deletion{IsPostponed: true}, nil
	}

	// An unreadable manifest only limits what is removed, and is reported at the end.
	unreadAt, errUnread := s.excludeNamed(ctx, before, unnamed)
	errClaims := s.readClaims(ctx, before)
	hasFileVanished := errors.Is(errUnread, ErrNotFound) || errors.Is(errClaims, fs.ErrNotExist)
	if hasFileVanished { // another process is changing the repository
		return Deletion{IsPostponed: true}, nil
	}
	if errClaims != nil {
		return Deletion{}, errClaims
	}

	// If another process has changed anything in the meantime, what was read may be out of date.
	after, err := s.Bucket.List(ctx, backupsDir)
	if err != nil {
		return Deletion{IsPostponed: true}, err
	}
	if !maps.EqualFunc(before, after, func(a, b File) bool { return a.Modified.Equal(b.Modified) }) {
		return Deletion{IsPostponed: true}, nil
	}

	d, garbage := s.findGarbage(unnamed, before, unreadAt)
	if errUnread == nil { // an unreadable manifest may be the base of any chain
		// The change files go before the claims, which are among the garbage.
		d.ChangeBytes, err = s.trimChains(ctx, began.Add(-s.keepsChangesFor))
		d.FreedBytes = d.ChangeBytes
		if err != nil {
			return d, err
		}
	}
	for _, path := range garbage {
		if err := s.Bucket.Delete(ctx, path); err != nil {
			return d, err
		}
		d.FreedBytes += unnamed[path].Size
	}
	if errUnread != nil {
		return d, fmt.Errorf("the deletion has kept the objects that an unreadable backup may need: %w", errUnread)
	}
	return d, nil
}

// excludeNamed deletes from the map objects every object that a manifest refers to, and notes the base backups. If
// some manifests cannot be read, it returns the modification time of the newest of them, and their errors.
func (s *sweep) excludeNamed(
	ctx context.Context, files, objects map[string]File,
) (unreadAt time.Time, errUnread error) {
	for _, name := range backupNames(files) {
		m, err := s.open(ctx, files, name)
		if err != nil {
			if errUnread == nil { // the newest manifest comes first
				unreadAt = files[manifestPath(name)].Modified
			}
			errUnread = errors.Join(errUnread, err)
			continue
		}
		s.noteBase(m.Cursor())
		for _, o := range m.Objects {
			delete(objects, o.path())
		}
	}
	return unreadAt, errUnread
}

// readClaims adds the stored claims that the sweep may use.
func (s *sweep) readClaims(ctx context.Context, files map[string]File) error {
	own := indexClaims(s.claims)
	for path, file := range files {
		id, isClaim := strings.CutSuffix(strings.TrimPrefix(path, backupsDir), claimSuffix)
		if !isClaim || own.byID[id] != nil {
			continue
		}

		c, err := readClaim(ctx, s.Bucket, path, file)
		if err != nil {
			return err
		}
		if c != nil && (s.clusterID == "" || c.ClusterID == s.clusterID) {
			s.claims = append(s.claims, c)
		}
	}
	return nil
}

// findGarbage returns the paths to remove, in order: a claim follows its objects, so that a crash leaves no orphans.
// unnamed contains the objects that no manifest refers to, and files is the listing of backupsDir. unreadAt is the
// modification time of the newest unreadable manifest, or zero if all were readable.
func (s *sweep) findGarbage(unnamed, files map[string]File, unreadAt time.Time) (d Deletion, garbage []string) {
	index := indexClaims(s.claims)
	var orphanAt time.Time
	if !s.removesOrphans {
		d.Orphans, d.KeptBytes, orphanAt = countOrphans(unnamed, index)
	}

	// Collect the objects. A claim is still needed if any object that it covers has to stay.
	isNeeded := map[*claim]bool{}
	for path, file := range unnamed {
		c := index.covering(path, file)
		isRemovableOrphan := s.removesOrphans && isObject(path)
		if c == nil && !isRemovableOrphan {
			continue // an orphan or a foreign file stays
		}

		switch {
		case mayBeNamed(path, file, unreadAt): // an unreadable manifest may refer to the object
			isNeeded[c] = true
		case c != nil && c.isDeletion() && mayBeNamed(path, file, orphanAt): // the orphan's manifest may still arrive
			isNeeded[c] = true
			d.KeptBytes += file.Size
		default:
			garbage = append(garbage, path)
		}
	}

	garbage = append(garbage, leftoverFiles(files, index)...)
	garbage = append(garbage, spentClaims(files, index, isNeeded)...)
	return d, garbage
}

// countOrphans returns the number and size of the unnamed objects that no claim covers, and the modification time of
// the newest one, which is zero if there is none.
func countOrphans(unnamed map[string]File, index claimIndex) (count int, size int64, newest time.Time) {
	for path, file := range unnamed {
		if isObject(path) && index.covering(path, file) == nil {
			count++
			size += file.Size
			if file.Modified.After(newest) {
				newest = file.Modified
			}
		}
	}
	return count, size, newest
}

// leftoverFiles returns the files that crashed processes and deleted backups have left in backupsDir.
func leftoverFiles(files map[string]File, index claimIndex) (garbage []string) {
	for path, file := range files {
		isClaimed := strings.HasSuffix(path, PartialSuffix) && index.covering(path, file) != nil
		if hasExpired(files, path) || (isClaimed && time.Since(file.Modified) >= pendingTimeout) {
			garbage = append(garbage, path)
		}

		backup, marksArchived := strings.CutSuffix(path, archivedSuffix)
		if _, hasManifest := files[backup+manifestSuffix]; marksArchived && !hasManifest {
			garbage = append(garbage, path)
		}
	}
	return garbage
}

// spentClaims returns the paths of the stored claims that have served their purpose.
func spentClaims(files map[string]File, index claimIndex, isNeeded map[*claim]bool) (garbage []string) {
	for _, c := range index.all {
		_, hasManifest := files[manifestPath(c.Name)]
		isBeingDeletedElsewhere := hasManifest && c.isDeletion() && time.Since(c.storedAt) < pendingTimeout
		_, isStored := files[claimPath(c.ID)]
		if isStored && !isNeeded[c] && !isBeingDeletedElsewhere {
			garbage = append(garbage, claimPath(c.ID))
		}
	}
	return garbage
}

func isObject(path string) bool {
	return strings.HasSuffix(strings.TrimSuffix(path, PartialSuffix), objectSuffix)
}

// mayBeNamed reports whether a backup that existed at the given time may refer to an object. The zero time means that
// there is no such backup. To be ruled out, the object must be newer both by its name and by its modification time,
// because copying a directory can reorder the modification times.
func mayBeNamed(path string, object File, at time.Time) bool {
	if at.IsZero() {
		return false
	}
	name := strings.TrimPrefix(path, objectsDir)
	planned, err := time.Parse(nameLayout, name[:min(len(name), len(nameLayout))])
	if err != nil {
		return true // the name contains no time
	}
	return !planned.After(at) || !object.Modified.After(at)
}

// isBusy reports whether a process may need objects that no manifest names.
func isBusy(files map[string]File) bool {
	for path, file := range files {
		protected := protectedBy(path)
		_, hasManifest := files[manifestPath(protected)]
		protectsDeletedBackup := protected != "" && !hasManifest
		isBeingMade := strings.HasSuffix(path, pendingSuffix)
		if (isBeingMade || protectsDeletedBackup) && time.Since(file.Modified) < pendingTimeout {
			return true
		}
	}
	return false
}

// transientFile matches the files that hold no data and expire unless they are renewed: those that announce a running
// backup or a reader, and the temporary files of these or of a claim. The random part of the name distinguishes them
// from foreign files.
var transientFile = regexp.MustCompile(`[.-][A-Z2-7]{10}\.(pending|reader|(pending|reader|claim)\.partial)$`)

// hasExpired reports whether a file in backupsDir is transient and no longer has any effect.
func hasExpired(files map[string]File, path string) bool {
	timeout := pendingTimeout
	if _, protectsBackup := files[manifestPath(protectedBy(path))]; protectsBackup {
		timeout = readerGrace
	}
	return transientFile.MatchString(path) && time.Since(files[path].Modified) >= timeout
}
