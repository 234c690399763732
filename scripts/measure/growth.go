package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

// growthCommand measures random PUTs and GETs while one size grows, in a new cluster for each line.
//
// Nodes flush late and in bursts, so some seconds of PUTs may cause no flush, or those of a minute. The PUTs
// therefore last for a cycle, in which each replica is flushed once. A cycle of batches comes first: it
// replaces the keys that the fill has left in the memtables, which are in order and cheap to flush.
type growthCommand struct {
	Axes        []string      `default:"keys,values,partitions" enum:"keys,values,partitions" help:"Sizes that grow, one at a time. The others keep their first value."`
	Keys        []int         `default:"100000,10000000" help:"Numbers of keys. Lines with larger values have at most 256 MiB of them."`
	Values      []int         `default:"100,32768,8388608" help:"Bytes of a value."`
	Partitions  []int         `default:"256,4096" help:"Numbers of partitions."`
	Connections int           `default:"256" help:"Connections, spread over all nodes. There are fewer if their values exceed 32 MiB."`
	Duration    time.Duration `default:"3s" help:"Duration of the GETs, and minimum duration of the PUTs."`
	Cycle       time.Duration `default:"10m" help:"Longest duration of a cycle. A shorter cycle makes flushes count too little or too much."`
	Memtables   int           `default:"192" help:"MiB of --memtable-size and of --wal-retention, of all nodes together. Less makes the run shorter, and flushes more costly. 0: the nodes' defaults."`
	bench.ClusterFlags
}

// sizes returns the first size, and then those of each axis.
func (g *growthCommand) sizes() []workSize {
	all := []workSize{{g.Keys[0], g.Values[0], g.Partitions[0]}}
	for _, axis := range g.Axes {
		for _, n := range map[string][]int{"keys": g.Keys, "values": g.Values, "partitions": g.Partitions}[axis][1:] {
			w := all[0]
			*map[string]*int{"keys": &w.keys, "values": &w.valueSize, "partitions": &w.partitions}[axis] = n
			if axis == "values" {
				w.keys = min(w.keys, 256<<20/n)
			}
			all = append(all, w)
		}
	}
	return all
}

// Run prints a line for each size.
func (g *growthCommand) Run(ctx context.Context) error {
	for _, numbers := range [][]int{g.Keys, g.Values, g.Partitions, {g.Connections}} {
		if len(numbers) == 0 || slices.Min(numbers) < 1 {
			return errors.New("keys, values, partitions, connections: want at least one number each, all above 0")
		}
	}
	if g.Memtables > 0 {
		fmt.Printf("All nodes together have %d MiB for memtables and for the WAL; -memtables 0 gives each node its defaults.\n", g.Memtables)
	}
	fmt.Println("CPU is that of all servers; a PUT's includes its flushes. Memory and disk are sums, too. x: against the first line.")
	fmt.Println("\n                         | PUT                                  flushed | GET                                  |   memory, MiB      disk")
	fmt.Println("    keys    value  parts.|    /s   CPU µs       x  p99 ms      x    keys |    /s   CPU µs       x " +
		" p99 ms      x | resident  anon.     MiB   took")
	var first *cost
	for _, w := range g.sizes() {
		o := g.Options(workNodes)
		start := time.Now()
		o.Partitions = w.partitions
		if g.Memtables > 0 {
			size := fmt.Sprintf("%dMiB", g.Memtables/workNodes)
			o.NodeFlags = append([]string{"--memtable-size", size, "--wal-retention", size}, o.NodeFlags...)
		}
		var c cost
		if err := cluster.Run(ctx, o, func(running *cluster.Cluster) error { return g.measure(ctx, running, w, &c) }); err != nil {
			return fmt.Errorf("%+v: %w", w, err)
		}
		first = cmp.Or(first, &c)
		fmt.Printf("%8d %8d %6d |%s %7.2f |%s | %8d %6d %7d %5.0f s", w.keys, w.valueSize, w.partitions,
			costColumns(&c.puts, &first.puts), c.flushedKeys/float64(c.puts.Latencies.Count()), costColumns(&c.gets, &first.gets),
			max(c.puts.Memory, c.gets.Memory)>>20, max(c.puts.Anonymous, c.gets.Anonymous)>>20, c.disk>>20, time.Since(start).Seconds())
		if c.rejected > 0 {
			fmt.Printf("; %d PUTs got 429", c.rejected)
		}
		fmt.Println()
	}
	return nil
}

