package restore

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
)

// A point-in-time restore lays the net effect of the change files over their base backup. The result reads like any
// other backup, with one value per key, so all stages of a restore work on it unchanged.

// sortMemoryBytes is how much of the changes a restore keeps in memory. The rest goes to a temporary file.
const sortMemoryBytes = 32 << 20

// timeSeparator precedes the time in the ID of a point-in-time restore. No name of a backup contains it.
const timeSeparator = "@"

// ParseBackupID returns the name of the backup in a partition.Restore. The time is zero unless the restore also applies
// change files.
func ParseBackupID(id string) (name string, at time.Time) {
	id, timeText, _ := strings.Cut(id, timeSeparator)
	at, _ = time.Parse(backup.TimeLayout, timeText) // without a time, the result is zero

	// A backup's ID consists of its name, a dash, and a random text without a dash.
	return id[:max(0, strings.LastIndex(id, "-"))], at
}

// ErrSeveralClusters means that the operator must say which cluster's backups are meant.
var ErrSeveralClusters = fmt.Errorf("%w: the URL has backups of several clusters", ErrRejected)

// NewestBackup returns the newest complete backup among those that isWanted accepts. It does not guess between
// clusters, because the newest backup may be that of an empty replacement.
func NewestBackup(
	ctx context.Context, r backup.Repository, isWanted func(backup.Summary) bool,
) (backup.Summary, error) {
	all, err := r.List(ctx)
	if err != nil {
		return backup.Summary{}, fmt.Errorf("find the newest backup: %w", err)
	}
	all = slices.DeleteFunc(all, func(b backup.Summary) bool { return len(b.Missing) > 0 || !isWanted(b) })
	if len(all) == 0 {
		return backup.Summary{}, fmt.Errorf("%w; see holdfast backup list", backup.ErrNotFound)
	}

	newest := all[len(all)-1]
	for _, other := range slices.Backward(all) {
		if other.ClusterID != newest.ClusterID {
			return backup.Summary{}, fmt.Errorf("%w. Choose a cluster by naming one of its backups, "+
				"such as %s of cluster %s or %s of cluster %s",
				ErrSeveralClusters, newest.Name, newest.ClusterID, other.Name, other.ClusterID)
		}
	}
	return newest, nil
}

// PlanNewest returns the backup and the change files that lead to the newest point of a backup's cluster. It fails
// with backup.ErrFuture if that point is later than now, because a wrong clock may have made an old one seem newest.
func PlanNewest(
	ctx context.Context, r backup.Repository, named backup.Summary, now time.Time,
) (newest backup.Summary, files []backup.ChangeFile, _ error) {
	newest, err := r.NewestBase(ctx, named.ClusterID)
	if errors.Is(err, backup.ErrNotFound) {
		newest = named
	} else if err != nil {
		return newest, nil, err
	}

	if newest.Chain != "" {
		if files, err = listChanges(ctx, r, newest.Cursor()); err == nil && len(files) == 0 {
			err = r.CheckChainReaches(ctx, newest.Cursor())
		}
		if err != nil {
			return newest, nil, err
		}
	}

	// A manual backup may be newer than the whole chain, and so may a scheduled one if the changes were turned off.
	all, _ := r.List(ctx) // NewestBase has decided whether an unreadable manifest matters
	for _, b := range all {
		isUsable := b.ClusterID == named.ClusterID && len(b.Missing) == 0
		if isUsable && b.Chain == "" && b.Time.After(TimeOf(newest, files)) {
			newest = b
			files = nil
		}
	}
	return newest, files, backup.CheckNotFuture(newest.Name, TimeOf(newest, files), now)
}

// IsContinued reports whether a backup's own chain has later writes, even if the files that contain them are damaged.
func IsContinued(ctx context.Context, r backup.Repository, b backup.Summary) (bool, error) {
	for f, err := range r.ChangesAfter(ctx, b.Cursor()) {
		switch {
		case isDamage(err):
			return true, nil
		case err != nil:
			return false, err
		case f.Position > b.Position:
			return true, nil
		}
	}
	return false, nil
}

// Omissions describes what a restore leaves out, as far as its repository reveals it.
type Omissions struct {
	// LaterTime is the time of the cluster's newest backup or change file. It is zero if none follows the point.
	LaterTime time.Time
	// Successor is the cluster for which the backup's cluster was closed in the end, or "".
	Successor string
}

// FindOmissions looks for data that follows the point to which some files lead. It skips what it cannot read, because
// that must not prevent a restore.
func FindOmissions(ctx context.Context, r backup.Repository, b backup.Summary, files []backup.ChangeFile) Omissions {
	var found Omissions
	at := b.Cursor()
	if len(files) > 0 {
		at = files[len(files)-1].Cursor
	}

	if newest, err := r.NewestChanges(ctx, b.ClusterID); err == nil {
		if newest.Time.After(at.Time) && newest.IsBeyond(at) {
			found.LaterTime = newest.Time
		}
		found.Successor = partition.StandbyOfFence(newest.Fence)
	}

	all, _ := r.List(ctx)
	for _, other := range all {
		isLater := other.Time.After(at.Time) && other.Time.After(found.LaterTime)
		if other.ClusterID == b.ClusterID && isLater {
			found.LaterTime = other.Time
		}
	}
	return found
}

