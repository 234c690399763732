package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

// largeValuesCommand measures small requests beside connections that PUT large
// values. With several binaries, each round measures all of them, one after another: on a
// shared machine only their ratio means something.
//
// Three nodes write each large value six times, to their WALs and to the partitions'
// files, so the disk is the limit. With less than one core for all nodes, secondaries miss
// the protocol's timeouts whatever the binary does. Such a run shows few cores used and
// much memory allocated for each large value.
type largeValuesCommand struct {
	Binary     []string      `help:"Binaries to compare. Default: bin/holdfast."`
	Partitions []int         `default:"16,256" help:"Numbers of partitions; each is measured."`
	Beside     []int         `default:"4,16" help:"Numbers of connections that PUT large values; each is measured. 0 measures small requests alone."`
	ValueSize  int           `default:"8388608" help:"Bytes of a large value."`
	Reads      int           `default:"8" help:"Connections that GET small values."`
	Writes     int           `default:"4" help:"Connections that PUT small values."`
	Duration   time.Duration `default:"10s" help:"Duration of a measurement."`
	Rounds     int           `default:"1" help:"Rounds for each binary. The table has the medians."`
	bench.ClusterFlags
}

// largeValuesColumns is the number of values in a row of the table of medians.
const largeValuesColumns = 7

// largeValuesRow has what all rounds measured of one binary beside a number of connections with large values.
type largeValuesRow [largeValuesColumns][]float64

// Run measures all binaries, and prints a table of medians for each number of partitions.
func (l *largeValuesCommand) Run(ctx context.Context) error {
	if len(l.Binary) == 0 {
		binary, err := cluster.Binary()
		if err != nil {
			return err
		}
		l.Binary = []string{binary}
	}
	for _, partitions := range l.Partitions {
		if err := l.compare(ctx, partitions); err != nil {
			return err
		}
	}
	return nil
}

// compare measures all binaries with a number of partitions, and prints a table of medians.
func (l *largeValuesCommand) compare(ctx context.Context, partitions int) error {
	rows := make([][]largeValuesRow, len(l.Binary))
	for p := range rows {
		rows[p] = make([]largeValuesRow, len(l.Beside))
	}
	for range l.Rounds {
		for p, binary := range l.Binary {
			fmt.Printf("%s, %d partitions\n", binary, partitions)
			o := l.Options(3)
			o.Binary = binary
			o.Partitions = partitions
			if err := cluster.Run(ctx, o, func(c *cluster.Cluster) error { return l.round(ctx, c, rows[p]) }); err != nil {
				return err
			}
		}
	}
	fmt.Println("\nsmall GET p99  small PUT p50  small PUT p99  small GET/s  small PUT/s  large PUT/s  map changes")
	for p, binary := range l.Binary {
		for b, row := range rows[p] {
			for i, format := range [largeValuesColumns]string{"%10.1f ms", " %11.1f ms", " %11.1f ms", " %12.0f", " %12.0f", " %12.2f", " %12.0f"} {
				fmt.Printf(format, bench.Median(row[i]))
			}
			fmt.Printf("  %s, %d partitions, beside %d\n", binary, partitions, l.Beside[b])
		}
	}
	fmt.Println()
	return nil
}

// round measures a new cluster. rows has an element for each number of connections with large values.
func (l *largeValuesCommand) round(ctx context.Context, c *cluster.Cluster, rows []largeValuesRow) error {
	fill := l.small(c, l.Writes, 0)
	fill.InOrder = true
	fill.Count = fill.Keys
	if _, err := load.Run(ctx, fill); err != nil {
		return err
	}
	for b, beside := range l.Beside {
		if err := l.measure(ctx, c, beside, &rows[b]); err != nil {
			return err
		}
		if err := c.WaitFullyReplicated(ctx); err != nil {
			return err
		}
	}
	return nil
}

// small is a load of small requests.
func (l *largeValuesCommand) small(c *cluster.Cluster, connections int, reads float64) load.Config {
	return load.Config{
		Targets: c.HTTPAddresses(), Connections: connections, Reads: reads, Duration: l.Duration,
		Keys: 1000, KeyPrefix: "small-", ValueSize: 5, Timeout: 30 * time.Second,
	}
}

// measure measures small requests beside that many connections with large values. It prints the results, and
// adds them to the row.
func (l *largeValuesCommand) measure(ctx context.Context, c *cluster.Cluster, beside int, row *largeValuesRow) error {
	const allocatedBytes = "go_memstats_alloc_bytes_total"
	mapBefore, errMap := c.Partitions(ctx)
	allocatedBefore, errAllocated := bench.SumMetric(ctx, c, allocatedBytes)
	if err := errors.Join(errMap, errAllocated); err != nil {
		return err
	}
	var gets, puts *load.Result
	large := &load.Result{Round: load.Round{Elapsed: l.Duration}}
	cpu, err := bench.CPUDuring(c.Processes, func() error {
		group, ctx := errgroup.WithContext(ctx)
		group.Go(func() (err error) { gets, err = load.Run(ctx, l.small(c, l.Reads, 1)); return err })
		group.Go(func() (err error) { puts, err = load.Run(ctx, l.small(c, l.Writes, 0)); return err })
		if beside > 0 {
			config := l.small(c, beside, 0)
			config.Keys = 64
			config.KeyPrefix = "large-"
			config.ValueSize = l.ValueSize
			group.Go(func() (err error) { large, err = load.Run(ctx, config); return err })
		}
		return group.Wait()
	})
	allocatedAfter, errAllocated := bench.SumMetric(ctx, c, allocatedBytes)
	mapAfter, errMap := c.Partitions(ctx)
	memory, errMemory := largestMemory(c)
	if err := errors.Join(err, errAllocated, errMap, errMemory); err != nil {
		return err
	}
	allocatedEach := 0.0
	mapChanges := mapAfter.Version - mapBefore.Version
	if n := large.Operations(); n > 0 {
		allocatedEach = (allocatedAfter - allocatedBefore) / float64(n)
	}
	getP99 := gets.All.Milliseconds(99)
	putP50 := puts.All.Milliseconds(50)
	putP99 := puts.All.Milliseconds(99)
	fmt.Printf("  beside %2d: GET %6.0f/s p99 %.1f ms, PUT %5.0f/s p50 %.1f p95 %.1f p99 %.1f ms, %d failed; ",
		beside, gets.Rate(), getP99, puts.Rate(), putP50, puts.All.Milliseconds(95), putP99, gets.Failed()+puts.Failed())
	fmt.Printf("large %5.2f/s p99 %.0f ms, %d failed, %.0f MiB allocated for each; ",
		large.Rate(), large.All.Milliseconds(99), large.Failed(), allocatedEach/(1<<20))
	fmt.Printf("%d map changes, %.1f cores, %d MiB resident\n", mapChanges, cpu.Seconds()/gets.Elapsed.Seconds(), memory>>20)
	for i, statistic := range [largeValuesColumns]float64{getP99, putP50, putP99, gets.Rate(), puts.Rate(), large.Rate(), float64(mapChanges)} {
		row[i] = append(row[i], statistic)
	}
	return nil
}
