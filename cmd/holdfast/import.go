package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/importer"
	"github.com/holdfast-io/holdfast/transport/textfile"
)

type importCommand struct {
	serverFlags
	redisSourceFlags
	File string `arg:"" optional:"" help:"Output of one or more runs of holdfast export. End a file of your own with the line {\"end\":true}. Omit it or use - to read standard input."`
}

// Run imports keys from an export file or from Redis.
func (c *importCommand) Run(ctx context.Context, t *terminal, kv *client.Client, cluster *admin.Client) error {
	switch {
	case c.From != "" && c.File != "":
		return usageErrorf("--from replaces the file; leave one out")
	case c.From != "":
		return c.importRedis(ctx, t, kv, cluster)
	case strings.Contains(c.File, "://"): // the error from opening it as a file would reveal the URL's password
		return usageErrorf("a URL needs its flag: holdfast import --from URL")
	}
	return c.importFile(ctx, t, kv, newClusterClock(ctx, kv, cluster))
}

// importFile imports an export file, carrying on after failures. It prints the lines that failed, followed by a
// trailer, so that its output is itself an export that can be imported again.
func (c *importCommand) importFile(ctx context.Context, t *terminal, kv *client.Client, clock clusterClock) error {
	in, err := t.openInput(c.File)
	if err != nil {
		return err
	}
	defer in.Close()

	progress := newImportProgress(t, "import", sizeOf(in))
	ending, err := importLines(ctx, in, importer.New(kv), clock, progress)
	progress.close()

	trailer := exportTrailer{End: ending == endMarker}
	if !trailer.End {
		trailer.Error = incompleteExport
	}
	if c.JSON {
		trailer.Imported = &progress.done
		trailer.Expired = &progress.expired
		trailer.Failed = &progress.failed
	}
	if c.JSON || progress.failed > 0 {
		err = errors.Join(err, printJSONLine(t.out, trailer))
	}
	printImportCounts(t.err, progress) // even a failed import may have written keys

	switch {
	case err != nil:
		return err
	case progress.firstInvalid != nil:
		return usageErrorf("%s failed; correct any that are invalid or too large, "+
			"then import this command's output; first error: %w",
			plural(progress.failed, "line", "lines"), progress.firstInvalid)
	case progress.failed > 0:
		return exitErrorf(exitNotApplied, "%s failed; import this command's output to retry; first error: %w",
			plural(progress.failed, "line", "lines"), progress.firstErr)
	case ending == failedExport:
		return errors.New("the file is incomplete: an export in it has failed, so repeat that export; " +
			"the keys that the file contains were imported")
	case ending == noEndMarker:
		return fmt.Errorf("the file is incomplete: it looks like a truncated export, although its keys were imported. "+
			"If you wrote the file yourself, append this line to it: %s", exportEnd)
	}
	return nil
}

// printImportCounts reports how many of a file's keys were imported, and how many had expired.
func printImportCounts(w io.Writer, progress *importProgress) {
	fmt.Fprintf(w, "%s.\n", plural(progress.done, "key imported", "keys imported"))
	if progress.expired > 0 {
		fmt.Fprintf(w, "%s since the export. "+
			"Expired lines were skipped, so their keys keep any earlier value, even one from this import.\n",
			plural(progress.expired, "key has expired", "keys have expired"))
	}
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

// inputEnding says whether the input of an import was complete.
type inputEnding int

const (
	noEndMarker  inputEnding = iota // the last line is not exportEnd
	endMarker                       // the input is complete
	failedExport                    // one of the concatenated exports ends with an error, whatever follows it
)

// importLines imports every line. It reads past trailers, because the input may consist of several concatenated
// exports.
func importLines(
	ctx context.Context, in io.Reader, to *importer.Importer, clock clusterClock, progress *importProgress,
) (ending inputEnding, _ error) {
	defer to.Wait(ctx) // the counts are final only after the last batch

	reader := bufio.NewReader(textfile.NewReader(in))
	for number := 1; ; number++ {
		line, err := readInterruptibly(ctx, func() (string, error) { return readLine(reader) })
		if ctx.Err() != nil {
			return noEndMarker, ctx.Err()
		}
		if errors.Is(err, bufio.ErrTooLong) {
			return noEndMarker, usageErrorf("line %d is too long: want at most %v, with one key on each line; "+
				"the import has stopped there", number, byteSize(maxExportLineBytes))
		}

		line = strings.TrimPrefix(line, "\ufeff") // each of several concatenated files may have a byte order mark

		// A final line without a newline arrives together with the error.
		if line = strings.TrimSpace(line); line != "" {
			trailer := importLine(ctx, number, line, to, clock, progress)
			switch {
			case ending == failedExport, trailer != nil && !trailer.End:
				ending = failedExport
			case trailer != nil:
				ending = endMarker
			default:
				ending = noEndMarker
			}
		}
		if errors.Is(err, io.EOF) {
			return ending, nil
		}
		if err != nil {
			return noEndMarker, fmt.Errorf("read the export: %w", err)
		}
	}
}

// readLine is like ReadString, with a limit. bufio.Scanner has one too, but searches the whole line again after each
// read, which takes minutes for a long line.
func readLine(r *bufio.Reader) (string, error) {
	var line strings.Builder
	for {
		part, err := r.ReadSlice('\n')
		if line.Len()+len(part) > maxExportLineBytes {
			return "", bufio.ErrTooLong
		}
		line.Write(part)
		if !errors.Is(err, bufio.ErrBufferFull) {
			return line.String(), err
		}
	}
}

// importLine adds a key to the next batch. It returns nil unless the line ends an export.
func importLine(
	ctx context.Context, number int, line string, to *importer.Importer, clock clusterClock, p *importProgress,
) *exportTrailer {
	size := len(line) + len("\n")
	done := func(err error) {
		if errors.Is(err, importer.ErrTTLTooLong) {
			err = usageErrorf(`field "expires_at": %w; leave the field out if the key should never expire`, err)
		}
		if err != nil {
			err = fmt.Errorf("line %d: %w", number, err)
		}
		p.note(size, err, func() string { return line })
	}

	item, trailer, err := parseExportLine(line)
	if err != nil {
		done(usageError(err))
		return nil
	}
	if trailer != nil {
		to.Flush(ctx) // in a pipe, the next export may not begin for a while
		return trailer
	}

	record, err := item.record(clock)
	if err != nil {
		done(err)
		return nil
	}
	to.Add(ctx, record, done)
	return nil
}
