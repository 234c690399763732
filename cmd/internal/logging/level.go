package logging

import (
	"log/slog"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane"
)

// Level is the value of --log-level: one of slog's levels, or trace.
type Level slog.Level

const traceName = "TRACE"

// UnmarshalText implements encoding.TextUnmarshaler.
func (l *Level) UnmarshalText(text []byte) error {
	if strings.EqualFold(string(text), traceName) {
		*l = Level(dataplane.LevelTrace)
		return nil
	}
	return (*slog.Level)(l).UnmarshalText(text)
}

// Level implements slog.Leveler.
func (l Level) Level() slog.Level { return slog.Level(l) }

// String returns the name of the level in a log.
func (l Level) String() string {
	if l.Level() == dataplane.LevelTrace {
		return traceName
	}
	return l.Level().String()
}

// nameLevels replaces the levels in a record with their names, because slog would write trace as DEBUG-4.
func nameLevels(_ []string, a slog.Attr) slog.Attr {
	if a.Value.Kind() != slog.KindAny {
		return a
	}
	if level, ok := a.Value.Any().(slog.Level); ok {
		return slog.String(a.Key, Level(level).String())
	}
	return a
}
