package main

import (
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vbauerster/mpb/v8"
	"github.com/vbauerster/mpb/v8/decor"

	"github.com/holdfast-io/holdfast/dataplane/importer"
	"github.com/holdfast-io/holdfast/dataplane/importer/redissource"
)

// These intervals limit how often progress is shown: as a bar on a terminal, and as lines anywhere else.
const (
	barInterval  = 50 * time.Millisecond
	lineInterval = 10 * time.Second
)

// importProgress counts the results of an import, prints the keys that were not imported, and shows the progress.
// note is safe for concurrent use. The caller may read the counts after close.
type importProgress struct {
	name  string
	total int64         // the size of the source, in bytes for a file and in keys for Redis, or 0 if unknown
	log   io.Writer     // receives the progress lines if there is no terminal
	bars  *mpb.Progress // nil if there is no terminal
	bar   *mpb.Bar      // the only bar in bars, or nil
	keys  atomic.Int64  // the keys processed so far, which the bar reads from its own goroutine

	isOnTerminal bool // standard output is a terminal, which a malformed line must not control

	mu       sync.Mutex // mu guards the fields below
	out      io.Writer  // receives one line for each key that failed or does not fit
	position int64      // in the unit of total
	shownAt  time.Time
	done     int   // keys that succeeded
	expired  int   // keys that were skipped because their TTL had run out
	unfit    int   // Redis keys that Holdfast cannot store
	failed   int   // keys with any other error
	firstErr error // the error of the first key that failed
	// firstInvalid is the first of those errors that a retry cannot fix, such as a malformed line or a denied key.
	firstInvalid error
}

func newImportProgress(t *terminal, name string, total int64) *importProgress {
	p := &importProgress{name: name, total: total, log: t.err, out: t.out, bars: newBars(t.err), shownAt: time.Now()}
	p.isOnTerminal = isTerminal(t.out)
	if p.bars == nil {
		return p
	}
	if p.isOnTerminal {
		p.out = p.bars // the bars print other lines above themselves
	}

	timeLeft := decor.AverageETA(decor.ET_STYLE_GO, decor.WCSyncSpace)
	if total == 0 {
		timeLeft = decor.Name("")
	}
	position := decor.Any(func(s decor.Statistics) string { return p.describe(s.Current) }, decor.WCSyncSpaceR)

	// A bar that is created with a total completes on reaching it, but the source may grow during the import.
	p.bar = p.bars.AddBar(0,
		mpb.PrependDecorators(decor.Name(name, decor.WCSyncSpaceR)),
		mpb.AppendDecorators(position, timeLeft),
	)
	p.bar.SetTotal(total, keepBarRunning)
	return p
}

// describe formats the number of processed keys and, if the total is known, position as a percentage of it.
func (p *importProgress) describe(position int64) string {
	text := plural(int(p.keys.Load()), "key", "keys")
	if p.total > 0 {
		text += fmt.Sprintf(", %d %%", min(100, 100*position/p.total))
	}
	return text
}

// note records the result of one key and advances the progress by size, in the unit of total. If the key failed or
// does not fit, it prints the line that failureLine returns.
func (p *importProgress) note(size int, err error, failureLine func() string) {
	p.mu.Lock()
	defer p.mu.Unlock()

	_, isUnfit := errors.AsType[redissource.UnfitError](err)
	switch {
	case err == nil:
		p.done++
	case errors.Is(err, importer.ErrExpired):
		p.expired++
	case isUnfit:
		p.unfit++
		p.printFailure(failureLine())
	default:
		p.failed++
		if p.firstErr == nil {
			p.firstErr = err
		}
		if p.firstInvalid == nil && exitCodeOf(dataError(err)) == exitUsage {
			p.firstInvalid = err
		}
		p.printFailure(failureLine())
	}

	p.position += int64(size)
	p.keys.Add(1)
	p.show()
}

// printFailure prints the line for a key that was not imported. The caller holds mu.
func (p *importProgress) printFailure(line string) {
	if p.isOnTerminal {
		line = safeText(line)
	}
	fmt.Fprintln(p.out, line)
}

// show updates the display if enough time has passed. The caller holds mu.
func (p *importProgress) show() {
	switch elapsed := time.Since(p.shownAt); {
	case p.bar != nil && elapsed >= barInterval:
		p.bar.SetCurrent(p.position)
	case p.bar == nil && elapsed >= lineInterval:
		fmt.Fprintf(p.log, "%s: %s\n", p.name, p.describe(p.position))
	default:
		return
	}
	p.shownAt = time.Now()
}

// close removes the bar.
func (p *importProgress) close() {
	if p.bars != nil {
		p.bar.Abort(eraseBar)
		p.bars.Wait()
	}
}
