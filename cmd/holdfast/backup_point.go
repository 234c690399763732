package main

import (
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
	if err := p.time.UnmarshalText(text); err != nil || p.time.IsZero() {
		return errors.New("want a time with its zone, such as 2026-03-01T14:03:00Z or 2026-03-01T15:03:00+01:00, " +
			"or latest")
	}
	return nil
}

func (p pointInTime) isSet() bool { return p.isLatest || !p.time.IsZero() }

// pointText formats a point in time so that --at selects it.
func pointText(t time.Time) string { return t.UTC().Format(backup.TimeLayout) }

// choosePoint returns the name of the backup to restore, and the change files to apply to it.
func (c *backupRestoreCommand) choosePoint(
	ctx context.Context, current *mapjson.Cluster,
) (name string, files []backup.ChangeFile, err error) {
	name = c.Name
	at := c.At.time
	wantsNewest := c.At.isLatest || (name == "" && at.IsZero())

	// The newest point moves on, so a repeated command must keep to the one that the cluster has recorded.
	phase := current.Restore.Phase
	isResumable := phase == partition.RestoreChecking || phase == partition.RestoreWriting
	if wantsNewest && c.Prefix == nil && isResumable {
		name, at = restore.ParseBackupID(current.Restore.Backup)
		wantsNewest = false
	}

	var base *backup.Manifest
	switch {
	case wantsNewest:
		if name, err = c.nameOrNewest(ctx, current, func(backup.Summary) bool { return true }); err == nil {
			base, files, err = restore.PlanNewest(ctx, c.repository(), name)
		}
	case at.IsZero():
		return name, nil, nil
	default:
		base, files, err = c.repository().PlanRestore(ctx, at, name)
	}
	if err != nil {
		return "", nil, err
	}
	return base.Name, files, nil
}

// nameOrNewest returns the name on the command line, or that of the newest suitable backup. A prefix usually comes from
// the cluster's own backups, whereas a whole cluster comes from those of another one.
func (c *backupRestoreCommand) nameOrNewest(
	ctx context.Context, current *mapjson.Cluster, isSuitable func(backup.Summary) bool,
) (string, error) {
	if c.Name != "" {
		return c.Name, nil
	}

	prefersOwn := c.Prefix != nil
	name, err := restore.NewestBackup(ctx, c.repository(), func(b backup.Summary) bool {
		return isSuitable(b) && (b.ClusterID == current.ID) == prefersOwn
	})
	if errors.Is(err, backup.ErrNotFound) {
		return restore.NewestBackup(ctx, c.repository(), isSuitable)
	}
	return name, err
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
		return fmt.Errorf("%w. Nothing was restored: put back a good copy of the file, or choose a point with --at",
			err)
	}
	return backupError(err)
}
