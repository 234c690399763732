// Command scheduler sends HTTP requests at regular intervals, such as a nightly report. Several servers
// share the jobs, and no job ever runs at two servers. If a server exits, another one takes over its jobs
// about four seconds later.
//
// Start three coordinators for servers without data, and then some servers with the same jobs:
//
//	holdfast coordinator ... --application scheduler --ephemeral --replication-factor 1
//	go run ./coordinator/cluster/example/scheduler -receive 127.0.0.1:9100
//	echo report 10s http://127.0.0.1:9100/report > jobs.txt
//	go run ./coordinator/cluster/example/scheduler -id a -jobs jobs.txt \
//		-coordinators 127.0.0.1:7081,127.0.0.1:7083,127.0.0.1:7085
package main

import (
	"context"
	"errors"
	"flag"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/partition"
)

func main() {
	id := flag.String("id", "", "node ID of this server")
	jobs := flag.String("jobs", "jobs.txt", "file with the jobs; each line has a name, an interval and a URL")
	coordinators := flag.String("coordinators", "127.0.0.1:7081",
		"peer addresses of the coordinators, separated by commas")
	receive := flag.String("receive", "", "run no jobs, but receive their requests at this address")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	logger := slog.New(slog.NewTextHandler(os.Stderr, nil))

	var err error
	if *receive != "" {
		server := &http.Server{Addr: *receive, Handler: &receiver{log: logger}, ReadHeaderTimeout: 5 * time.Second}
		context.AfterFunc(ctx, func() { _ = server.Close() })
		if err = server.ListenAndServe(); errors.Is(err, http.ErrServerClosed) {
			err = nil
		}
	} else {
		config := cluster.Config{
			NodeID:       partition.NodeID(*id),
			Coordinators: strings.Split(*coordinators, ","),
			Logger:       logger,
		}
		err = run(ctx, config, *jobs, http.DefaultTransport)
	}
	if err != nil {
		logger.Error("scheduler failed", "err", err)
		stop()
		os.Exit(1) //nolint:forbidigo // the command sets its own exit code
	}
}
