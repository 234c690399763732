package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/go-chi/chi/v5"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

// benchCommand measures all systems in one run, with the same load generator, in
// interleaved rounds. While it measures one system, the processes of the others are paused.
type benchCommand struct {
	Systems     []string      `default:"holdfast,secure,etcd,handler" help:"Systems to measure: holdfast, secure (holdfast with certificates and access control), etcd, handler, or the path of another holdfast program."`
	Operations  []string      `default:"put,get" enum:"put,get,mix,connect" help:"Kinds of requests: put, get, mix, which is half of each, and connect, which is a get with a new connection."`
	Connections []int         `default:"1,64,256,1024" help:"Numbers of connections, spread over all nodes."`
	Rounds      int           `default:"3" help:"Rounds of each measurement."`
	Duration    time.Duration `default:"3s" help:"Duration of a round."`
	WarmUp      time.Duration `default:"1s" help:"Time of load before each round that is not measured."`
	Keys        int           `default:"100000" help:"Number of different keys."`
	ManyKeys    int           `default:"10000000" help:"Number of keys for random reads at the end, which only Holdfast without certificates gets. 0 leaves them out."`
	ValueSize   int           `default:"100" help:"Bytes of a value."`
	Nodes       int           `default:"3" help:"Nodes of Holdfast."`
	bench.ClusterFlags
}

// Run starts the systems, fills them, and prints a line for each measurement.
func (b *benchCommand) Run(ctx context.Context) error {
	return bench.WithSystems(ctx, b.Systems, b.Options(b.Nodes), func(systems []*bench.System) error { return b.run(ctx, systems) })
}

func (b *benchCommand) run(ctx context.Context, systems []*bench.System) error {
	fmt.Printf("%d keys, values of %d bytes, %d rounds of %v\n\n", b.Keys, b.ValueSize, b.Rounds, b.Duration)
	fmt.Println("          connections  system      requests/s  spread       p50        p99   CPU µs/op     memory  against etcd")
	if err := b.fill(ctx, systems); err != nil {
		return err
	}
	for _, operation := range b.Operations {
		for _, connections := range b.Connections {
			if err := b.compare(ctx, systems, operation, connections); err != nil {
				return err
			}
		}
	}
	return b.readMany(ctx, systems)
}

// fill writes each key once.
func (b *benchCommand) fill(ctx context.Context, systems []*bench.System) error {
	for _, s := range systems {
		fill := b.load(s, "put", min(64, max(1, 512<<10/max(1, b.ValueSize))))
		fill.Count, fill.InOrder = b.Keys, true
		if err := s.WhileResumed(ctx, func() error { _, err := bench.RunLoad(ctx, fill); return err }); err != nil {
			return fmt.Errorf("fill %s: %w", s.Name, err)
		}
	}
	return nil
}

// readMany fills Holdfast with many keys, and measures random reads of them from its files.
func (b *benchCommand) readMany(ctx context.Context, systems []*bench.System) error {
	systems = slices.DeleteFunc(slices.Clone(systems), func(s *bench.System) bool { return s.Cluster == nil || s.Dial != nil })
	if b.ManyKeys == 0 || len(systems) == 0 {
		return nil
	}
	fmt.Printf("\n%d more keys; writing them can take a quarter of an hour (-many-keys sets their number)\n\n", b.ManyKeys)
	for _, s := range systems {
		err := s.WhileResumed(ctx, func() error {
			// The first digit makes the zero-padded numbers those that the load generator sends.
			if err := bench.FillStore(ctx, s.Targets, bench.NewHoldfastStore, "many-1", b.ManyKeys, 1000, bytes.Repeat([]byte("v"), b.ValueSize)); err != nil {
				return err
			}
			return bench.WaitFlushed(ctx, s.Cluster, time.Second)
		})
		if err != nil {
			return fmt.Errorf("fill %s: %w", s.Name, err)
		}
	}
	for _, connections := range b.Connections {
		if err := b.compare(ctx, systems, "get many", connections); err != nil {
			return err
		}
	}
	return nil
}

