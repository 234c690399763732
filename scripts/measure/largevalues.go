package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

// largeValuesCommand measures small requests alone, and beside connections that PUT large
// values. With several programs, each round measures all of them, one after another: on a
// shared machine only their ratio means something.
//
// Three nodes write each large value six times, to their logs and to the partitions'
// files, so the disk is the limit. With less than one core for all nodes, secondaries miss
// the protocol's timeouts whatever the program does. Such a run shows few cores used and
// much memory allocated for each large value.
type largeValuesCommand struct {
	Binary    []string      `help:"Programs to compare. Default: bin/holdfast."`
	Beside    []int         `default:"0,1,4,16" help:"Numbers of connections that PUT large values; each is measured."`
	ValueSize int           `default:"8388608" help:"Bytes of a large value."`
	Reads     int           `default:"8" help:"Connections that GET small values."`
	Writes    int           `default:"4" help:"Connections that PUT small values."`
	Duration  time.Duration `default:"10s" help:"Duration of a measurement."`
	Rounds    int           `default:"1" help:"Rounds for each program. The table has the medians."`
	bench.ClusterFlags
}

// besideFigures are the measurements of one program beside a number of connections with
// large values. Rates are successful requests a second.
type besideFigures struct {
	gets, puts, large          float64
	getP99, putP99, largeP99   time.Duration
	mapChanges                 uint64
	cores                      float64 // the cores that all processes used
	allocated                  float64 // bytes allocated by all nodes for each large value
	memory                     int64   // resident bytes of the largest node
	smallFailures, largeErrors uint64
}

// Run measures all programs, and prints a table of medians.
func (l *largeValuesCommand) Run(ctx context.Context) error {
	if len(l.Binary) == 0 {
		binary, err := cluster.Binary()
		if err != nil {
			return err
		}
		l.Binary = []string{binary}
	}
	all := map[string][]besideFigures{} // the key is a row of the table
	var rows []string
	for range l.Rounds {
		for _, program := range l.Binary {
			fmt.Println(program)
			err := l.run(ctx, program, func(beside int, f besideFigures) {
				row := fmt.Sprintf("%s beside %d", program, beside)
				if !slices.Contains(rows, row) {
					rows = append(rows, row)
				}
				all[row] = append(all[row], f)
			})
			if err != nil {
				return err
			}
		}
	}
	fmt.Println("\nsmall GET p99  small PUT p99  small GET/s  small PUT/s  large PUT/s  map changes")
	for _, row := range rows {
		f := all[row]
		fmt.Printf("%10.1f ms %11.1f ms %12.0f %12.0f %12.2f %12d  %s\n",
			bench.Milliseconds(median(f, func(f besideFigures) time.Duration { return f.getP99 })),
			bench.Milliseconds(median(f, func(f besideFigures) time.Duration { return f.putP99 })),
			median(f, func(f besideFigures) float64 { return f.gets }), median(f, func(f besideFigures) float64 { return f.puts }),
			median(f, func(f besideFigures) float64 { return f.large }), median(f, func(f besideFigures) uint64 { return f.mapChanges }), row)
	}
	return nil
}

func median[T cmp.Ordered](all []besideFigures, of func(besideFigures) T) T {
	var values []T
	for _, f := range all {
		values = append(values, of(f))
	}
	slices.Sort(values)
	return values[len(values)/2]
}

