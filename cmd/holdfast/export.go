package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"net/http"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/backup/bucket"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

type exportCommand struct {
	serverFlags
	Prefix   string `env:"-" empty:"" placeholder:"PREFIX" computed:"all keys" help:"Export only keys with this prefix. Without --snapshot, the export is a sorted list, which is a snapshot if it fits into one page of about 1 MiB, and otherwise prints a warning."`
	Snapshot *bool  `env:"-" computed:"true without --prefix" help:"Export a consistent point in time, unsorted, by way of a temporary copy of all keys in TMPDIR. Requires the backup capability. With --snapshot=false, the export is a sorted list, which never pauses a writer but may contain a part of a transaction."`
	Partial  bool   `env:"-" help:"Like --snapshot, but skip unavailable partitions and list them. The exit code is 6 if there are any."`
}

// Run prints one key with its value per line.
func (c *exportCommand) Run(ctx context.Context, t *terminal, kv *client.Client, cluster *admin.Client) error {
	w := &exportWriter{out: bufio.NewWriter(t.out)}
	err := c.export(ctx, t, kv, cluster, w)
	if err != nil && !isTerminal(t.out) {
		w.markFailed()
	}
	return err
}

// export prints a list or a snapshot.
func (c *exportCommand) export(
	ctx context.Context, t *terminal, kv *client.Client, cluster *admin.Client, w *exportWriter,
) error {
	switch {
	case c.Partial && c.forbidsSnapshot():
		return usageErrorf("--partial requires a snapshot; leave out --snapshot=false")
	case c.forbidsSnapshot():
		return c.exportList(ctx, t, kv, cluster, w)
	case c.Snapshot != nil || c.Partial || c.Prefix == "":
		return c.exportSnapshot(ctx, t, cluster, w)
	}

	// Falling back is possible only before the first key, because the snapshot would repeat what was printed.
	err := c.exportList(ctx, t, kv, cluster, w)
	if w.keys > 0 || !snapshotMaySucceed(ctx, kv, err) {
		return err
	}
	fmt.Fprintln(t.err, err)
	fmt.Fprintln(t.err, "Partitions have too few replicas in sync, so the export continues as with --snapshot.")
	return c.exportSnapshot(ctx, t, cluster, w)
}

func (c *exportCommand) forbidsSnapshot() bool { return c.Snapshot != nil && !*c.Snapshot }

// exportList prints the keys of a list, and warns if they are not the snapshot that the caller may have hoped for.
//
// A stream would keep its snapshot beyond one page. But its lines wait in buffers while the output is slow, and
// because their TTLs are relative, the keys would gain that time.
func (c *exportCommand) exportList(
	ctx context.Context, t *terminal, kv *client.Client, cluster *admin.Client, w *exportWriter,
) error {
	var isSnapshot bool
	clock := newClusterClock(ctx, kv, cluster)
	for item, err := range c.list(ctx, kv, &isSnapshot) {
		if err != nil {
			return w.abort(err)
		}

		var expiresAt time.Time
		if item.HasTTL {
			if expiresAt, err = clock(time.Now().Add(item.ExpiresIn)); err != nil {
				return w.abort(err)
			}
		}
		if err := w.write(&item, expiresAt); err != nil {
			return w.abort(err)
		}
	}

	if err := c.finish(w); err != nil {
		return err
	}
	if !isSnapshot && !c.forbidsSnapshot() {
		fmt.Fprintln(t.err, noSnapshotWarning)
	}
	return nil
}

// noSnapshotWarning goes to standard error, because the import of 0.8.0 rejects a last line with another field.
const noSnapshotWarning = "Warning: the export is not a snapshot, and may contain a part of a transaction. " +
	"A list is one only from cluster version 6 on, if it fits into a page of about 1 MiB and can be read in time. " +
	"Add --snapshot to export one point in time, or --snapshot=false to accept a list."

// list returns the keys as a snapshot if the cluster provides one in a single page. Otherwise it starts over and reads
// each key on its own, because a snapshot of each page would pause writers without making the export consistent.
func (c *exportCommand) list(ctx context.Context, kv *client.Client, isSnapshot *bool) iter.Seq2[client.Item, error] {
	return func(yield func(client.Item, error) bool) {
		if !c.forbidsSnapshot() {
			for item, err := range kv.List(ctx, c.Prefix, client.WithValues(), client.ReportSnapshot(isSnapshot)) {
				if !*isSnapshot && (err == nil || mayLackOnlySnapshot(err)) {
					break
				}
				if !yield(item, err) || err != nil {
					return
				}
			}
		}
		if !*isSnapshot {
			kv.List(ctx, c.Prefix, client.WithValues(), client.PerKey(), client.PageSize(maxListPageSize))(yield)
		}
	}
}

