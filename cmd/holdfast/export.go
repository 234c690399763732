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

	"github.com/go-json-experiment/json"

	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/importer"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// exportEnd is the last line of an export. A file without it is incomplete.
const exportEnd = `{"end":true}`

// exportLine is one key in an export. It records an absolute expiry time instead of a TTL, so that an import does not
// extend the value's life.
type exportLine struct {
	listedItem
	ExpiresAt *time.Time `json:"expires_at,omitzero"`
}

func newExportLine(i *client.Item) exportLine {
	const withValue = true
	line := exportLine{listedItem: newListedItem(i, withValue)}
	if i.HasTTL {
		line.ExpiresIn = nil
		line.ExpiresAt = new(time.Now().Add(i.ExpiresIn).UTC().Truncate(time.Millisecond))
	}
	return line
}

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

// parseExportLine decodes a key or the end marker. It rejects invalid Unicode and duplicate or unknown fields, because
// guessing at their meaning could write the wrong key.
func parseExportLine(line string) (item exportLine, isEnd bool, err error) {
	if err := json.Unmarshal([]byte(line), &item, json.RejectUnknownMembers(true)); err != nil {
		if isExportEnd(line) { // the marker fails to decode, because exportLine has no field "end"
			return item, true, nil
		}
		var semantic *json.SemanticError
		if errors.As(err, &semantic) && semantic.Err != nil {
			err = fmt.Errorf("%s: %w", semantic.JSONPointer, semantic.Err) // keep Go type names out of the message
		}
		return item, false, fmt.Errorf("line %.80q: %w", line, err)
	}
	if err := item.validate(); err != nil {
		return item, false, fmt.Errorf("line %.80q %w", line, err)
	}
	return item, false, nil
}

// validate checks that a line has exactly one key and one value. Its error continues a sentence that names the line.
func (item *exportLine) validate() error {
	lacksKey := len(item.Bytes()) == 0 || item.IsPrefix
	lacksValue := item.Value == nil && item.ValueBase64 == nil
	switch {
	case item.Text != "" && item.Base64 != nil:
		return errors.New("has both key and key_base64: leave one out")
	case item.Value != nil && item.ValueBase64 != nil:
		return errors.New("has both value and value_base64: leave one out")
	case lacksKey || lacksValue:
		return errors.New("has no key or no value: use the output of holdfast export")
	case item.ExpiresIn != nil:
		return errors.New("uses expires_in, which lacks a start time: use expires_at, as holdfast export does")
	}
	return nil
}

// isExportEnd reports whether a line is the end marker, even if another tool has reformatted it.
func isExportEnd(line string) bool {
	var marker struct {
		End bool `json:"end"`
	}
	err := json.Unmarshal([]byte(line), &marker, json.RejectUnknownMembers(true))
	return err == nil && marker.End
}

// record converts a line that parseExportLine has accepted into the importer's input.
func (item *exportLine) record() importer.Record {
	r := importer.Record{
		Key:             string(item.Bytes()),
		Value:           item.ValueBase64,
		ContentType:     item.ContentType,
		ContentEncoding: item.Encoding,
		ExpiresAt:       item.ExpiresAt,
	}
	if item.Value != nil {
		r.Value = []byte(*item.Value)
	}
	return r
}
