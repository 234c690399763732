package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/cmd/internal/logging"
	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/backup/bucket"
	"github.com/holdfast-io/holdfast/transport/shellword"
)

type backupCommand struct {
	Create   backupCreateCommand   `cmd:"" help:"Make a point-in-time backup of all keys while the cluster stays online."`
	Init     backupInitCommand     `cmd:"" help:"Mark a new URL as a backup repository. Backups require this, so that they never go to an unmounted directory by mistake."`
	Schedule backupScheduleCommand `cmd:"" help:"Show or change the schedule of automatic backups."`
	List     backupListCommand     `cmd:"" help:"List the backups at a URL, and the windows of continuous backups."`
	Verify   backupVerifyCommand   `cmd:"" help:"Read a whole backup and the change files after it, and verify their integrity."`
	Restore  backupRestoreCommand  `cmd:"" help:"Restore a backup into an empty cluster of any size, or restore one prefix into a live cluster."`
	Promote  backupPromoteCommand  `cmd:"" help:"Open a standby to clients. With --from, close the old cluster first, so that no write is lost."`
	Pin      backupPinCommand      `cmd:"" help:"Protect a backup from scheduled and manual deletion until it is unpinned."`
	Unpin    backupUnpinCommand    `cmd:"" help:"Allow the deletion of a pinned backup."`
	Delete   backupDeleteCommand   `cmd:"" help:"Delete backups. Data that other backups need is kept."`
}

