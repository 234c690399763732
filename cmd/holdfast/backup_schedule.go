package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/partition"
)

type backupInitCommand struct {
	URL string `arg:"" name:"url" help:"An existing directory, or s3://BUCKET/PREFIX."`
}

// Run marks a URL as a repository.
func (c *backupInitCommand) Run(ctx context.Context, t *terminal) error {
	r, err := openRepository(c.URL)
	if err != nil {
		return usageError(err)
	}

	isDirectory := !strings.Contains(c.URL, "://")
	if isDirectory {
		if _, err := os.Stat(c.URL); err != nil {
			return usageErrorf("%w; mount or create the directory first", err)
		}
	}

	if err := r.Init(ctx); err != nil {
		return err
	}
	_, err = fmt.Fprintf(t.out, "%s is ready for backups.\n", c.URL)
	return err
}

type backupScheduleCommand struct {
	Show scheduleShowCommand `cmd:"" default:"withargs" help:"Show the schedule and its last backup."`
	Set  scheduleSetCommand  `cmd:"" help:"Create or replace the schedule. First run holdfast backup init for the URL."`
	Off  scheduleOffCommand  `cmd:"" help:"Turn off scheduled backups. Existing backups are kept."`
}

type scheduleShowCommand struct{ serverFlags }

// Run shows the schedule.
func (c *scheduleShowCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	s, err := cluster.Status(ctx)
	if err != nil {
		return err
	}
	text := "Backups: " + backupsText(s)
	if window := windowText(s); window != "" {
		text += "\nRestorable: " + window
	}
	return c.printResult(t, map[string]any{"backups": s.Backups}, text)
}

// windowText describes the window of the continuous backup in one line. It returns "" without a continuous backup.
func windowText(s *status.Status) string {
	if s.Backups == nil || s.Backups.Continuous == nil {
		return ""
	}
	c := s.Backups.Continuous
	if c.WindowFrom.IsZero() {
		return "no current window until a base backup is complete"
	}
	age := max(0, s.Time.Sub(c.NewestPoint)).Round(time.Second)
	return fmt.Sprintf("%v; newest point %v ago", backup.Window{From: c.WindowFrom, To: c.NewestPoint}, age)
}

// backupsText describes the schedule and its last backup in one line.
func backupsText(s *status.Status) string {
	switch b := s.Backups; {
	case b == nil:
		return "no schedule"
	case b.Last == nil:
		return safeText(fmt.Sprintf("none yet; %v", b.Schedule))
	default:
		age := max(0, s.Time.Sub(b.Last.Time)).Round(time.Second) // the times may come from different clocks
		return safeText(fmt.Sprintf("last %s, %v ago, %v; %v", b.Last.Name, age, byteSize(b.Last.Bytes), b.Schedule))
	}
}

type scheduleSetCommand struct {
	adminFlags
	URL        string        `arg:"" name:"url" help:"s3://BUCKET/PREFIX, or the absolute path of a directory that the nodes share."`
	Every      time.Duration `env:"-" placeholder:"DURATION" default:"24h" help:"Interval between backups, in whole seconds. Backups start at multiples of the interval, so 24h means midnight UTC."`
	Keep       int           `env:"-" placeholder:"N" default:"48" help:"Keep this many of the newest backups. If all three --keep flags are 0, backups are never deleted."`
	KeepDaily  int           `env:"-" placeholder:"N" default:"0" help:"Also keep one backup per day for this many days."`
	KeepWeekly int           `env:"-" placeholder:"N" default:"0" help:"Also keep one backup per week for this many weeks."`
	Rate       byteSize      `env:"-" placeholder:"SIZE" default:"32MiB" help:"Maximum bytes to copy per second, across all nodes."`

	ChangesEvery time.Duration `env:"-" placeholder:"DURATION" computed:"no continuous backup" help:"Also store the changes between backups at this interval, such as 10s. Point-in-time restores and standbys require it."`

	EncryptionKeyFile *string `placeholder:"FILE" computed:"no encryption" help:"Absolute path of the file with the encryption keys, on the nodes."`
}

// Run replaces the schedule.
func (c *scheduleSetCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	if c.Every < time.Second || c.Every%time.Second != 0 {
		return usageErrorf("--every %v: want whole seconds, such as 1h", c.Every)
	}
	if c.ChangesEvery%time.Second != 0 {
		return usageErrorf("--changes-every %v: want whole seconds, such as 10s", c.ChangesEvery)
	}

	schedule := partition.BackupSchedule{
		URL:          c.URL,
		Every:        int64(c.Every / time.Second),
		KeepLast:     c.Keep,
		KeepDaily:    c.KeepDaily,
		KeepWeekly:   c.KeepWeekly,
		Rate:         int64(c.Rate),
		ChangesEvery: int64(c.ChangesEvery / time.Second),
	}
	if c.EncryptionKeyFile != nil {
		if *c.EncryptionKeyFile == "" { // an unset shell variable must not turn encryption off
			return usageErrorf("--encryption-key-file: want the path of a file")
		}
		schedule.EncryptionKeyFile = *c.EncryptionKeyFile
	}
	if err := schedule.Validate(); err != nil {
		return usageError(err)
	}

	result, err := cluster.ChangeSettings(ctx, partition.SettingsChange{Backup: &schedule})
	if err != nil {
		return err
	}
	text := fmt.Sprintf("The cluster makes backups %v. Check the first one with holdfast status.", schedule)
	return c.printResult(t, result, text)
}

type scheduleOffCommand struct{ adminFlags }

// Run removes the schedule.
func (c *scheduleOffCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	noSchedule := &partition.BackupSchedule{} // nil would leave the schedule unchanged
	result, err := cluster.ChangeSettings(ctx, partition.SettingsChange{Backup: noSchedule})
	if err != nil {
		return err
	}
	return c.printResult(t, result, "Scheduled backups are turned off.")
}