// cost has the measurements for one line of the table.
type cost struct {
	puts, gets  bench.Stats
	rejected    uint64  // PUTs that got status 429
	flushedKeys float64 // keys that all nodes wrote to their files during the PUTs
	disk        int64   // bytes
}

// costColumns returns the mean rate, and the CPU time and p99 with their ratios to those of the first line.
func costColumns(f, first *bench.Stats) string {
	p99 := f.Latencies.Milliseconds(99)
	return fmt.Sprintf("%6.0f %8.0f %7.2f %7.1f %6.2f", mean(f.Rates), f.CPUEach().Seconds()*1e6, f.CPUEach().Seconds()/first.CPUEach().Seconds(),
		p99, p99/first.Latencies.Milliseconds(99))
}

// measure fills a cluster, and sends the PUTs and GETs.
func (g *growthCommand) measure(ctx context.Context, c *cluster.Cluster, w workSize, into *cost) error {
	if err := w.fill(ctx, c); err != nil {
		return fmt.Errorf("fill: %w", err)
	}
	connections := min(g.Connections, max(1, 32<<20/w.valueSize))
	if _, err := w.writeCycle(ctx, c, min(connections, 32), g.Cycle); err != nil {
		return err
	}
	if err := c.WaitFullyReplicated(ctx); err != nil { // batches over many partitions can make replicas fall behind
		return err
	}
	requests := w.requests(c, connections)
	if err := g.measurePuts(ctx, c, w, requests, into); err != nil {
		return err
	}
	requests.Reads = 1
	requests.Duration = g.Duration
	for range 2 { // the first round maps the pages of the files
		into.gets = bench.Stats{}
		err := into.gets.Add(c.Processes(), func() (*load.Round, error) {
			r, err := bench.RunLoad(ctx, requests)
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
	}
	for _, n := range c.Nodes {
		all, _, err := diskUsage(n)
		if err != nil {
			return err
		}
		into.disk += all
	}
	return nil
}

// measurePuts sends PUTs for a cycle. No flush is due before the PUTs, and none when the CPU time is read.
func (g *growthCommand) measurePuts(ctx context.Context, c *cluster.Cluster, w workSize, requests load.Config, into *cost) error {
	const flushedKeys = "holdfast_storage_flushed_keys_total"
	if err := bench.WaitFlushed(ctx, c, time.Second); err != nil {
		return err
	}
	before, err := bench.SumMetric(ctx, c, flushedKeys)
	if err != nil {
		return err
	}
	round := func() (*load.Round, error) {
		r, err := load.Run(ctx, requests)
		if err != nil {
			return nil, err
		}
		into.rejected += r.Errors["status 429"]
		if r.Failed() > r.Errors["status 429"] {
			return nil, fmt.Errorf("PUTs failed: %v", r.Errors)
		}
		return &r.Round, nil
	}
	into.puts.CPU, err = bench.CPUDuring(c.Processes, func() error {
		for start := time.Now(); time.Since(start) < g.Duration; {
			if err := w.repeatForCycle(ctx, c, g.Cycle, func() error { return into.puts.Add(c.Processes(), round) }); err != nil {
				return err
			}
		}
		return bench.WaitFlushed(ctx, c, time.Second)
	})
	after, errAfter := bench.SumMetric(ctx, c, flushedKeys)
	into.flushedKeys = after - before
	return errors.Join(err, errAfter)
}
