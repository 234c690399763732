package main

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/bench"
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

var routingValue = bytes.Repeat([]byte("v"), 100)

// routingRow is one operation with one routing, and its stats.
type routingRow struct {
	name    string
	write   bool
	routing client.Routing

	bench.Stats
	forwarded atomic.Int64
	clientCPU time.Duration
}

// Run starts the cluster and prints a line for each operation and routing.
func (r *routingCommand) Run(ctx context.Context) error {
	return cluster.Run(ctx, r.Options(r.Nodes), func(c *cluster.Cluster) error {
		if err := bench.FillStore(ctx, c.HTTPAddresses(), bench.NewHoldfastStore, bench.SpreadPrefix, r.Keys, 1000, routingValue); err != nil {
			return err
		}
		var all []*routingRow
		for round := range r.Rounds + 1 {
			if round < 2 { // round 0 warms up
				all = []*routingRow{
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
			n := f.Latencies.Count()
			fmt.Printf("%-17s %10.0f %6.2f %6.2f ms %6.2f ms %11d µs %8d µs\n", f.name, f.MedianRate(), 1+float64(f.forwarded.Load())/float64(n),
				f.Latencies.Milliseconds(50), f.Latencies.Milliseconds(99), f.CPUEach().Microseconds(), f.clientCPU.Microseconds()/n)
		}
		return nil
	})
}

// measure adds one round to the stats.
func (r *routingCommand) measure(ctx context.Context, c *cluster.Cluster, f *routingRow) error {
	user, err := client.New(client.Config{Servers: c.HTTPAddresses(), RoundRobin: true, Routing: f.routing})
	if err != nil {
		return err
	}
	defer user.Close()
	ownBefore, err := cluster.CPUTime(os.Getpid())
	if err != nil {
		return err
	}
	call := func(ctx context.Context, _ int) error {
		return f.request(ctx, user, bench.KeyName(bench.SpreadPrefix, rand.IntN(r.Keys)))
	}
	if err := f.AddCalls(ctx, c.Processes(), 0, r.Duration, slices.Repeat([]load.Call{call}, r.Goroutines)); err != nil {
		return err
	}
	ownAfter, err := cluster.CPUTime(os.Getpid())
	f.clientCPU += ownAfter - ownBefore
	return err
}

// request sends a request, and counts the requests that a node forwarded.
func (f *routingRow) request(ctx context.Context, user *client.Client, key string) error {
	var info client.ResponseInfo
	if f.write {
		result, err := user.Put(ctx, key, routingValue)
		if err != nil {
			return err
		}
		info = result.Info
	} else {
		value, err := user.Get(ctx, key)
		if err != nil {
			return err
		}
		info = value.Info
	}
	if info.Role == "none" || (f.write && info.Role == "replica") {
		f.forwarded.Add(1)
	}
	return nil
}