// run measures one program on a new cluster, and reports the figures.
func (l *largeValuesCommand) run(ctx context.Context, program string, report func(beside int, f besideFigures)) error {
	o := l.Options(3)
	o.Binary = program
	if l.Dir != "" { // a new cluster needs an empty directory
		var err error
		if o.Dir, err = os.MkdirTemp(l.Dir, "largevalues-"); err != nil {
			return err
		}
	}
	return cluster.Run(ctx, o, func(c *cluster.Cluster) error {
		fill := l.small(c, l.Writes, 0)
		fill.InOrder, fill.Count = true, fill.Keys
		if _, err := load.Run(ctx, fill); err != nil {
			return err
		}
		for _, beside := range l.Beside {
			f, err := l.measure(ctx, c, beside)
			if err != nil {
				return err
			}
			fmt.Printf("  beside %2d: GET %6.0f/s p99 %.1f ms, PUT %5.0f/s p99 %.1f ms, %d failed; large %5.2f/s p99 %.0f ms, %d failed, %.0f MiB allocated for each; %d map changes, %.1f cores, %d MiB resident\n",
				beside, f.gets, bench.Milliseconds(f.getP99), f.puts, bench.Milliseconds(f.putP99), f.smallFailures, f.large, bench.Milliseconds(f.largeP99), f.largeErrors, f.allocated/(1<<20), f.mapChanges, f.cores, f.memory>>20)
			report(beside, f)
			if err := c.WaitFullyReplicated(ctx); err != nil {
				return err
			}
		}
		return nil
	})
}

// small is a load of small requests.
func (l *largeValuesCommand) small(c *cluster.Cluster, connections int, reads float64) load.Config {
	return load.Config{
		Targets: c.HTTPAddresses(), Connections: connections, Reads: reads, Duration: l.Duration,
		Keys: 1000, KeyPrefix: "small-", ValueSize: 5, Timeout: 30 * time.Second,
	}
}

// measure measures small requests beside that many connections with large values.
func (l *largeValuesCommand) measure(ctx context.Context, c *cluster.Cluster, beside int) (f besideFigures, err error) {
	mapBefore, err := c.Partitions(ctx)
	if err != nil {
		return f, err
	}
	allocatedBefore, err := allocated(ctx, c)
	if err != nil {
		return f, err
	}
	gets, puts, large := &load.Result{}, &load.Result{}, &load.Result{Elapsed: l.Duration}
	cpu, err := bench.CPUDuring(c.Processes, func() error {
		group, ctx := errgroup.WithContext(ctx)
		start := func(r *load.Result, config load.Config) {
			group.Go(func() error {
				result, err := load.Run(ctx, config)
				if result != nil {
					*r = *result
				}
				return err
			})
		}
		start(gets, l.small(c, l.Reads, 1))
		start(puts, l.small(c, l.Writes, 0))
		if beside > 0 {
			config := l.small(c, beside, 0)
			config.Keys, config.KeyPrefix, config.ValueSize = 64, "large-", l.ValueSize
			start(large, config)
		}
		return group.Wait()
	})
	if err != nil {
		return f, err
	}
	allocatedAfter, errAllocated := allocated(ctx, c)
	mapAfter, errMap := c.Partitions(ctx)
	f = besideFigures{
		gets: gets.Rate(), puts: puts.Rate(), large: large.Rate(),
		getP99: gets.Gets.Percentile(99), putP99: puts.Puts.Percentile(99), largeP99: large.Puts.Percentile(99),
		mapChanges: mapAfter.Version - mapBefore.Version, cores: cpu.Seconds() / gets.Elapsed.Seconds(),
		smallFailures: gets.Failed() + puts.Failed(), largeErrors: large.Failed(),
	}
	if n := large.Operations(); n > 0 {
		f.allocated = (allocatedAfter - allocatedBefore) / float64(n)
	}
	for _, n := range c.Nodes {
		resident, err := n.Memory()
		if err != nil {
			return f, err
		}
		f.memory = max(f.memory, resident)
	}
	return f, errors.Join(errAllocated, errMap)
}

// allocated returns how many bytes the nodes have allocated since they started.
func allocated(ctx context.Context, c *cluster.Cluster) (sum float64, err error) {
	for _, n := range c.Nodes {
		metrics, err := n.Metrics(ctx)
		if err != nil {
			return 0, err
		}
		sum += metrics.Sum("go_memstats_alloc_bytes_total")
	}
	return sum, nil
}
