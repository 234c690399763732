package main

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

// batchesCommand compares PUTs in batches with single ones. Flushes write values to the partitions'
// files long after the requests. So each round begins and ends when the nodes have no flush to do, and
// the CPU time has the flushes of what the round wrote.
type batchesCommand struct {
	Sizes       []int         `default:"1,10,100,1000" help:"PUTs in a batch. 1: single PUTs."`
	Connections int           `default:"64" help:"Connections, spread over all nodes."`
	Rounds      int           `default:"3" help:"Rounds of each size."`
	Duration    time.Duration `default:"5s" help:"Duration of a round, without the flushes after it."`
	Keys        int           `default:"1000000" help:"Number of different keys."`
	ValueSize   int           `default:"100" help:"Bytes of a value."`
	bench.ClusterFlags
}

// Run prints a line for each size.
func (b *batchesCommand) Run(ctx context.Context) error {
	return cluster.Run(ctx, b.Options(3), func(c *cluster.Cluster) error {
		value := []byte(strings.Repeat("v", b.ValueSize))
		if err := bench.FillStore(ctx, c.HTTPAddresses(), bench.NewHoldfastStore, bench.SpreadPrefix, b.Keys, 1000, value); err != nil {
			return err
		}
		if err := bench.WaitFlushed(ctx, c, time.Second); err != nil {
			return err
		}
		fmt.Printf("%d keys, values of %d bytes, %d connections, %d rounds of %v\n\n", b.Keys, b.ValueSize, b.Connections, b.Rounds, b.Duration)
		results := make([]bench.Stats, len(b.Sizes))
		for range b.Rounds {
			for i, size := range b.Sizes {
				if err := b.measure(ctx, c, size, value, &results[i]); err != nil {
					return err
				}
			}
		}
		fmt.Println("PUTs in a request" + bench.StatsHeader + "      PUTs/s  CPU of a PUT   against the first")
		first := &results[0]
		for i, size := range b.Sizes {
			f := &results[i]
			puts := f.MedianRate() * float64(size)
			cpu := float64(f.CPUEach().Nanoseconds()) / float64(size) / 1000
			fmt.Printf("%17d %v %11.0f %10.1f µs %8.1fx %8.1fx\n", size, f, puts, cpu,
				puts/(first.MedianRate()*float64(b.Sizes[0])), float64(first.CPUEach().Nanoseconds())/float64(b.Sizes[0])/1000/cpu)
		}
		return nil
	})
}

// measure adds a round to the stats.
func (b *batchesCommand) measure(ctx context.Context, c *cluster.Cluster, size int, value []byte, f *bench.Stats) error {
	calls, closeAll := bench.Calls(c.HTTPAddresses(), bench.NewHoldfastStore, b.Connections, func(s bench.Store) load.Call {
		return withRetries(func(ctx context.Context, _ int) error {
			if size == 1 {
				return s.Put(ctx, bench.KeyName(bench.SpreadPrefix, rand.IntN(b.Keys)), value)
			}
			keys := make(map[string]struct{}, size) // a batch must not have a key twice
			for len(keys) < size {
				keys[bench.KeyName(bench.SpreadPrefix, rand.IntN(b.Keys))] = struct{}{}
			}
			return s.PutAll(ctx, slices.Collect(maps.Keys(keys)), value)
		})
	})
	defer closeAll()
	return f.Add(c.Processes(), func() (*load.Round, error) {
		round, err := load.Repeat(ctx, load.Pace{Duration: b.Duration}, calls)
		if err != nil {
			return nil, err
		}
		return round, bench.WaitFlushed(ctx, c, time.Second)
	})
}
