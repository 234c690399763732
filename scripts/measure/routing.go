package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

// routingCommand sends requests with both routings of the Go client, in turn, to one
// cluster.
type routingCommand struct {
	Nodes      int           `default:"5" help:"Data nodes. Three of them store each key."`
	Keys       int           `default:"10000" help:"Number of different keys."`
	Goroutines int           `default:"16" help:"Goroutines that share a client."`
	Rounds     int           `default:"3" help:"Rounds of each measurement, after one that is not counted."`
	Duration   time.Duration `default:"3s" help:"Duration of a round."`
	bench.ClusterFlags
}

// clientFigures are the measurements of one operation with one routing.
type clientFigures struct {
	name    string
	write   bool
	routing client.Routing

	mu                   sync.Mutex
	latencies            load.Latencies
	forwarded            int
	elapsed              time.Duration
	serverCPU, clientCPU time.Duration
}

// Run starts the cluster and prints a line for each operation and routing.
func (r *routingCommand) Run(ctx context.Context) error {
	return cluster.Run(ctx, r.Options(r.Nodes), func(c *cluster.Cluster) error {
		var all []*clientFigures
		for round := range r.Rounds + 1 {
			if round < 2 { // round 0 warms up
				all = []*clientFigures{
					{name: "PUT, server-side", write: true, routing: client.ServerSide}, {name: "PUT, direct", write: true, routing: client.Direct},
					{name: "GET, server-side", routing: client.ServerSide}, {name: "GET, direct", routing: client.Direct},
				}
			}
			for _, f := range all {
				if err := r.measure(ctx, c, f); err != nil {
					return err
				}
			}
		}
		fmt.Println("                  requests/s   hops       p50       p99   CPU of servers  of client")
		for _, f := range all {
			n := f.latencies.Count()
			fmt.Printf("%-17s %10.0f %6.2f %6.2f ms %6.2f ms %11d µs %8d µs\n", f.name, float64(n)/f.elapsed.Seconds(), 1+float64(f.forwarded)/float64(n),
				bench.Milliseconds(f.latencies.Percentile(50)), bench.Milliseconds(f.latencies.Percentile(99)), f.serverCPU.Microseconds()/n, f.clientCPU.Microseconds()/n)
		}
		return nil
	})
}

// measure adds one round to the figures.
func (r *routingCommand) measure(ctx context.Context, c *cluster.Cluster, f *clientFigures) error {
	user, err := client.New(client.Config{Servers: c.HTTPAddresses(), RoundRobin: true, Routing: f.routing})
	if err != nil {
		return err
	}
	defer user.Close()
	start := time.Now()
	ownBefore, err := cluster.CPUTime(os.Getpid())
	if err != nil {
		return err
	}
	serverCPU, err := bench.CPUDuring(c.Processes, func() error {
		group, ctx := errgroup.WithContext(ctx)
		for range r.Goroutines {
			group.Go(func() error {
				for time.Since(start) < r.Duration {
					if err := f.request(ctx, user, fmt.Sprintf("key-%d", rand.IntN(r.Keys))); err != nil {
						return err
					}
				}
				return nil
			})
		}
		return group.Wait()
	})
	if err != nil {
		return err
	}
	f.elapsed += time.Since(start)
	f.serverCPU += serverCPU
	ownAfter, err := cluster.CPUTime(os.Getpid())
	f.clientCPU += ownAfter - ownBefore
	return err
}

// request sends a request and records it.
func (f *clientFigures) request(ctx context.Context, user *client.Client, key string) error {
	var info client.ResponseInfo
	start := time.Now()
	if f.write {
		result, err := user.Put(ctx, key, make([]byte, 100))
		if err != nil {
			return err
		}
		info = result.Info
	} else {
		value, err := user.Get(ctx, key)
		if err != nil && !errors.Is(err, client.ErrNotFound) {
			return err
		}
		info = value.Info
	}
	took := time.Since(start)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.latencies.Record(took)
	if info.Role == "none" || f.write && info.Role == "replica" {
		f.forwarded++
	}
	return nil
}