// mayLackOnlySnapshot reports whether a list may have failed because its keys kept changing or stayed locked.
func mayLackOnlySnapshot(err error) bool {
	e, ok := errors.AsType[*client.Error](err)
	return ok && e.Status == http.StatusServiceUnavailable
}

// finish ends a complete export, unless its prefix was a mistake.
func (c *exportCommand) finish(w *exportWriter) error {
	if err := unmatchedPrefixError(c.Prefix); err != nil && w.keys == 0 {
		return err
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

// listAdvice is the way out if a snapshot is not possible.
const listAdvice = "add --snapshot=false for an export that may contain a part of a transaction"

// exportSnapshot prints the keys of a temporary backup. A partial export fails, so that an import reports the file as
// incomplete.
func (c *exportCommand) exportSnapshot(ctx context.Context, t *terminal, cluster *admin.Client, w *exportWriter) error {
	source, err := newRemoteSource(ctx, cluster)
	if errors.Is(err, admin.ErrPermissionDenied) {
		return usageErrorf("%w; a consistent export requires the backup capability: use a role that has it, or %s",
			err, listAdvice)
	}
	if err != nil {
		return err
	}

	temporary, err := bucket.NewTemporary(os.TempDir())
	if err != nil {
		return tempDirError(err)
	}
	defer func() { _ = temporary.Close() }() // the export does not depend on it

	// If the caller may not view the size, the copy itself detects a full disk.
	if size, err := cluster.DataBytes(ctx); err == nil {
		source.dataBytes = size
	}
	if err := checkSpaceForSnapshot(temporary, source.dataBytes); err != nil {
		return tempDirError(err)
	}

	logs := newTextLog(t, slog.LevelWarn)
	defer logs.Close()
	r := backup.Repository{Bucket: temporary}
	options := backup.Options{Name: "export", Rate: snapshotRate, IsPartial: c.Partial, Logger: logs.Logger}
	m, err := r.Create(ctx, source, options)
	switch {
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return tempDirError(err)
	case errors.Is(err, backup.ErrRejected):
		return usageErrorf("%w; without a snapshot, the export may still work: %s", err, listAdvice)
	case err != nil && ctx.Err() == nil: // a stalling node prevents the hold of all primaries, but not a list
		return w.abort(fmt.Errorf("%w; if a retry fails too, %s", err, listAdvice))
	case err != nil:
		return w.abort(err)
	}

	if err := c.exportBackup(ctx, r, m, w); err != nil {
		return w.abort(err)
	}
	return nil
}

// checkSpaceForSnapshot fails if the cluster's keys and values exceed the free space.
func checkSpaceForSnapshot(temporary *bucket.Temporary, size int64) error {
	free, err := temporary.FreeSpace()
	if err != nil {
		return err
	}
	if size > free {
		return fmt.Errorf("the keys have %v, but only %v is free", byteSize(size), byteSize(free))
	}
	return nil
}

func tempDirError(err error) error {
	return usageErrorf("a consistent export needs a temporary copy of all keys in %s: %w; "+
		"set TMPDIR to a directory with more space, or %s", os.TempDir(), err, listAdvice)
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
			ContentType:     v.Format.ContentType(),
			ContentEncoding: v.Format.ContentEncoding(),
		}, m.Time.Add(v.TTL)) // the TTL counts from the cluster time of the backup
	}}
	for id := range partition.ID(len(m.Partitions)) {
		if err := r.Read(ctx, m, id, visitor); err != nil {
			return err
		}
	}

	if err := partialError(m); err != nil {
		return err
	}
	return c.finish(w)
}

// exportWriter writes the lines of an export, and counts its keys.
type exportWriter struct {
	out  *bufio.Writer
	keys int
}

func (w *exportWriter) write(i *client.Item, expiresAt time.Time) error {
	w.keys++
	return printJSONLine(w.out, newExportLine(i, expiresAt))
}

// finish marks the export as complete, and flushes it.
func (w *exportWriter) finish() error {
	_, err := w.out.WriteString(exportEnd + "\n")
	return errors.Join(err, w.out.Flush())
}

// markFailed ends an incomplete export. It returns no error, because the output itself may be what has failed.
func (w *exportWriter) markFailed() {
	_ = printJSONLine(w.out, exportTrailer{Error: incompleteExport})
	_ = w.out.Flush()
}

// abort flushes an incomplete export, and returns its error with an exit code.
func (w *exportWriter) abort(err error) error { return errors.Join(dataError(err), w.out.Flush()) }
