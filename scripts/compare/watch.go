package main

import (
	"context"
	"fmt"
	"math/rand/v2"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

// watchWriters is how many requests the steady writes may have at a time.
const watchWriters = 32

// compareWatches measures steady writes without watches, and with watches that see all of them. Each watch
// has a connection of its own.
func (e *etcdCommand) compareWatches(ctx context.Context, all []interfaceOf) error {
	numbers := [2]int{0, e.Watches}
	results := [2][]bench.Stats{make([]bench.Stats, len(all)), make([]bench.Stats, len(all))}
	for range e.Rounds {
		for n := range all {
			i := &all[n]
			for number, watches := range numbers {
				err := i.WhileResumed(ctx, func() error { return e.writeSteadily(ctx, i, watches, &results[number][n]) })
				if err != nil {
					return fmt.Errorf("%s, %d watches: %w", i.name, watches, err)
				}
			}
		}
	}
	fmt.Printf("\n%.0f writes/s      watches    writes/s   CPU of a core   CPU of an event   against the first\n", e.Writes)
	for number, watches := range numbers {
		for n := range all {
			f := &results[number][n]
			alone := &results[0][n]
			first := &results[number][0]
			firstAlone := &results[0][0]
			core := f.CPUEach().Seconds() * f.MedianRate()
			fmt.Printf("%-16s %10d %11.0f %14.1f%%", all[n].name, watches, f.MedianRate(), 100*core)
			if watches > 0 {
				event := f.CPUEach() - alone.CPUEach()
				firstEvent := first.CPUEach() - firstAlone.CPUEach()
				fmt.Printf(" %14.2f µs", float64(event.Nanoseconds())/1000/float64(watches))
				fmt.Printf(" %9.2fx, with the writes %.2fx", float64(event)/float64(firstEvent), float64(f.CPUEach())/float64(first.CPUEach()))
			}
			fmt.Println()
		}
	}
	return nil
}

// writeSteadily adds a round of writes to the stats. That many watches see each write, and the round ends
// when they have seen all.
func (e *etcdCommand) writeSteadily(ctx context.Context, i *interfaceOf, count int, f *bench.Stats) error {
	watches := &bench.Watches{Count: count, Open: func(n int) (bench.Store, string) {
		return i.open(i.Targets[n%len(i.Targets)]), bench.SpreadPrefix
	}}
	writers, closeAll := bench.Calls(i.Targets, i.open, watchWriters, func(s bench.Store) load.Call {
		return func(ctx context.Context, _ int) error {
			return s.Put(ctx, bench.KeyName(bench.SpreadPrefix, rand.IntN(e.Keys)), e.value())
		}
	})
	defer closeAll()
	return watches.While(ctx, func(ctx context.Context) error {
		return f.Add(i.Processes, func() (*load.Round, error) {
			return watches.Write(ctx, load.Pace{Duration: e.Duration, Rate: e.Writes}, writers, count)
		})
	})
}