// TimeOf returns the point in time to which change files lead from their base backup.
func TimeOf(base backup.Summary, files []backup.ChangeFile) time.Time {
	if len(files) == 0 {
		return base.Time
	}
	return files[len(files)-1].Time
}

// AddChanges makes the restore lead to the point at which the files end, and replaces r.Manifest by a copy that has the
// time and the RBAC policy of that point. It reads and verifies all files, and does not touch the cluster. If prefix is
// set, only those keys can be restored afterwards. The caller must call Close.
func (r *Restore) AddChanges(ctx context.Context, files []backup.ChangeFile, prefix *string) error {
	if len(files) == 0 {
		return nil
	}
	reader := newChainReader(r.Repository, r.Manifest.Cursor(), r.Manifest.Points())
	reader.onFile = r.fileCounter(len(files))
	last, err := reader.peekLast(ctx, files)
	if err != nil {
		return err
	}

	// A lock of the base backup matters only if its transaction has a commit record at the last point.
	if len(last.Decisions) > 0 {
		for id := range partition.ID(len(r.Manifest.Partitions)) {
			err := reader.readBaseLocks(ctx, r.Manifest, id)
			if err != nil && !isDamage(err) { // the stage that writes the keys reports damage
				return err
			}
		}
	}

	r.changes = newChangeSet(last.Points, "" /* tempDir */, sortMemoryBytes)
	r.changes.prefix = prefix
	if err := reader.read(ctx, files, r.changes); err != nil {
		return err
	}

	point := *r.Manifest
	point.ID += timeSeparator + reader.at.Time.UTC().Format(backup.TimeLayout)
	point.Time = reader.at.Time
	point.IsTimeConfirmed = last.IsTimeConfirmed
	point.ClusterVersionMark = max(point.ClusterVersion, last.ClusterVersion).Mark()
	if reader.policy != nil {
		point.RBACPolicy = *reader.policy
	}
	r.Manifest = &point
	return nil
}

func isDamage(err error) bool {
	return errors.Is(err, backup.ErrCorrupt) || errors.Is(err, capture.ErrCorrupt)
}

// fileCounter returns a function that counts a change file as read, and periodically reports the progress.
func (r *Restore) fileCounter(total int) func() {
	done := 0
	reportedAt := time.Now()
	return func() {
		done++
		if r.FileProgress != nil && time.Since(reportedAt) >= progressInterval {
			reportedAt = time.Now()
			r.FileProgress(done, total)
		}
	}
}

// Close releases the temporary file of AddChanges.
func (r *Restore) Close() {
	if r.changes != nil {
		r.changes.close()
	}
}

// baseAge returns how much of a partition's logged time has passed between the base backup and the changes.
func (r *Restore) baseAge(id partition.ID) time.Duration {
	if r.changes == nil {
		return 0
	}
	then := r.Manifest.Partitions[id].Now
	return loggedDuration(max(r.changes.now[id].Now, then) - then)
}

// visitValues passes the values that a partition has at the restore's point in time to visit.
func (r *Restore) visitValues(ctx context.Context, id partition.ID, visit func(capture.Value) error) error {
	if r.changes == nil {
		return r.Repository.Read(ctx, r.Manifest, id, capture.Visitor{Value: visit})
	}

	next, stop := iter.Pull2(r.changes.sorter.all(int(id)))
	defer stop()
	o := overlay{next: next, visit: visit, baseAge: r.baseAge(id)}
	o.change, o.err, o.hasChange = next()

	if err := r.Repository.Read(ctx, r.Manifest, id, capture.Visitor{Value: o.visitBase}); err != nil {
		return err
	}
	for o.hasChange && o.err == nil {
		o.visitChange()
	}
	return o.err
}

// overlay merges the changes of a partition into the values of its base backup. Both arrive in key order.
type overlay struct {
	next    func() (record, error, bool)
	visit   func(capture.Value) error
	baseAge time.Duration

	change    record // the first change that was not visited yet, if hasChange is set
	hasChange bool
	err       error
}

func (o *overlay) visitChange() {
	o.err = o.change.visitValue(o.visit)
	if o.err == nil {
		o.change, o.err, o.hasChange = o.next()
	}
}

// visitBase visits the changes up to a value of the base backup, and then that value if it is still current.
func (o *overlay) visitBase(v capture.Value) error {
	isReplaced := false
	for o.hasChange && o.err == nil && o.change.key <= string(v.Key) {
		isReplaced = o.change.key == string(v.Key)
		o.visitChange()
	}
	if o.err != nil || isReplaced {
		return o.err
	}

	if v.TTL > 0 {
		v.TTL -= o.baseAge
		if v.TTL <= 0 {
			return nil
		}
	}
	return o.visit(v)
}

// visitResults is like visitValues, for the results of idempotency keys. One that has expired since the base backup
// has a TTL that is not positive.
func (r *Restore) visitResults(ctx context.Context, id partition.ID, visit func(capture.Remembered) error) error {
	if age := r.baseAge(id); age < loggedDuration(entry.IdempotencyRetention) {
		err := r.Repository.Read(ctx, r.Manifest, id, capture.Visitor{Remembered: func(m capture.Remembered) error {
			m.TTL -= age
			return visit(m)
		}})
		if err != nil {
			return err
		}
	}

	if r.changes == nil {
		return nil
	}
	return r.changes.visitResults(id, visit)
}
