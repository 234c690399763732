package main

import (
	"io"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"github.com/holdfast-io/holdfast/cmd/internal/logging"
)

// logFlags are the log flags of coordinators and nodes.
type logFlags struct {
	LogLevel  slog.Level `placeholder:"LEVEL" default:"info" limit:"debug, info, warn or error" help:"Lowest level that is logged. SIGHUP reloads it from the configuration file."`
	LogFormat string     `placeholder:"FORMAT" default:"text" enum:"text,json" help:"Format of the log."`
}

// open opens the server's log. From then on, the server continues when its terminal closes or the
// reader of its log ends. SIGHUP reloads the log level; flags selects the server's own log flags.
func (f logFlags) open(t *terminal, flags func(*commandLine) logFlags) (log *slog.Logger, closeLog func()) {
	signal.Ignore(syscall.SIGPIPE)
	logger := logging.New(t.err, f.LogLevel, f.LogFormat == "json")
	stop := onHangup(func() {
		line := &commandLine{}
		if _, err := newParser(line, io.Discard, io.Discard).Parse(t.args); err != nil {
			logger.Error("cannot reload the log level; keeping the current one", "err", err)
			return
		}
		logger.Level.Set(flags(line).LogLevel)
		logger.Info("log level reloaded", "log_level", flags(line).LogLevel)
	})
	return logger.Logger, func() {
		stop()
		logger.Close()
	}
}

// onHangup calls reload after each SIGHUP. stop ends the calls, and waits for the last one.
func onHangup(reload func()) (stop func()) {
	hangups, done := make(chan os.Signal, 1), make(chan struct{})
	signal.Notify(hangups, syscall.SIGHUP)
	go func() {
		defer close(done)
		for range hangups {
			reload()
		}
	}()
	return func() {
		signal.Stop(hangups)
		close(hangups)
		<-done
	}
}
