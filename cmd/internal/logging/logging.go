// Package logging provides the log of a server, which condenses repeated records into summaries. Logging never blocks
// or terminates the server: lines that cannot be written are dropped, and their number is reported later.
package logging

import (
	"io"
	"log/slog"
	"time"
)

// flushTimeout is the longest time that Close waits for a blocked reader.
const flushTimeout = time.Second

// Log is a logger that must be closed. It is safe for concurrent use.
type Log struct {
	*slog.Logger
	Level *slog.LevelVar // the lowest level that is written

	writer     *Writer
	summarizer *summarizer
}

// New returns a log that writes text or JSON to w. At the debug level, it does not summarize records.
func New(w io.Writer, level slog.Level, json bool) *Log {
	l := &Log{Level: new(slog.LevelVar), writer: NewWriter(w), summarizer: newSummarizer()}
	l.Level.Set(level)

	options := &slog.HandlerOptions{Level: l.Level, ReplaceAttr: nameLevels}
	var formatter slog.Handler = slog.NewTextHandler(l.writer, options)
	if json {
		formatter = slog.NewJSONHandler(l.writer, options)
	}
	l.Logger = slog.New(&handler{next: formatter, summarizer: l.summarizer})

	// This warning goes directly to the formatter, so it is never condensed into a summary.
	l.writer.onLost = func(lost int) {
		slog.New(formatter).Warn("log lines lost, because the log could not be written", "lines", lost)
	}
	return l
}

// Close writes the remaining records. It gives up after a second if the reader is blocked.
func (l *Log) Close() {
	l.summarizer.close()
	l.writer.Flush(flushTimeout)
}
