package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/backup/salvage"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
)

type recoverSalvageCommand struct {
	Dirs      []directory `arg:"" name:"dir" help:"Data directories of all nodes, which must be stopped. The directories are not modified."`
	Partition []string    `env:"-" placeholder:"N" computed:"all" help:"Salvage only these partitions: 5 or partition-5."`
	Uncertain string      `env:"-" placeholder:"FILE" computed:"none" help:"New file for the values that may be stale, deleted or uncommitted, in the same format."`
}

// Run prints the values that are certainly current as an export, and reports uncertain ones on standard error.
// It does not contact any server.
func (c *recoverSalvageCommand) Run(ctx context.Context, t *terminal) error {
	var dirs []string
	for _, dir := range c.Dirs {
		dirs = append(dirs, string(dir))
	}
	source, err := salvage.Open(dirs)
	if err != nil {
		return usageError(err)
	}
	defer source.Close() //nolint:errcheck // the locks are released when the process exits, at the latest
	only, err := c.partitions(source.Partitions)
	if err != nil {
		return usageError(err)
	}

	if c.Uncertain == "" {
		return c.export(ctx, t, source, only, io.Discard) // uncertain values are only counted
	}
	file, err := os.OpenFile(c.Uncertain, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return usageErrorf("--uncertain: want a new file: %w", err)
	}
	err = c.export(ctx, t, source, only, file)

	// A failed close replaces the result. Joined with a silentExit, its message would not be printed.
	if closeErr := file.Close(); closeErr != nil {
		return closeErr
	}
	return err
}

// export writes the certain values to standard output and the others to uncertain, and then prints the summary.
func (c *recoverSalvageCommand) export(
	ctx context.Context, t *terminal, source *salvage.Source, only []partition.ID, uncertain io.Writer,
) error {
	out := salvageOutput{
		certain:   exportWriter{out: bufio.NewWriter(t.out)},
		uncertain: exportWriter{out: bufio.NewWriter(uncertain)},
		report:    t.err,
	}
	if err := source.Run(ctx, only, &out); err != nil {
		out.certain.markFailed()
		out.uncertain.markFailed()
		return err
	}
	if err := errors.Join(out.certain.finish(), out.uncertain.finish()); err != nil {
		return err
	}
	return c.printSummary(t, &out)
}

// printSummary counts the salvaged values. It exits with exitDegraded if there was a warning.
func (c *recoverSalvageCommand) printSummary(t *terminal, out *salvageOutput) error {
	certain := plural(out.certain.keys, "value is certain", "values are certain")
	fmt.Fprintf(t.err, "%s, %d uncertain.\n", certain, out.uncertain.keys)
	if out.uncertain.keys > 0 && c.Uncertain == "" {
		fmt.Fprintln(t.err, "The output lacks the uncertain values. To save them, add --uncertain FILE.")
	}
	if out.hasWarning {
		return silentExit(exitDegraded)
	}
	return nil
}

// partitions parses --partition. count is the cluster's number of partitions, or 0 if it is unknown.
func (c *recoverSalvageCommand) partitions(count int) (ids []partition.ID, err error) {
	for _, text := range c.Partition {
		id, err := partition.ParseID(text)
		if err != nil {
			return nil, fmt.Errorf("--partition: %w", err)
		}
		if count > 0 && int(id) >= count {
			return nil, fmt.Errorf("--partition %s: want 0 to %d", text, count-1)
		}
		ids = append(ids, id)
	}
	return ids, nil
}

// salvageOutput sorts salvaged values into two exports, and prints warnings.
type salvageOutput struct {
	certain, uncertain exportWriter
	report             io.Writer
	hasWarning         bool
}

// Item implements salvage.Output.
func (o *salvageOutput) Item(item salvage.Item) error {
	to := &o.uncertain
	if item.IsCertain {
		to = &o.certain
	}

	// The TTL has kept running since the node stopped, so that an import brings back no value that has expired.
	expiresAt := item.ExpiresAt
	if expiresAt.IsZero() { // the directories record no cluster time, and there is no cluster to ask
		expiresAt = time.Now().Add(item.TimeLeft)
	}

	return to.write(&client.Item{
		Key:             item.Key,
		Value:           item.Value,
		Size:            len(item.Value),
		HasTTL:          item.TimeLeft > 0,
		ContentType:     item.Format.ContentType(),
		ContentEncoding: item.Format.ContentEncoding(),
	}, expiresAt)
}

// Warn implements salvage.Output.
func (o *salvageOutput) Warn(w salvage.Warning) {
	o.hasWarning = true
	if w.Key == "" { // the warning concerns the whole partition
		fmt.Fprintf(o.report, "%v: %s\n", w.Partition, w.Reason)
		return
	}
	fmt.Fprintf(o.report, "%v: key %q: %s\n", w.Partition, w.Key, w.Reason)
}
