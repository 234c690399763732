package main

import (
	"context"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

type loadCommand struct {
	Targets     []string      `default:"localhost:7070" help:"Servers, as host:port."`
	Connections int           `default:"64" help:"Connections, spread over the servers."`
	Rate        float64       `help:"Requests to start each second. 0: each connection sends the next one at once."`
	Reads       float64       `help:"Share of reads, 0 to 1."`
	Duration    time.Duration `default:"10s" help:"How long to send requests."`
	Count       int           `help:"How many requests to send, instead of a duration."`
	Keys        int           `default:"100000" help:"Number of different keys."`
	InOrder     bool          `help:"Use each key in turn, not random keys."`
	KeyPrefix   string        `default:"key-" help:"Start of every key."`
	ValueSize   int           `default:"100" help:"Bytes of a value."`
	Timeout     time.Duration `default:"15s" help:"Timeout of a request."`
}

// Run sends the requests and prints the result.
func (l *loadCommand) Run(ctx context.Context) error {
	r, err := bench.RunLoad(ctx, load.Config{
		Targets: l.Targets, Connections: l.Connections, Rate: l.Rate, Reads: l.Reads, Duration: l.Duration, Count: l.Count,
		Keys: l.Keys, InOrder: l.InOrder, KeyPrefix: l.KeyPrefix, ValueSize: l.ValueSize, Timeout: l.Timeout,
	})
	if r == nil {
		return err
	}
	fmt.Printf("%d requests in %.1f s: %.0f/s\n", r.Operations(), r.Elapsed.Seconds(), r.Rate())
	printLatencies("PUT", &r.Puts)
	printLatencies("GET", &r.Gets)
	if r.Misses > 0 {
		fmt.Printf("%d reads found no value\n", r.Misses)
	}
	return err
}

func printLatencies(name string, l *load.Latencies) {
	if l.Count() > 0 {
		fmt.Printf("%s  %9d   %v\n", name, l.Count(), l)
	}
}
