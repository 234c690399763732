package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Retention determines which scheduled backups are kept. A backup is kept if any field selects it, and the zero value
// keeps all. Days and weeks are in UTC, and a week begins on Monday. Only days and weeks with a backup count, so an
// outage deletes nothing.
type Retention struct {
	Last   int // the number of newest backups
	Daily  int // the number of days whose newest backup stays
	Weekly int // the number of weeks whose newest backup stays

	// RecentChanges is how long a change file stays even if no base backup needs it, because a standby may.
	RecentChanges time.Duration
}

// expired returns the backups that no field keeps. Both lists are sorted oldest first.
func (k Retention) expired(all []Summary) (old []Summary) {
	if max(k.Last, k.Daily, k.Weekly) == 0 {
		return nil
	}

	const day = 24 * time.Hour
	isKept := make([]bool, len(all))
	keepNewestPerPeriod(all, isKept, day, k.Daily)
	keepNewestPerPeriod(all, isKept, 7*day, k.Weekly)
	keepLast(all, isKept, k.Last)

	for i, b := range all {
		if !isKept[i] {
			old = append(old, b)
		}
	}
	return old
}

// beforeWindow returns the backups that Last does not keep, which therefore need no change files. The newest backup
// always does, or nothing would continue. Both lists are sorted oldest first.
func (k Retention) beforeWindow(all []Summary) []Summary {
	if max(k.Last, k.Daily, k.Weekly) == 0 {
		return nil
	}
	return Retention{Last: max(k.Last, 1)}.expired(all)
}

// keepLast sets isKept for the last count regular backups, and for some of the early ones among them. Those that begin
// a chain, and the other early ones, are each counted separately. Otherwise a burst of writes would shorten a window.
func keepLast(all []Summary, isKept []bool, count int) {
	var regular, firstOfChain, otherEarly int
	for i := len(all) - 1; i >= 0 && regular < count; i-- {
		switch {
		case !all[i].IsEarly:
			regular++
			isKept[i] = true
		case i == 0 || all[i].Chain != all[i-1].Chain:
			firstOfChain++
			isKept[i] = isKept[i] || firstOfChain <= count
		default:
			otherEarly++
			isKept[i] = isKept[i] || otherEarly <= count
		}
	}
}

// keepNewestPerPeriod sets isKept for the newest backup in each of the last count periods that contain a backup.
func keepNewestPerPeriod(all []Summary, isKept []bool, period time.Duration, count int) {
	for i := len(all) - 1; i >= 0 && count > 0; i-- {
		// Truncate counts from the zero time, which is a Monday.
		isNewest := i == len(all)-1 || !all[i].Time.Truncate(period).Equal(all[i+1].Time.Truncate(period))
		if isNewest {
			isKept[i] = true
			count--
		}
	}
}

// maxClockSkew is how far in the future the time of a backup may be.
const maxClockSkew = time.Minute

// ErrFuture means that a wrong clock has dated a backup, or that the present time is wrong.
var ErrFuture = errors.New("a backup's time is in the future")

// CheckNotFuture returns ErrFuture if the point of the named backup is so far ahead that it cannot be compared with
// those of other backups.
func CheckNotFuture(name string, point, now time.Time) error {
	if point.Sub(now) <= maxClockSkew {
		return nil
	}
	return fmt.Errorf("%w: %s leads to %s, and it is %s now",
		ErrFuture, name, point.UTC().Format(time.RFC3339), now.UTC().Format(time.RFC3339))
}

// withoutFuture drops the backups that are dated in the future from a list that is sorted oldest first. They would
// otherwise count as the newest ones and displace all others. It reports them with an error, because they also occupy
// the names of backups that are yet to be made.
func withoutFuture(all []Summary, now time.Time) ([]Summary, error) {
	for i, b := range all {
		if err := CheckNotFuture(b.Name, b.Time, now); err != nil {
			return all[:i], fmt.Errorf("%w. If the clocks are right now, delete that backup and all later ones", err)
		}
	}
	return all, nil
}

