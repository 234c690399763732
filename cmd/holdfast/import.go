package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/importer"
)

type importCommand struct {
	serverFlags
	redisSourceFlags
	File string `arg:"" optional:"" help:"File that holdfast export has written, or several of them concatenated. Without it, or if it is -, the command reads standard input."`
}

// Run sets the keys of an export, or those of Redis.
func (c *importCommand) Run(ctx context.Context, t *terminal, server *client.Client) error {
	switch {
	case c.From != "" && c.File != "":
		return usageError(errors.New("--from replaces the file; leave one out"))
	case c.From != "":
		return c.runFromRedis(ctx, t, server)
	case strings.Contains(c.File, "://"): // the error of os.Open would print the password
		return usageError(errors.New("a URL needs its flag: holdfast import --from URL"))
	}
	return c.importFile(ctx, t, server)
}

// importFile continues after a failure, and prints the lines that failed, so that they can be imported again.
// After them it prints the last line of an export, if the input ends with one.
func (c *importCommand) importFile(ctx context.Context, t *terminal, server *client.Client) error {
	in, err := t.openInput(c.File)
	if err != nil {
		return err
	}
	defer in.Close()
	p := newImportProgress(t, "import", sizeOf(in))
	complete, err := importLines(ctx, in, importer.New(server), p)
	p.close()
	if complete && p.failed > 0 {
		fmt.Fprintln(t.out, exportEnd)
	}
	fmt.Fprintf(t.err, "%s.\n", plural(p.done, "key imported", "keys imported"))
	if p.expired > 0 {
		fmt.Fprintf(t.err, "%s since the export. Expired lines are skipped: their keys keep any earlier value, also one from this import.\n", plural(p.expired, "key has expired", "keys have expired"))
	}
	switch {
	case err != nil:
		return err
	case p.failed > 0:
		return exitError{fmt.Errorf("%s failed, and are printed: import these again; the first error: %w", plural(p.failed, "line", "lines"), p.firstErr), exitNotApplied}
	case !complete:
		return exitError{errors.New("the file is incomplete: its last line is not " + exportEnd + "; the keys that it has are imported"), exitFailure}
	}
	return nil
}

// sizeOf returns the size of a file, or 0 if it is unknown.
func sizeOf(in io.Reader) int64 {
	if f, ok := in.(*os.File); ok {
		if info, err := f.Stat(); err == nil && info.Mode().IsRegular() {
			return info.Size()
		}
	}
	return 0
}

// importLines imports all lines, also those after the end of an export. complete is false unless the last line ends an export.
func importLines(ctx context.Context, in io.Reader, to *importer.Importer, p *importProgress) (complete bool, err error) {
	defer to.Wait(ctx)
	reader := bufio.NewReader(in)
	for err == nil {
		var line string
		line, err = readInterruptibly(ctx, func() (string, error) { return reader.ReadString('\n') })
		if ctx.Err() != nil {
			return false, ctx.Err()
		}
		line = strings.TrimSpace(line)
		if line != "" {
			complete = importLine(ctx, line, to, p)
		}
	}
	if !errors.Is(err, io.EOF) {
		return false, fmt.Errorf("read the export: %w", err)
	}
	return complete, nil
}

// importLine adds a line to the next batch, and reports whether the line ends an export.
func importLine(ctx context.Context, line string, to *importer.Importer, p *importProgress) (isEnd bool) {
	done := func(err error) { p.note(len(line)+1, err, func() string { return line }) }
	item, isEnd, err := parseExportLine(line)
	switch {
	case err != nil:
		done(err)
	case isEnd:
		to.Flush(ctx) // the next export may take long to begin
	default:
		to.Add(ctx, item.record(), done)
	}
	return isEnd
}