func (b *benchCommand) load(s *bench.System, operation string, connections int) load.Config {
	c := load.Config{
		Targets: s.Targets, Etcd: s.Name == "etcd", Connections: connections, Keys: b.Keys, KeyPrefix: "key-", ValueSize: b.ValueSize,
		Duration: b.Duration, Dial: s.Dial,
	}
	switch operation {
	case "get":
		c.Reads = 1
	case "mix":
		c.Reads = 0.5
	case "connect":
		c.Reads, c.Reconnect = 1, true
	case "get many":
		c.Reads, c.Keys, c.KeyPrefix, c.FirstKey = 1, b.ManyKeys, "many-", 1e9
	}
	return c
}

// compare measures all systems at one operation and number of connections.
func (b *benchCommand) compare(ctx context.Context, systems []*bench.System, operation string, connections int) error {
	results := make([]bench.Figures, len(systems))
	for range b.Rounds {
		for i, s := range systems {
			if err := s.WhileResumed(ctx, func() error { return b.measure(ctx, s, b.load(s, operation, connections), &results[i]) }); err != nil {
				return fmt.Errorf("%s, %s at %d connections: %w", s.Name, operation, connections, err)
			}
		}
	}
	etcd := 0.0
	for i, s := range systems {
		if s.Name == "etcd" {
			etcd = results[i].MedianRate()
		}
	}
	for i, s := range systems {
		f := &results[i]
		rate, ratio := f.MedianRate(), ""
		if etcd > 0 && s.Name != "etcd" {
			ratio = fmt.Sprintf("%.2fx", rate/etcd)
		}
		fmt.Printf("%-8s %12d  %-9s %12.0f %6.0f%% %6.2f ms %7.2f ms %11.1f %6d MiB %13s\n", operation, connections, s.Name,
			rate, (slices.Max(f.Rates)-slices.Min(f.Rates))/rate*100, f.Latencies.Milliseconds(50), f.Latencies.Milliseconds(99),
			float64(f.CPU.Microseconds())/float64(f.Latencies.Count()), f.Memory>>20, ratio)
	}
	return nil
}

// measure adds one round to the figures.
func (b *benchCommand) measure(ctx context.Context, s *bench.System, c load.Config, f *bench.Figures) error {
	if warmUp := c; b.WarmUp > 0 {
		warmUp.Duration = b.WarmUp
		if _, err := load.Run(ctx, warmUp); err != nil {
			return err
		}
	}
	err := f.Add(s.Processes, func() (*load.Round, error) {
		r, err := bench.RunLoad(ctx, c)
		if err != nil {
			return nil, err
		}
		if r.Misses > 0 {
			return nil, fmt.Errorf("%d reads found no value", r.Misses)
		}
		return &r.Round, nil
	})
	if err != nil {
		return err
	}
	var memory int64
	for _, p := range s.Processes {
		resident, err := p.Memory()
		if err != nil {
			return err
		}
		memory += resident
	}
	f.Memory = max(f.Memory, memory)
	return nil
}

type bareHandlerCommand struct {
	Address string `arg:"" help:"Address to listen at."`
}

// Run serves until the process is ended.
func (b *bareHandlerCommand) Run() error {
	value := bytes.Repeat([]byte("v"), 100)
	router := chi.NewRouter()
	router.Get("/v1/kv/*", func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(value) })
	router.Put("/v1/kv/*", func(w http.ResponseWriter, r *http.Request) {
		if _, err := io.Copy(io.Discard, r.Body); err != nil {
			w.WriteHeader(http.StatusBadRequest)
		}
	})
	server := &http.Server{Addr: b.Address, Handler: router, ReadHeaderTimeout: 10 * time.Second}
	return server.ListenAndServe()
}
