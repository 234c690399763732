package raftgroup

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"sync/atomic"

	"github.com/hashicorp/go-hclog"
)

// raftLogger forwards Raft's log messages from hclog to slog. Raft's errors become warnings, because most of them
// only mean that another member is down. Errors that stop this coordinator are logged separately.
type raftLogger struct {
	hclog.InterceptLogger
	out      *slog.Logger
	stopping atomic.Bool // while Raft is stopping, its messages are logged at debug level
}

func newRaftLogger(to *slog.Logger) *raftLogger {
	l := &raftLogger{out: to.With("component", "raft")}
	l.InterceptLogger = hclog.NewInterceptLogger(&hclog.LoggerOptions{Output: io.Discard, Level: hclog.Off})
	l.RegisterSink(l)
	return l
}

// Accept implements hclog.SinkAdapter.
func (l *raftLogger) Accept(_ string, level hclog.Level, msg string, args ...any) {
	to := slogLevel(level)
	if l.stopping.Load() {
		to = slog.LevelDebug
	}

	ctx := context.Background()
	if !l.out.Enabled(ctx, to) {
		return
	}

	// The arguments alternate between keys and values.
	for i := 1; i < len(args); i += 2 {
		if f, ok := args[i].(hclog.Format); ok && len(f) > 0 {
			args[i] = formatLazy(f)
		}
	}
	l.out.Log(ctx, to, msg, args...) //nolint:sloglint // the message is Raft's
}

func slogLevel(l hclog.Level) slog.Level {
	switch l {
	case hclog.Trace, hclog.Debug:
		return slog.LevelDebug
	case hclog.Warn, hclog.Error:
		return slog.LevelWarn
	default:
		return slog.LevelInfo
	}
}

// formatLazy formats hclog.Fmt values.
func formatLazy(f hclog.Format) string {
	pattern, ok := f[0].(string)
	if !ok {
		return fmt.Sprint(f...)
	}
	return fmt.Sprintf(pattern, f[1:]...)
}