// bucketURL is an argument that names the location of backups.
type bucketURL struct {
	bucket backup.Bucket
	text   string
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (u *bucketURL) UnmarshalText(text []byte) (err error) {
	u.text = string(text)
	u.bucket, err = bucket.Open(string(text))
	return err
}

func (u bucketURL) isDirectory() bool { return !strings.HasPrefix(u.text, "s3://") }

// absolute returns the URL in a form that shows where it leads: "nas:/srv" is a path below the working directory.
func (u bucketURL) absolute() string {
	path, err := filepath.Abs(u.text)
	if err != nil || !u.isDirectory() {
		return u.text
	}
	return path
}

// placeQuestion asks about the usual reasons why a URL lacks the backups that the user expects.
func (u bucketURL) placeQuestion() string {
	if u.isDirectory() {
		return "Is this the right local path, and is the share mounted?"
	}
	return "Are the bucket and the prefix right?"
}

// notInitializedError names backup init last, because running it on an empty mount point would defeat the check.
func (u bucketURL) notInitializedError() error {
	steps := "run"
	if _, err := os.Stat(u.text); u.isDirectory() && err != nil {
		steps = "create the directory and run"
	}
	return fmt.Errorf("no backup was made: %s has no initialized repository. %s "+
		"To begin a new repository there, %s: holdfast backup init %s",
		safeText(u.absolute()), u.placeQuestion(), steps, shellword.Quote(u.absolute()))
}

// checkOwner returns an error if the URL is a directory that another user has initialized. New files are private, so
// that user, who is usually the user of the nodes, could then neither read nor delete old backups.
func (u bucketURL) checkOwner() error {
	if !u.isDirectory() {
		return nil
	}
	marker := filepath.Join(u.text, filepath.FromSlash(backup.MarkerPath))
	info, err := os.Stat(marker)
	if err != nil || datadir.UserOf(info) == os.Geteuid() {
		return nil //nolint:nilerr // a new repository has no owner, and the first write reports any other error
	}
	owner := datadir.UserOf(info)

	// A file server may map all users to one, which only a new file reveals.
	probe, err := os.CreateTemp(filepath.Dir(marker), "*"+backup.PartialSuffix)
	if err != nil {
		return datadir.Explain(err)
	}
	info, err = probe.Stat()
	if err := errors.Join(err, probe.Close(), os.Remove(probe.Name())); err != nil || datadir.UserOf(info) == owner {
		return err
	}

	name := strconv.Itoa(owner)
	if known, err := user.LookupId(name); err == nil {
		name = known.Username
	}
	return usageErrorf("%s belongs to the user %s, who could not read the files of this command, so scheduled "+
		"backups there would fail. Run the command as %[2]s, or choose another directory", safeText(u.absolute()), name)
}

// openRepository returns the repository at a URL, without encryption keys.
func openRepository(url string) (backup.Repository, error) {
	b, err := bucket.Open(url)
	if err != nil {
		return backup.Repository{}, err
	}
	return backup.Repository{Bucket: b}, nil
}

// keyFile is a flag that names a file with encryption keys.
type keyFile struct {
	keys backup.Keys
	path string
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (f *keyFile) UnmarshalText(text []byte) (err error) {
	if len(text) == 0 { // an unset shell variable must not turn the encryption off
		return errors.New("want the path of a file")
	}
	f.path = string(text)
	f.keys, err = backup.ReadKeys(string(text))
	return err
}

// repositoryArgument selects the repository of a backup command: all backups at one URL.
type repositoryArgument struct {
	EncryptionKeyFile keyFile   `placeholder:"FILE" computed:"no encryption" help:"File with the keys that encrypt and authenticate the backups. If set, unencrypted backups are rejected."`
	URL               bucketURL `arg:"" name:"url" help:"Location of the backups: a directory, or s3://BUCKET/PREFIX."`
}

func (a repositoryArgument) repository() backup.Repository {
	return backup.Repository{Bucket: a.URL.bucket, Keys: a.EncryptionKeyFile.keys}
}

// beginReading opens a backup and protects it from deletion until the caller calls end. If the caller passes mayResume,
// schedules spare the backup for a while longer, so that the command can be repeated. If the protection cannot be
// written, as with a read-only URL, beginReading only prints a warning.
func (a repositoryArgument) beginReading(
	ctx context.Context, t *terminal, name string,
) (m *backup.Manifest, end func(mayResume bool), err error) {
	if m, err = a.repository().Open(ctx, name); err != nil {
		return nil, nil, backupError(err)
	}

	end, err = a.repository().BeginReading(ctx, name)
	if errors.Is(err, backup.ErrNotFound) {
		return nil, nil, backupError(err)
	}
	if err != nil {
		fmt.Fprintf(t.err,
			"Warning: unless backup %s is pinned, a schedule may delete it while this command reads it: %v\n",
			name, err)
		end = func(bool) {}
	}
	return m, end, nil
}

// backupError assigns exit codes to the errors of a repository.
func backupError(err error) error {
	if errors.Is(err, backup.ErrProtected) {
		return exitError{err, exitPrecondition}
	}
	if errors.Is(err, backup.ErrNotFound) || errors.Is(err, backup.ErrExists) || errors.Is(err, backup.ErrRejected) {
		return usageError(err)
	}
	return err
}

// speedText formats the duration and the throughput of a transfer.
func speedText(bytes int64, began time.Time) string {
	took := time.Since(began)
	return fmt.Sprintf("%v, %.1f MB/s", took.Round(10*time.Millisecond), float64(bytes)/1e6/took.Seconds())
}

// newTextLog returns a log that prints messages of at least the given level on standard error. The caller closes it.
func newTextLog(t *terminal, level slog.Level) *logging.Log {
	const asJSON = false
	return logging.New(t.err, level, asJSON)
}

type backupCreateCommand struct {
	serverFlags
	repositoryArgument
	Name        string   `env:"-" placeholder:"NAME" computed:"the cluster time, as in 2026-03-01T040000Z" help:"Name of the backup."`
	Rate        byteSize `env:"-" placeholder:"SIZE" default:"32MiB" help:"Maximum bytes to copy per second, across all nodes."`
	Full        bool     `env:"-" help:"Also copy the partitions that have not changed since the last backup."`
	Partial     bool     `env:"-" help:"Skip unavailable partitions and list them. The exit code is 6 if there are any."`
	Initialized bool     `env:"-" default:"true" help:"Fail unless the URL has backups or holdfast backup init has marked it, so that no backup goes to an unmounted or mistyped directory. With --initialized=false, the command accepts any URL and creates a missing directory."`
}

// Run makes a backup.
func (c *backupCreateCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	began := time.Now()
	if err := backup.CheckName(c.Name); err != nil && c.Name != "" {
		return usageError(err)
	}

	switch exists, err := c.repository().Exists(ctx); {
	case err != nil:
		return fmt.Errorf("no backup was made: %w", err)
	case !exists && c.Initialized:
		return c.URL.notInitializedError()
	case !exists && !c.JSON:
		fmt.Fprintf(t.err, "This is the first backup in %s. %s\n", safeText(c.URL.absolute()), c.URL.placeQuestion())
	}
	if err := c.URL.checkOwner(); err != nil {
		return fmt.Errorf("no backup was made: %w", err)
	}

	source, err := newRemoteSource(ctx, cluster)
	if err != nil {
		return err
	}

	logs := newTextLog(t, slog.LevelWarn)
	defer logs.Close()
	m, err := c.repository().Create(ctx, source, backup.Options{
		Name:      cmp.Or(c.Name, backup.NameOf(source.clock.At(time.Now()))),
		Rate:      int64(c.Rate),
		IsFull:    c.Full,
		IsPartial: c.Partial,
		Logger:    logs.Logger,
	})
	if err != nil {
		return backupError(fmt.Errorf("no backup was made: %w", err))
	}

	text := fmt.Sprintf("Backup %s captures the cluster as of %s: %v, %v of them new (%s).",
		m.Name, m.Time.Format(time.RFC3339), byteSize(m.Bytes), byteSize(m.NewBytes), speedText(m.NewBytes, began))
	if err := c.printResult(t, m.Summary, text); err != nil {
		return err
	}
	return partialError(m)
}

// partialError names the partitions that a backup lacks. It returns nil for a whole backup.
func partialError(m *backup.Manifest) error {
	if err := m.CheckWhole(); err != nil {
		return exitError{err, exitDegraded}
	}
	return nil
}

type backupListCommand struct {
	outputFlags
	repositoryArgument
}

// Run lists the backups, oldest first. If some manifests are unreadable, it lists the others and then fails.
func (c *backupListCommand) Run(ctx context.Context, t *terminal) error {
	all, listErr := c.repository().List(ctx)
	if len(all) == 0 && listErr != nil {
		return listErr
	}
	if len(all) == 0 && !c.JSON {
		fmt.Fprintf(t.err, "There is no backup in %s. %s\n", safeText(c.URL.absolute()), c.URL.placeQuestion())
	}

	rows := table{{"NAME", "TIME", "CLUSTER", "SIZE", "NEW", "MISSING PARTITIONS", "MADE BY", "PINNED"}}
	for _, b := range all {
		madeBy := "command"
		if b.IsScheduled {
			madeBy = "schedule"
		}
		pinned := "no"
		if b.IsPinned {
			pinned = "yes"
		}
		rows.add(b.Name, pointText(b.Time), b.ClusterID, byteSize(b.Bytes), byteSize(b.NewBytes),
			len(b.Missing), madeBy, pinned)
	}

	windows, windowsErr := c.repository().Windows(ctx, all)
	result := map[string]any{ // an empty list must not appear as null in JSON
		"backups": append([]backup.Summary{}, all...),
		"windows": append([]backup.Window{}, windows...),
	}
	printErr := c.printTable(t, result, rows)
	if !c.JSON {
		printWindows(t, windows)
	}
	return errors.Join(printErr, listErr, windowsErr, missingChangesError(windows))
}

// printWindows lists the times to which each cluster can be restored, and the gaps between them.
func printWindows(t *terminal, windows []backup.Window) {
	for i, w := range windows {
		if i == 0 || w.ClusterID != windows[i-1].ClusterID {
			fmt.Fprintf(t.out, "\nContinuous backup of cluster %s:\n", safeText(w.ClusterID))
		} else if gap := (backup.Window{From: windows[i-1].To, To: w.From}); gap.To.After(gap.From) {
			fmt.Fprintf(t.out, "  gap     %v\n", gap)
		}

		age := max(0, time.Since(w.To)).Round(time.Second)
		fmt.Fprintf(t.out, "  window  %v  %s, %v; newest recovery point %v ago\n",
			w, plural(w.Files, "change file", "change files"), byteSize(w.Bytes), age)
	}
}

// missingChangesError returns an error for each window that ends because a change file is missing.
func missingChangesError(windows []backup.Window) (err error) {
	for _, w := range windows {
		if w.Damage != "" {
			err = errors.Join(err, fmt.Errorf("%s. To clear this error, put the file back. Or, once a later window "+
				"exists, give up this one: holdfast backup delete the scheduled backups of cluster %s from %v",
				w.Damage, safeText(w.ClusterID), w))
		}
	}
	return err
}

type backupPinCommand struct {
	outputFlags
	repositoryArgument
	Name string `arg:"" help:"Name of the backup."`
}

// Run pins a backup.
func (c *backupPinCommand) Run(ctx context.Context, t *terminal) error {
	if err := c.repository().Pin(ctx, c.Name); err != nil {
		return backupError(err)
	}
	text := fmt.Sprintf("Backup %s is pinned. It is kept until you run holdfast backup unpin.", c.Name)
	if m, err := c.repository().Open(ctx, c.Name); err == nil && m.Chain != "" {
		text += " The pin does not keep the change files after it, which follow the schedule's --keep."
	}
	return c.printResult(t, map[string]any{"name": c.Name, "pinned": true}, text)
}

// backupUnpinCommand takes the same flags and arguments as backupPinCommand.
type backupUnpinCommand backupPinCommand

// Run removes a pin.
func (c *backupUnpinCommand) Run(ctx context.Context, t *terminal) error {
	if err := c.repository().Unpin(ctx, c.Name); err != nil {
		return backupError(err)
	}
	text := fmt.Sprintf("Backup %s is not pinned.", c.Name)
	return c.printResult(t, map[string]any{"name": c.Name, "pinned": false}, text)
}

type backupDeleteCommand struct {
	outputFlags
	repositoryArgument
	Names   []string `arg:"" optional:"" name:"name" help:"Backups to delete. Without a name, the command only removes the files of deleted and failed backups."`
	Orphans bool     `env:"-" help:"Also remove objects of unknown origin that no manifest refers to. This destroys any backup that is still being copied to the URL."`
}

// Run deletes backups.
func (c *backupDeleteCommand) Run(ctx context.Context, t *terminal) error {
	deleteBackups := c.repository().Delete
	if c.Orphans {
		deleteBackups = c.repository().DeleteWithOrphans
	}
	done, err := deleteBackups(ctx, c.Names...)
	if err != nil {
		return backupError(err)
	}

	text := fmt.Sprintf("%s deleted, %v freed.", plural(len(c.Names), "backup", "backups"), byteSize(done.FreedBytes))
	if done.ChangeBytes > 0 {
		text += " That includes change files, so holdfast backup list now shows a shorter window, or none."
	}
	if done.IsPostponed {
		text += " Another backup is being made, and may need the data. The next deletion frees the space."
	}
	if done.Orphans > 0 {
		text += fmt.Sprintf(" %v were kept, because %s no manifest. "+
			"If no backup is being copied to this URL, free them with --orphans.",
			byteSize(done.KeptBytes), plural(done.Orphans, "object has", "objects have"))
	}
	return c.printResult(t, done, text)
}
