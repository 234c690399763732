package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

type exportCommand struct {
	serverFlags
	Prefix   string `env:"-" empty:"" placeholder:"PREFIX" computed:"all keys" help:"Export only keys with this prefix."`
	Snapshot bool   `env:"-" help:"Export a consistent point in time by way of a temporary backup of all keys in TMPDIR. The output is unsorted. Requires the backup capability."`
	Partial  bool   `env:"-" help:"Like --snapshot, but skip unavailable partitions and list them. The exit code is 6 if there are any."`
}

// Run prints one key with its value per line. Without --snapshot, a key that changes during the export may appear
// with either its old or its new value.
func (c *exportCommand) Run(ctx context.Context, t *terminal, kv *client.Client, cluster *admin.Client) error {
	w := exportWriter{out: bufio.NewWriter(t.out)}
	if c.Snapshot || c.Partial {
		return c.exportSnapshot(ctx, t, cluster, &w)
	}

	for item, err := range kv.List(ctx, c.Prefix, client.WithValues()) {
		// Falling back is possible only before the first key, because the snapshot would repeat what was printed.
		if err != nil && w.keys == 0 && snapshotMaySucceed(ctx, kv, err) {
			fmt.Fprintln(t.err, err)
			fmt.Fprintln(t.err, "Partitions have too few replicas in sync, so the export continues as with --snapshot.")
			return c.exportSnapshot(ctx, t, cluster, &w)
		}
		if err != nil {
			return w.abort(err)
		}

		if err := w.write(&item); err != nil {
			return w.abort(err)
		}
	}
	return w.finish()
}

// snapshotMaySucceed reports whether a snapshot is worth trying after a list has failed with listErr.
func snapshotMaySucceed(ctx context.Context, kv *client.Client, listErr error) bool {
	isUnavailable := exitCodeOf(dataError(listErr)) == exitNotApplied
	return isUnavailable && isBelowMinInSync(ctx, kv)
}

// isBelowMinInSync reports whether any partition is short of in-sync replicas. A new primary then cannot commit its
// first entry, in which case it still serves backups but not lists.
func isBelowMinInSync(ctx context.Context, kv *client.Client) bool {
	all, err := kv.Partitions(ctx)
	if err != nil {
		return false // the caller then reports the error of its list
	}
	return slices.ContainsFunc(all.Partitions, func(p mapjson.Partition) bool { return len(p.Replicas) < p.MinInSync })
}

// snapshotRate is the default rate of backups, in bytes per second.
const snapshotRate = 32 << 20

// exportSnapshot prints the keys of a temporary backup. A partial export omits the end marker, so that an import
// reports the file as incomplete.
func (c *exportCommand) exportSnapshot(
	ctx context.Context, t *terminal, cluster *admin.Client, w *exportWriter,
) (err error) {
	source, err := newRemoteSource(ctx, cluster)
	if err != nil {
		return err
	}

	dir, err := os.MkdirTemp("", "holdfast-export-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, w.out.Flush(), os.RemoveAll(dir)) }()
	r, err := openRepository(dir)
	if err != nil {
		return err
	}

	logs := newTextLog(t, slog.LevelWarn)
	defer logs.Close()
	options := backup.Options{Name: "export", Rate: snapshotRate, IsPartial: c.Partial, Logger: logs.Logger}
	m, err := r.Create(ctx, source, options)
	if err != nil {
		return backupError(err)
	}
	return c.exportBackup(ctx, r, m, w)
}

// exportBackup prints the keys of a backup that have the prefix.
func (c *exportCommand) exportBackup(
	ctx context.Context, r backup.Repository, m *backup.Manifest, w *exportWriter,
) error {
	visitor := backup.Visitor{Value: func(v backup.Value) error {
		if !bytes.HasPrefix(v.Key, []byte(c.Prefix)) {
			return nil
		}
		return w.write(&client.Item{
			Key:             string(v.Key),
			Value:           v.Value,
			Size:            len(v.Value),
			HasTTL:          v.TTL > 0,
			ExpiresIn:       v.TTL - time.Since(m.Time), // the TTL counts from the time of the backup
			ContentType:     v.Format.ContentType(),
			ContentEncoding: v.Format.ContentEncoding(),
		})
	}}
	for id := range partition.ID(len(m.Partitions)) {
		if err := r.Read(ctx, m, id, visitor); err != nil {
			return err
		}
	}

	if err := partialError(m); err != nil {
		return err
	}
	return w.finish()
}

// exportWriter writes the lines of an export, and counts its keys.
type exportWriter struct {
	out  *bufio.Writer
	keys int
}

func (w *exportWriter) write(i *client.Item) error {
	w.keys++
	return printJSONLine(w.out, newExportLine(i))
}

// finish marks the export as complete, and flushes it.
func (w *exportWriter) finish() error {
	_, err := w.out.WriteString(exportEnd + "\n")
	return errors.Join(err, w.out.Flush())
}

// abort flushes an incomplete export, and returns its error with an exit code.
func (w *exportWriter) abort(err error) error { return errors.Join(dataError(err), w.out.Flush()) }
