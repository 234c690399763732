package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/machine"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// sharedCommand measures libraries whose callers share one connection. docs/reference/benchmarks.md explains the method.
type sharedCommand struct {
	libraryFlags
	Builds    []string      `default:"bin/holdfast" help:"The binaries of Holdfast to measure."`
	RoundTrip time.Duration `default:"2ms" help:"Round trip between the nodes."`
	Callers   int           `default:"64" help:"Concurrent requests on the connection."`
	Runs      int           `default:"5" help:"Runs for each library and store."`
	Duration  time.Duration `default:"3s" help:"Duration of a run."`
}

var sharedLibraries = []string{"rate-limiter-flexible", "redis-semaphore"}

// Run prints a line for each store and library. It fails if a request fails, or if a count is wrong.
func (c *sharedCommand) Run(ctx context.Context) error {
	logging.Disable() // go-redis logs each failed dial
	if err := machine.Check(); err != nil {
		return err
	}
	spec := machine.Rented
	spec.RoundTrip = c.RoundTrip
	spec.Memory = 1 << 30 // a smaller node runs no scripts

	fmt.Println("| store | library | requests per second | median latency |\n|---|---|---|---|")
	return cli.InDirectory(c.Dir, false, func(dir string) error {
		for _, build := range c.Builds {
			options := cluster.Options{Binary: build, Dir: dir, Coordinators: 1, Redis: true, Machine: &spec}
			err := cluster.Run(ctx, options, func(holdfast *cluster.Cluster) error {
				if err := holdfast.WaitBalanced(ctx); err != nil {
					return err
				}
				return c.measure(ctx, build, holdfast.Nodes[0].RedisAddr)
			})
			if err != nil {
				return err
			}
		}
		return c.measureValkey(ctx, dir, spec)
	})
}

// measureValkey measures one server that syncs each write. It has no replicas, because the libraries wait for none.
func (c *sharedCommand) measureValkey(ctx context.Context, dir string, spec machine.Spec) (err error) {
	region, err := machine.NewRegion(spec)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, region.Close()) }()
	m, err := region.Add("valkey", filepath.Join(dir, "valkey"))
	if err != nil {
		return err
	}
	free, err := cluster.FreeAddresses(1)
	if err != nil {
		return err
	}

	_, port, _ := net.SplitHostPort(free[0])
	server := &cluster.Process{Name: "valkey", Log: filepath.Join(dir, "valkey.log"), Args: append(m.Command(),
		filepath.Join(c.Tools, "valkey-server"), "--bind", m.Host, "--port", port, "--protected-mode", "no",
		"--dir", m.Disk.Dir, "--appendonly", "yes", "--appendfsync", "always", "--save", "")}
	if err := server.Start(); err != nil {
		return err
	}
	defer server.Stop(0)

	address := net.JoinHostPort(m.Host, port)
	client := redis.NewClient(&redis.Options{Addr: address})
	defer client.Close()
	starting, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	err = wait.Until(starting, "Valkey responds", func(ctx context.Context) error { return client.Ping(ctx).Err() })
	if err != nil {
		return err
	}
	return c.measure(ctx, "Valkey", address)
}

func (c *sharedCommand) measure(ctx context.Context, store, address string) error {
	for _, library := range sharedLibraries {
		rates := make([]float64, c.Runs)
		latencies := make([]float64, c.Runs)
		for i := range c.Runs {
			cmd := exec.CommandContext(ctx, "node", filepath.Join(c.Scripts, "shared.js"),
				address, library, fmt.Sprint(c.Callers), fmt.Sprint(c.Duration.Seconds()))
			cmd.Stderr = os.Stderr
			out, err := cmd.Output()
			if err == nil {
				_, err = fmt.Sscan(string(out), &rates[i], &latencies[i])
			}
			if err != nil {
				return fmt.Errorf("%s with %s: %w", library, store, err)
			}
		}
		fmt.Printf("| %s | %s | %.0f | %.0f ms |\n", store, library, bench.Median(rates), bench.Median(latencies))
	}
	return nil
}
