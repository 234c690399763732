package main

import (
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"runtime"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/holdfast-io/holdfast/cmd/internal/logging"
	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/partition"
)

// checkAboveZero returns an error if a flag's value is zero or negative. The configuration
// structs treat zero as "use the default", but an operator who sets zero means zero.
func checkAboveZero[T int | time.Duration](flag string, value T) error {
	if value <= 0 {
		return fmt.Errorf("--%s %v: want a value above 0", flag, value)
	}
	return nil
}

// checkPlaceNames rejects a zone or a machine with invisible characters, unless the server has run before. The cluster
// may then know it by that name, and an upgrade must not keep it from starting.
func checkPlaceNames(dir directory, kind datadir.Kind, zone, machine string) error {
	if datadir.BelongsTo(string(dir), kind) {
		return nil
	}
	if err := partition.CheckPlaceName(zone); err != nil {
		return fmt.Errorf("--zone %w", err)
	}
	if err := partition.CheckPlaceName(machine); err != nil {
		return fmt.Errorf("--machine %w", err)
	}
	return nil
}

// logFlags are the log flags of coordinators and nodes.
type logFlags struct {
	LogLevel  logging.Level `placeholder:"LEVEL" default:"info" limit:"trace, debug, info, warn or error" help:"Minimum log level. At trace, a node logs each request with its key. SIGHUP reloads it from the configuration file."`
	LogFormat string        `placeholder:"FORMAT" default:"text" enum:"text,json" help:"Format of the log."`
}

// openLog opens the server's log, and keeps SIGPIPE and SIGHUP from killing the process, so that the server survives
// the loss of the log's reader or of its terminal. SIGHUP instead parses the configuration again to reload the log
// level. flagsOf picks this server's flags from the parsed configuration.
func (f logFlags) openLog(t *terminal, flagsOf func(*commandLine) logFlags) (log *slog.Logger, closeLog func()) {
	signal.Ignore(syscall.SIGPIPE)
	logger := logging.New(t.err, f.LogLevel.Level(), f.LogFormat == "json")
	for _, err := range t.ignoredFlags {
		logger.Warn("flag value ignored; starting without it", "err", err)
	}
	t.logUnknownVariables(logger.Logger)

	stop := onHangup(func() {
		line := &commandLine{}
		if _, err := newParser(line, io.Discard, io.Discard).Parse(t.args); err != nil {
			logger.Error("cannot reload the log level; keeping the current one", "err", err)
			return
		}
		level := flagsOf(line).LogLevel.Level()
		logger.Level.Set(level)
		logger.Info("log level reloaded", "log_level", level)
	})

	return logger.Logger, func() {
		stop()
		logger.Close()
	}
}

// onHangup calls reload after each SIGHUP until stop is called, which waits for a reload in progress.
func onHangup(reload func()) (stop func()) {
	hangups := make(chan os.Signal, 1)
	done := make(chan struct{})
	signal.Notify(hangups, syscall.SIGHUP)
	go func() {
		defer close(done)
		for range hangups {
			reload()
		}
	}()

	return func() {
		signal.Stop(hangups) // after Stop, nothing sends on the channel, so it can be closed
		close(hangups)
		<-done
	}
}

// newRegistry returns a server's metrics registry, which already includes the build, runtime and process metrics.
func newRegistry() *prometheus.Registry {
	registry := prometheus.NewRegistry()
	build := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name:        "holdfast_build_info",
		Help:        "Always 1. The labels have the version of Holdfast and of Go.",
		ConstLabels: prometheus.Labels{"version": buildVersion(), "goversion": runtime.Version()},
	}, func() float64 { return 1 })

	process := collectors.NewProcessCollector(collectors.ProcessCollectorOpts{})
	registry.MustRegister(build, collectors.NewGoCollector(), process)
	return registry
}