var errIncomplete = errors.New("a backup lacks objects")

// listScheduled returns the scheduled backups of a cluster, the oldest first. claims maps the name of each to the claim
// that marks its objects as garbage if it is deleted. Backups that cannot be read or lack an object may still be
// arriving from a copy, so they are left out, and the first of them is reported as an error.
func (r Repository) listScheduled(
	ctx context.Context, files map[string]File, clusterID string,
) (all []Summary, claims map[string]*claim, _ error) {
	objects, err := r.Bucket.List(ctx, objectsDir)
	if err != nil {
		return nil, nil, err
	}

	isMissing := func(o Object) bool { return objects[o.path()].Size != o.Size }
	claims = map[string]*claim{}
	var problems []error
	for _, name := range backupNames(files) {
		switch m, err := r.open(ctx, files, name); {
		case errors.Is(err, ErrNotFound): // the backup was deleted after the listing
		case err != nil:
			problems = append(problems, err)
		case !m.IsScheduled || m.ClusterID != clusterID: // this cluster's schedule has not made the backup
		case slices.ContainsFunc(m.Objects, isMissing):
			problems = append(problems, fmt.Errorf(
				"%w: unless %s is being copied in, run holdfast backup delete URL %[2]s", errIncomplete, name))
		default:
			all = append(all, m.Summary)
			claims[name] = deletionClaim(m)
		}
	}

	slices.SortFunc(all, func(a, b Summary) int { return a.Time.Compare(b.Time) })
	if len(problems) > 0 {
		return all, claims, problems[0]
	}
	return all, claims, nil
}

// Prune deletes a cluster's expired scheduled backups, and its garbage. Regardless of the retention, it keeps:
//
//   - the backups of other clusters, because a new cluster must not delete what is about to be restored into it;
//   - the backup named newest, even if a wrong clock has given later times to others;
//   - backups that are pinned or being read;
//   - backups that are unreadable, lack an object, or are dated in the future. These do not count towards the
//     retention, and cause an error.
//
// It archives the base backups that stay although keep.Last does not keep them, and deletes their change files. now is
// the cluster time.
func (r Repository) Prune(
	ctx context.Context, clusterID, newest string, keep Retention, now time.Time,
) (Deletion, error) {
	files, err := r.Bucket.List(ctx, backupsDir)
	if err != nil {
		return Deletion{}, err
	}

	// These two errors only shorten the list, so the rest is pruned before they are reported.
	all, claims, errList := r.listScheduled(ctx, files, clusterID)
	all, errClock := withoutFuture(all, now)
	if files, err = r.Bucket.List(ctx, backupsDir); err != nil { // a backup may have been pinned meanwhile
		return Deletion{}, err
	}

	s := sweep{Repository: r, clusterID: clusterID, keepsChangesFor: keep.RecentChanges}
	for _, b := range keep.expired(all) {
		_, exists := files[manifestPath(b.Name)]
		isProtected := checkUnprotected(files, b.Name, readerGrace) != nil
		if !exists || b.Name == newest || isProtected {
			continue
		}
		if err := s.deleteBackup(ctx, files, claims[b.Name]); err != nil && !errors.Is(err, ErrProtected) {
			return Deletion{}, err
		}
	}

	// A base backup that stays for its pin, its day or its week would otherwise hold all later change files. This comes
	// after the deletions, which make room on a full disk.
	var errArchive error
	for _, b := range keep.beforeWindow(all) {
		isDeleted := slices.Contains(s.claims, claims[b.Name])
		if b.Chain != "" && !isDeleted && b.Name != newest && !hasReader(files, b.Name, readerGrace) {
			errArchive = cmp.Or(errArchive, r.Bucket.Put(ctx, archivedPath(b.Name), nil))
		}
	}

	d, err := s.run(ctx)
	return d, cmp.Or(err, errArchive, errList, errClock)
}
