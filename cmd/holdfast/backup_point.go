package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/backup/restore"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// pointInTime is the value of --at.
type pointInTime struct {
	time     time.Time
	isLatest bool
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (p *pointInTime) UnmarshalText(text []byte) error {
	if string(text) == "latest" {
		p.isLatest = true
		return nil
	}
	if err := (*zonedTime)(&p.time).UnmarshalText(text); err != nil || p.time.IsZero() {
		return errors.New("want " + wantZonedTime + ", or latest")
	}
	return nil
}

func (p pointInTime) isSet() bool { return p.isLatest || !p.time.IsZero() }

// pointText formats a point in time so that --at selects it.
func pointText(t time.Time) string { return t.UTC().Format(backup.TimeLayout) }

// clusterTime returns the time of a cluster's state. The clock of this machine is only the second choice.
func clusterTime(c *mapjson.Cluster) time.Time { return cmp.Or(c.Time, time.Now()) }

// choosePoint returns the name of the backup to restore, and the change files to apply to it.
func (c *backupRestoreCommand) choosePoint(
	ctx context.Context, current *mapjson.Cluster,
) (name string, files []backup.ChangeFile, err error) {
	hasChosen := c.Name != "" || c.At.isSet()

	// The newest point moves on, so a repeated command must keep to the one that the cluster has recorded. But that
	// record never replaces the operator's choice: if the two differ, the restore is rejected later.
	phase := current.Restore.Phase
	isResumable := phase == partition.RestoreChecking || phase == partition.RestoreWriting
	switch {
	case !hasChosen && c.Prefix == nil && isResumable:
		return c.planRecorded(ctx, current.Restore)
	case !hasChosen || c.At.isLatest:
		return c.planNewest(ctx, current)
	case c.At.isSet():
		return c.planAt(ctx, c.Name, c.At.time)
	}
	return c.Name, nil, c.checkNameIsEnough(ctx, current)
}

// planRecorded chooses the point of an interrupted restore.
func (c *backupRestoreCommand) planRecorded(
	ctx context.Context, interrupted partition.Restore,
) (string, []backup.ChangeFile, error) {
	name, at := restore.ParseBackupID(interrupted.Backup)
	_, err := c.repository().Open(ctx, name)
	if errors.Is(err, backup.ErrNotFound) {
		return "", nil, restore.UnfinishedError(interrupted)
	}
	if err != nil || at.IsZero() {
		return name, nil, err
	}
	return c.planAt(ctx, name, at)
}

func (c *backupRestoreCommand) planNewest(
	ctx context.Context, current *mapjson.Cluster,
) (string, []backup.ChangeFile, error) {
	named, err := c.namedOrNewest(ctx, current, func(backup.Summary) bool { return true })
	if errors.Is(err, restore.ErrSeveralClusters) {
		return "", nil, fmt.Errorf("%w, and add --at latest for its newest recovery point", err)
	}
	if err != nil {
		return "", nil, err
	}

	newest, files, err := restore.PlanNewest(ctx, c.repository(), named, clusterTime(current))
	if errors.Is(err, backup.ErrFuture) {
		err = exitErrorf(exitPrecondition, "%w. A wrong clock may have made it seem the newest, so choose from "+
			"holdfast backup list: either a backup's name, or a window's time for --at", err)
	}
	return newest.Name, files, err
}

// planAt chooses the last point at or before a time. name may be empty.
func (c *backupRestoreCommand) planAt(
	ctx context.Context, name string, at time.Time,
) (string, []backup.ChangeFile, error) {
	// A backup's own time needs no change files, which it may no longer have.
	if name != "" {
		if named, err := c.repository().Open(ctx, name); err != nil || named.Time.Equal(at) {
			return name, nil, err
		}
	}

	base, files, err := c.repository().PlanRestore(ctx, at, name)
	if err != nil {
		return "", nil, err
	}
	return base.Name, files, nil
}

// checkNameIsEnough rejects the name of a base backup that change files continue. Operators take the newest name from
// the list, and would lose all writes since that backup.
func (c *backupRestoreCommand) checkNameIsEnough(ctx context.Context, current *mapjson.Cluster) error {
	named, err := c.repository().Open(ctx, c.Name)
	if err != nil {
		return err
	}
	if isRepeated := c.Prefix == nil && current.Restore.Backup == named.ID; isRepeated {
		return nil
	}

	if isContinued, err := restore.IsContinued(ctx, c.repository(), named.Summary); err != nil || !isContinued {
		return err
	}
	return exitErrorf(exitPrecondition, "nothing was restored, because the continuous backup has later writes than "+
		"backup %s. Add --at latest to include them, or --at %s to leave them out", c.Name, pointText(named.Time))
}

// warnOfOmissions tells an operator who has not given a time what the restore leaves out.
func (c *backupRestoreCommand) warnOfOmissions(
	ctx context.Context, t *terminal, b backup.Summary, files []backup.ChangeFile,
) {
	if !c.At.time.IsZero() {
		return
	}

	omitted := restore.FindOmissions(ctx, c.repository(), b, files)
	if !omitted.LaterTime.IsZero() {
		advice := "That data may be partial, follow a gap, or be newer than this restore; see holdfast backup list."
		if c.Name != "" && !c.At.isLatest {
			advice = "--at latest selects the newest recovery point."
		}
		fmt.Fprintf(t.err, "Warning: this restore ends at %s, but the URL has data of that cluster up to %s. %s\n",
			pointText(restore.TimeOf(b, files)), pointText(omitted.LaterTime), advice)
	}
	if omitted.Successor != "" {
		fmt.Fprintf(t.err, "Warning: cluster %s was closed for a switch to cluster %s, "+
			"whose writes this restore leaves out.\n", safeText(b.ClusterID), safeText(omitted.Successor))
	}
}

// namedOrNewest returns the backup on the command line, or the newest suitable one. A prefix usually comes from the
// cluster's own backups, whereas a whole cluster comes from those of another one.
func (c *backupRestoreCommand) namedOrNewest(
	ctx context.Context, current *mapjson.Cluster, isSuitable func(backup.Summary) bool,
) (backup.Summary, error) {
	if c.Name != "" {
		named, err := c.repository().Open(ctx, c.Name)
		if err != nil {
			return backup.Summary{}, err
		}
		return named.Summary, nil
	}

	prefersOwn := c.Prefix != nil
	newest, err := restore.NewestBackup(ctx, c.repository(), func(b backup.Summary) bool {
		return isSuitable(b) && (b.ClusterID == current.ID) == prefersOwn
	})
	if errors.Is(err, backup.ErrNotFound) {
		return restore.NewestBackup(ctx, c.repository(), isSuitable)
	}
	return newest, err
}

// restoreError assigns exit codes to the errors that precede the writes of a restore, and to those of a promotion.
func restoreError(err error) error {
	switch {
	case errors.Is(err, restore.ErrRejected), errors.Is(err, restore.ErrNotPromotable),
		errors.Is(err, admin.ErrRejected):
		return exitError{err, exitPrecondition}
	case errors.Is(err, backup.ErrOutsideWindow):
		return usageError(err)
	case errors.As(err, new(*backup.BrokenChainError)):
		return fmt.Errorf("%w. Nothing was restored: put back a good copy of the file, "+
			"or choose a recovery point with --at", err)
	}
	return backupError(err)
}
