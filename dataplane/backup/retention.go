package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Retention says which scheduled backups stay. A backup stays if any field keeps it. The zero value keeps all.
// Days and weeks are in UTC, and a week begins on Monday. Only those with a backup count, so an outage deletes nothing.
type Retention struct {
	Last   int // the number of newest backups
	Daily  int // the number of days whose newest backup stays
	Weekly int // the number of weeks whose newest backup stays
}

// expired returns the backups that no field keeps. Both lists have the oldest backup first.
func (k Retention) expired(all []Summary) (old []Summary) {
	if k == (Retention{}) {
		return nil
	}
	const day = 24 * time.Hour
	isKept := make([]bool, len(all))
	for period, left := range map[time.Duration]int{day: k.Daily, 7 * day: k.Weekly} {
		for i := len(all) - 1; i >= 0 && left > 0; i-- {
			// Truncate counts from the zero time, which is a Monday.
			if i == len(all)-1 || !all[i].Time.Truncate(period).Equal(all[i+1].Time.Truncate(period)) {
				isKept[i] = true
				left--
			}
		}
	}
	for i, b := range all {
		if !isKept[i] && i < len(all)-k.Last {
			old = append(old, b)
		}
	}
	return old
}

// maxClockSkew is how far in the future the time of a backup may be.
const maxClockSkew = 10 * time.Minute

var errFuture = errors.New("a backup's time is in the future")

// withoutFuture removes the backups that a fast clock has dated, and reports them. As the newest ones, they would
// displace all others. They have also taken the names of coming backups. The list has the oldest backup first.
func withoutFuture(all []Summary) ([]Summary, error) {
	i := slices.IndexFunc(all, func(b Summary) bool { return time.Until(b.Time) > maxClockSkew })
	if i < 0 {
		return all, nil
	}
	return all[:i], fmt.Errorf("%w: check this node's clock; if it is right, delete backup %s and all later ones", errFuture, all[i].Name)
}

var errIncomplete = errors.New("a backup lacks objects")

// listScheduled returns the scheduled backups of a cluster, the oldest first, and the claim for the deletion of each by
// its name. It leaves out and reports those that cannot be read, or that lack an object: they may still be arriving.
func (r Repository) listScheduled(ctx context.Context, files map[string]File, clusterID string) (all []Summary, claims map[string]*claim, errSkipped error) {
	objects, err := r.Bucket.List(ctx, objectsDir)
	if err != nil {
		return nil, nil, err
	}
	claims = map[string]*claim{}
	for _, name := range backupNames(files) {
		switch m, err := r.open(ctx, files, name); {
		case errors.Is(err, ErrNotFound):
		case err != nil:
			errSkipped = cmp.Or(errSkipped, err)
		case !m.IsScheduled || m.ClusterID != clusterID:
		case slices.ContainsFunc(m.Objects, func(o Object) bool { return objects[o.path()].Size != o.Size }):
			errSkipped = cmp.Or(errSkipped, fmt.Errorf("%w: unless %s is being copied in, run holdfast backup delete URL %[2]s", errIncomplete, name))
		default:
			all = append(all, m.Summary)
			claims[name] = deletionClaim(m)
		}
	}
	slices.SortFunc(all, func(a, b Summary) int { return a.Time.Compare(b.Time) })
	return all, claims, errSkipped
}

// Prune deletes the scheduled backups of a cluster that have expired, and that cluster's garbage. The backups of other
// clusters stay: a new, empty cluster with the same URL must not delete what is to be restored into it. The backup newest
// stays too, even if a wrong clock has given later times to others. A backup that cannot be read, lacks an object, or whose
// time is in the future, stays, does not count, and causes an error. A backup that is pinned or being read stays in
// addition to those of the retention.
func (r Repository) Prune(ctx context.Context, clusterID, newest string, keep Retention) (Deletion, error) {
	files, err := r.Bucket.List(ctx, backupsDir)
	if err != nil {
		return Deletion{}, err
	}
	all, claims, errList := r.listScheduled(ctx, files, clusterID)
	all, errClock := withoutFuture(all)
	if files, err = r.Bucket.List(ctx, backupsDir); err != nil { // a pin may have come meanwhile
		return Deletion{}, err
	}
	s := sweep{Repository: r, clusterID: clusterID}
	for _, b := range keep.expired(all) {
		if _, exists := files[manifestPath(b.Name)]; !exists || b.Name == newest || checkUnprotected(files, b.Name, readerGrace) != nil {
			continue
		}
		if err := s.deleteBackup(ctx, files, claims[b.Name]); err != nil && !errors.Is(err, ErrProtected) {
			return Deletion{}, err
		}
	}
	d, err := s.run(ctx)
	return d, cmp.Or(err, errList, errClock)
}
