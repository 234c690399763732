package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/vbauerster/mpb/v8"
	"github.com/vbauerster/mpb/v8/decor"

	"github.com/holdfast-io/holdfast/dataplane/client"
)

// An import sends a few batches at the same time. They are small, so that each node has room for them, and
// so that a lost response affects few keys.
const (
	parallelBatches = 4
	batchLines      = 250
	batchBytes      = 1 << 20 // a batch has at most this many bytes; a longer line is sent alone
)

type importCommand struct {
	serverFlags
	File string `arg:"" optional:"" help:"File that holdfast export has written, or several of them concatenated. Without it, or if it is -, the command reads standard input."`
}

// Run sets the keys of an export. It continues after a failure, and prints the lines that failed, so that
// they can be imported again. After them it prints the last line of an export, if the input ends with one.
func (c *importCommand) Run(ctx context.Context, t *terminal, server *client.Client) error {
	in, err := t.openInput(c.File)
	if err != nil {
		return err
	}
	defer in.Close()
	i := importer{server: server, failed: t.out, pending: map[string]bool{}, progress: newImportProgress(t.err, sizeOf(in))}
	if i.progress.bars != nil && isTerminal(t.out) {
		i.failed = i.progress.bars // the bars print other lines above themselves
	}
	complete, err := i.run(ctx, in)
	i.progress.close()
	if complete && i.failures > 0 {
		fmt.Fprintln(t.out, exportEnd)
	}
	fmt.Fprintf(t.err, "%s.\n", plural(i.done, "key imported", "keys imported"))
	if i.expired > 0 {
		fmt.Fprintf(t.err, "%s since the export. Expired lines are skipped: their keys keep any earlier value, also one from this import.\n", plural(i.expired, "key has expired", "keys have expired"))
	}
	switch {
	case err != nil:
		return err
	case i.failures > 0:
		return exitError{fmt.Errorf("%s failed, and are printed: import these again; the first error: %w", plural(i.failures, "line", "lines"), i.firstErr), exitNotApplied}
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

// importer writes the lines of an export.
type importer struct {
	server   *client.Client
	progress *importProgress

	mu       sync.Mutex      // mu guards the fields below
	failed   io.Writer       // the lines that failed are written here
	pending  map[string]bool // the keys that are read, and whose batch has not ended
	done     int
	expired  int
	failures int
	firstErr error
}

// run imports all lines, also those after the end of an export. complete is false unless the last line ends an export.
func (i *importer) run(ctx context.Context, in io.Reader) (complete bool, err error) {
	batches := batcher{slots: make(chan struct{}, parallelBatches), write: func(lines []importLine) { i.importLines(ctx, lines) }}
	defer batches.running.Wait()
	reader := bufio.NewReader(in)
	for err == nil {
		var line string
		line, err = readInterruptibly(ctx, func() (string, error) { return reader.ReadString('\n') })
		if ctx.Err() != nil {
			return false, ctx.Err()
		}
		line = strings.TrimSpace(line)
		if line != "" {
			complete = i.addLine(&batches, line)
		}
	}
	batches.flush()
	if !errors.Is(err, io.EOF) {
		return false, fmt.Errorf("read the export: %w", err)
	}
	return complete, nil
}

// addLine adds a line to the next batch, and reports whether the line ends an export.
func (i *importer) addLine(batches *batcher, text string) (isEnd bool) {
	item, isEnd, err := parseExportLine(text)
	switch {
	case err != nil:
		i.note(text, err)
		i.progress.add(1, len(text)+1)
	case isEnd:
		batches.flush() // the next export may take long to begin
	default:
		for !i.claim(string(item.Bytes())) { // batches have no order, and the last line of a key must win
			batches.flush()
			batches.running.Wait()
		}
		batches.add(importLine{text: text, item: item})
	}
	return isEnd
}

// claim marks a key as pending. It returns false if the key is pending already.
func (i *importer) claim(key string) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	wasPending := i.pending[key]
	i.pending[key] = true
	return !wasPending
}

// release ends the claims of a batch.
func (i *importer) release(lines []importLine) {
	i.mu.Lock()
	defer i.mu.Unlock()
	for _, line := range lines {
		delete(i.pending, string(line.item.Bytes()))
	}
}

// batcher collects lines, and writes each batch in a goroutine of its own.
type batcher struct {
	write   func([]importLine)
	slots   chan struct{} // an element for each running batch
	running sync.WaitGroup
	lines   []importLine
	bytes   int
}

func (b *batcher) add(line importLine) {
	if len(b.lines) == batchLines || b.bytes+len(line.text) > batchBytes {
		b.flush()
	}
	b.lines = append(b.lines, line)
	b.bytes += len(line.text)
}

// flush starts to write the collected lines.
func (b *batcher) flush() {
	lines := b.lines
	b.lines = nil
	b.bytes = 0
	b.slots <- struct{}{}
	b.running.Go(func() {
		b.write(lines)
		<-b.slots
	})
}

// importLines writes the lines whose values have not expired.
func (i *importer) importLines(ctx context.Context, lines []importLine) {
	defer i.release(lines)
	batch := make([]importLine, 0, len(lines))
	bytes := 0
	for _, line := range lines {
		bytes += len(line.text) + 1
		var err error
		if line.operation, err = line.item.operation(); err != nil {
			i.note(line.text, err)
			continue
		}
		batch = append(batch, line)
	}
	i.write(ctx, batch, 1)
	i.progress.add(len(lines), bytes)
}

// note counts a line that was imported, or has failed.
func (i *importer) note(line string, err error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if err == nil {
		i.done++
		return
	}
	if errors.Is(err, errExpired) {
		i.expired++
		return
	}
	i.failures++
	if i.firstErr == nil {
		i.firstErr = err
	}
	fmt.Fprintln(i.failed, line)
}

// importAttempts limits the attempts at a write whose outcome is unknown. The client itself retries what was
// not applied.
const importAttempts = 3

// importLine is a line of an export, with its operation.
type importLine struct {
	text      string
	item      exportLine
	operation client.Op // importLines sets it, because its TTL counts from then
}

// write writes the keys in one batch, and notes the result of each. It retries only those whose outcome is unknown.
func (i *importer) write(ctx context.Context, lines []importLine, attempt int) {
	if len(lines) == 0 {
		return
	}
	operations := make([]client.Op, len(lines))
	for n, line := range lines {
		operations[n] = line.operation
	}
	results, err := i.server.Batch(ctx, operations)
	if results == nil && isInvalidRequest(err) && len(lines) > 1 {
		// Nothing was applied. One of the lines is not valid.
		i.write(ctx, lines[:len(lines)/2], attempt)
		i.write(ctx, lines[len(lines)/2:], attempt)
		return
	}
	var again []importLine
	for n, line := range lines {
		failure := err
		if results != nil {
			failure = results[n].Err
		}
		if errors.Is(failure, client.ErrOutcomeUnknown) && attempt < importAttempts && ctx.Err() == nil {
			again = append(again, line)
			continue
		}
		i.note(line.text, failure)
	}
	i.write(ctx, again, attempt+1)
}

// importProgress shows how much of an export is imported, as a progress bar on a terminal. Its methods may
// be called from any goroutine.
type importProgress struct {
	bars  *mpb.Progress // nil if there is no terminal
	bar   *mpb.Bar
	lines atomic.Int64
}

// newImportProgress returns the progress of an import of that many bytes; 0: unknown.
func newImportProgress(w io.Writer, size int64) *importProgress {
	p := &importProgress{bars: newBars(w)}
	if p.bars == nil {
		return p
	}
	left := decor.AverageETA(decor.ET_STYLE_GO, decor.WCSyncSpace)
	if size == 0 {
		left = decor.Name("")
	}
	p.bar = p.bars.AddBar(size,
		mpb.BarRemoveOnComplete(),
		mpb.PrependDecorators(decor.Name("import", decor.WCSyncSpaceR)),
		mpb.AppendDecorators(decor.Any(p.describe, decor.WCSyncSpaceR), left),
	)
	return p
}

func (p *importProgress) describe(s decor.Statistics) string {
	return fmt.Sprintf("%s, %v", plural(int(p.lines.Load()), "key", "keys"), byteSize(s.Current))
}

// add notes that lines with that many bytes are done.
func (p *importProgress) add(lines, bytes int) {
	p.lines.Add(int64(lines))
	if p.bar != nil {
		p.bar.IncrBy(bytes)
	}
}

// close removes the bar.
func (p *importProgress) close() {
	if p.bars != nil {
		p.bar.Abort(true)
		p.bars.Wait()
	}
}
