// Command cache is an in-memory cache, sharded over several servers with the cluster library. Each
// value is on as many servers as the replication factor says. A value is lost only if all these servers exit at
// once. Every server accepts every request, and a read never returns an older value than the last
// one that was acknowledged.
//
// Start three coordinators for servers without disks, and then some servers:
//
//	holdfast coordinator ... --application cache --ephemeral --replication-factor 2 --min-in-sync 1
//	go run ./coordinator/cluster/example/cache -id a -addr 127.0.0.1:9001 -coordinators 127.0.0.1:7081,127.0.0.1:7083,127.0.0.1:7085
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

// stopTimeout limits the time in which a server hands its partitions over before it exits.
const stopTimeout = 10 * time.Second

func main() {
	id := flag.String("id", "", "node ID of this server")
	addr := flag.String("addr", "127.0.0.1:9001", "address to listen on, which the other servers must reach")
	coordinators := flag.String("coordinators", "127.0.0.1:7081", "peer addresses of the coordinators, separated by commas")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	logger := slog.New(slog.NewTextHandler(os.Stderr, nil))
	config := cluster.Config{NodeID: partition.NodeID(*id), Coordinators: strings.Split(*coordinators, ","), Logger: logger}
	listener, err := (&net.ListenConfig{}).Listen(ctx, "tcp", *addr)
	if err == nil {
		err = run(ctx, config, listener, &http.Transport{DialContext: resolver.Dial, MaxIdleConnsPerHost: 64})
	}
	if err != nil {
		logger.Error("server failed", "err", err)
		stop()
		os.Exit(1) //nolint:forbidigo // the command sets its own exit code
	}
}

// run serves until ctx is done, or until the coordinators have removed this server because the server was cut
// off. Then run returns an error, and the server must be started again.
func run(ctx context.Context, config cluster.Config, listener net.Listener, peers http.RoundTripper) error {
	defer listener.Close()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	config.Application = "cache"
	config.OnFenced = stop
	config.Services = map[string]string{service: listener.Addr().String()}
	client, err := cluster.Join(ctx, config)
	if err != nil {
		return err
	}
	server := &http.Server{Handler: newCache(client, peers).handler(), ReadHeaderTimeout: 5 * time.Second}
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()
	select {
	case err = <-served:
	case <-ctx.Done():
	}
	stopping, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()
	return errors.Join(err, client.Fenced(), client.Leave(stopping), server.Shutdown(stopping))
}
