// Command store is a complete key-value server on the cluster library. The coordinators decide which
// server has which partition. Every server accepts every request and forwards it to the primary, which
// responds to a write once all in-sync replicas have it on disk.
//
// Start three coordinators with "holdfast coordinator ... --application store", and then at least as many
// servers as the replication factor:
//
//	go run ./coordinator/cluster/example/store -id a -dir data/a -addr 127.0.0.1:9001 -coordinators 127.0.0.1:7081,127.0.0.1:7083,127.0.0.1:7085
//	curl -X PUT -d hello 127.0.0.1:9001/kv/greeting
//	curl 127.0.0.1:9002/kv/greeting
package main

import (
	"context"
	"errors"
	"flag"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/resolver"
)

func main() {
	id := flag.String("id", "", "node ID of this server")
	dir := flag.String("dir", "", "directory for the data of this server; without one, it keeps the data in memory only")
	addr := flag.String("addr", "127.0.0.1:9001", "address to listen on, which the other servers must reach")
	coordinators := flag.String("coordinators", "127.0.0.1:7081", "peer addresses of the coordinators, separated by commas")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	logger := slog.New(slog.NewTextHandler(os.Stderr, nil))
	config := cluster.Config{
		NodeID: partition.NodeID(*id), Coordinators: strings.Split(*coordinators, ","), Application: "store", Logger: logger,
	}
	listener, err := (&net.ListenConfig{}).Listen(ctx, "tcp", *addr)
	if err == nil {
		err = run(ctx, config, *dir, listener, &http.Transport{DialContext: resolver.Dial, MaxIdleConnsPerHost: 64})
	}
	if err != nil {
		logger.Error("server failed", "err", err)
		stop()
		os.Exit(1) //nolint:forbidigo // the command sets its own exit code
	}
}

// run serves until ctx is done, the disk fails, or the coordinators reject this server.
func run(ctx context.Context, config cluster.Config, dir string, listener net.Listener, peers http.RoundTripper) error {
	defer listener.Close()
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var d *disk
	if dir != "" {
		var err error
		if d, err = openDisk(dir, fail); err != nil {
			return err
		}
		defer func() { _ = d.db.Close() }() // every transaction is synced already
		if err := openIdentity(d, &config); err != nil {
			return err
		}
	}
	config.OnRejected = func(err *cluster.RejectedError) {
		if !err.Temporary {
			fail(err)
		}
	}
	s, err := join(ctx, config, listener.Addr().String(), peers)
	if err != nil {
		return err
	}
	defer s.close()
	if d != nil {
		if err := s.load(d); err != nil {
			return err
		}
	}
	s.registerHooks()
	server := &http.Server{Handler: s.handler(), ReadHeaderTimeout: 5 * time.Second}
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()
	select {
	case err = <-served:
	case <-ctx.Done():
		if cause := context.Cause(ctx); errors.Is(cause, errDisk) || errors.Is(cause, cluster.ErrFenced) {
			err = cause
		}
	}
	err = errors.Join(err, s.leave(context.WithoutCancel(ctx)))
	stopping, cancel := context.WithTimeout(context.WithoutCancel(ctx), requestTimeout)
	defer cancel()
	if server.Shutdown(stopping) != nil { // Shutdown finishes the requests that the server forwards to the next primaries
		_ = server.Close()
	}
	return err
}
